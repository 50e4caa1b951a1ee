//! STATUS: the cluster as this node sees it. INFO has the same figures.

use std::{collections::BTreeMap, fmt::Write as _};

use crate::{
    Node,
    admin::lag::Behind,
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

/// A node's part in the strong databases.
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

/// The leader that this node hears, or is. One that this node's map does not have yet has no name.
pub(super) fn leader(strong: &Engine, members: &Members) -> Option<NodeId> {
    strong.raft.leader().filter(|leader| members.ids().any(|id| id == *leader))
}

/// Who leads, for tools that count slots: the leader leads all of them.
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
        let own = Part::own(&self.voting.recovery, &self.voting.formation);
        let reach = if reached >= needed { "reached" } else { "not reached" };
        let (leader, term) = (leader(&self.strong, members), self.strong.raft.term().0);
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
        if self.setup.access.trusts_network {
            line(format_args!(
                "network    trusted (--trust-network): whoever reaches this node can read and change all data"
            ));
        }
        match leader {
            Some(id) => line(format_args!("leader     {id} {}, term {term}", members.name(id))),
            None => line(format_args!("leader     none known, term {term}")),
        }
        let (commit, applied) = (self.strong.raft.leader_commit().0, self.strong.applied().index.0);
        let rest =
            if leader == Some(me) { "" } else { "; only the leader knows how far the others are" };
        line(format_args!("log        {commit} entries committed, {applied} applied here{rest}"));
        line(format_args!(
            "requests   {requests} in progress with {size} bytes, {} waiting for a leader",
            self.strong.parked()
        ));
        for member in members.ids() {
            let name = members.name(member);
            let leads = if leader == Some(member) { ", leads" } else { "" };
            let what = match self.peers.iter().find(|peer| peer.id == member) {
                Some(peer) => {
                    let lag = lag(now, peer, Behind::of(peer, &self.strong));
                    format!("{}{leads}, {lag}", self.state(now, peer))
                }
                None => format!("this node, {}{leads}", own.name()),
            };
            line(format_args!("member     {member} {name}: {what}"));
        }
        text
    }

    pub(super) fn state(&self, now: Now, peer: &Peer) -> String {
        let link = peer.link().filter(|_| peer.live).and_then(|link| self.links.peer(link));
        let Some(link) = link else { return "unreachable".to_owned() };
        let silence = Millis(self.setup.timing.heartbeat.0 * MISSED);
        let up = if link.heard + silence <= now.mono { "suspect" } else { "up" };
        format!("{up}, {}", Part::of(peer, &self.voting.formation).name())
    }
}

/// How much a peer has not acknowledged. What a peer out of reach lacks is not known: other nodes write too, and it
/// may come back with an empty disk.
fn lag(now: Now, peer: &Peer, Behind { bytes, entries, is_far }: Behind) -> String {
    if !peer.live {
        return format!("not heard for {} s", now.mono.since(peer.heard).0 / 1000);
    }
    let entries = entries.map(|count| format!("{count} entries and ")).unwrap_or_default();
    format!("{entries}{bytes} bytes behind{}", if is_far { ", catching up" } else { "" })
}
