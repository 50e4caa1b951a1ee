//! STATUS: the cluster as this node sees it. INFO has the same figures.

use std::{collections::BTreeMap, fmt::Write as _};

use crate::{
    Node,
    peers::{Peer, formation::Formation},
    recovery::Recovery,
    strong::Engine,
};
use base::{
    members::Members,
    record::NodeId,
    time::{Millis, Now},
};

/// A member is suspected after this many missed heartbeats.
const MISSED: u64 = 2;

/// A node's part in database 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Part {
    /// The cluster has not formed yet.
    Unformed,
    /// It fetches writes that it may have lost.
    Recovering,
    Voting,
}

impl Part {
    /// This node's.
    pub(crate) fn own(recovery: &Recovery, formation: &Formation) -> Self {
        if recovery.votes() {
            Self::Voting
        } else if recovery.is_recovering() || formation.is_lost() || formation.is_formed() {
            Self::Recovering
        } else {
            Self::Unformed
        }
    }

    /// A connected member's.
    fn of(peer: &Peer, formation: &Formation) -> Self {
        if peer.votes {
            Self::Voting
        } else if formation.is_formed() || formation.is_lost() {
            Self::Recovering
        } else {
            Self::Unformed
        }
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Recovering => "recovering",
            Self::Unformed => "not formed",
            Self::Voting => "voting",
        }
    }
}

/// How many slots each member leads, and how many have no leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Slots {
    pub(crate) led: BTreeMap<NodeId, usize>,
    pub(crate) vacant: usize,
}

impl Slots {
    pub(crate) fn count(strong: &Engine, members: &Members, slots: u32) -> Self {
        let leader = strong.raft.leader();
        let led: BTreeMap<_, _> = members
            .ids()
            .map(|id| (id, if Some(id) == leader { slots as usize } else { 0 }))
            .collect();
        Self { vacant: slots as usize - led.values().sum::<usize>(), led }
    }

    pub(crate) fn led_by(&self, member: NodeId) -> usize {
        self.led.get(&member).copied().unwrap_or_default()
    }
}

impl Node {
    pub(crate) fn status(&self, now: Now) -> String {
        let (members, me) = (&self.members, self.members.me());
        let (reached, count, needed) = self.peers.tally(self.votes());
        let own = Part::own(&self.recovery, &self.formation);
        let reach = if reached >= needed { "reached" } else { "not reached" };
        let slots = Slots::count(&self.strong, members, self.slots);
        let (requests, size) = self.under_way();
        let mut text = String::new();
        // Writing to a string can't fail.
        let mut line = |words: std::fmt::Arguments<'_>| {
            let _ = writeln!(text, "{words}");
        };
        line(format_args!("node       {me} {}, {}", members.name(me), own.name()));
        line(format_args!("majority   {reach}: {reached} of {count} nodes vote, {needed} needed"));
        for problem in self.problems(now) {
            if let Some(label) = problem.kind.label() {
                line(format_args!("{label:<10} {}", problem.text));
            }
        }
        if let Some(progress) = self.progress(now) {
            line(format_args!("change     {}", progress.text));
        }
        if self.access.trusts_network {
            line(format_args!(
                "network    trusted (--trust-network): whoever reaches this node can read and change all data"
            ));
        }
        line(format_args!(
            "slots      {}, {} without a leader; highest ballot {}",
            self.slots,
            slots.vacant,
            self.strong.ballot()
        ));
        line(format_args!(
            "requests   {requests} in progress with {size} bytes, {} waiting for a leader",
            self.strong.parked()
        ));
        for member in members.ids() {
            let name = members.name(member);
            let leads = slots.led_by(member);
            match self.peers.iter().find(|peer| peer.id == member) {
                Some(peer) => {
                    let state = self.state(now, peer);
                    let lag = lag(now, peer);
                    line(format_args!(
                        "member     {member} {name}: {state}, leads {leads} slots, {lag}"
                    ));
                }
                None => {
                    let part = own.name();
                    line(format_args!(
                        "member     {member} {name}: this node, {part}, leads {leads} slots"
                    ));
                }
            }
        }
        text
    }

    pub(super) fn state(&self, now: Now, peer: &Peer) -> String {
        let link = peer.link().filter(|_| peer.live).and_then(|link| self.links.peer(link));
        let Some(link) = link else { return "unreachable".to_owned() };
        let silence = Millis(self.timing.heartbeat.0 * MISSED);
        let up = if link.heard + silence <= now.mono { "suspect" } else { "up" };
        format!("{up}, {}", Part::of(peer, &self.formation).name())
    }
}

/// How much a peer has not acknowledged. If the outbox overflowed, a repair pass sends the rest. What a peer
/// out of reach lacks is not known: other nodes write too, and it may come back with an empty disk.
fn lag(now: Now, peer: &Peer) -> String {
    let lag = peer.outbox.len();
    match (peer.outbox.is_behind(), peer.live) {
        (_, false) => format!("not heard for {} s", now.mono.since(peer.heard).0 / 1000),
        (false, true) => format!("{lag} bytes behind"),
        (true, true) => format!("{lag} bytes behind, catching up"),
    }
}
