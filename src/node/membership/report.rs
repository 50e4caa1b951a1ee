//! How far a change is: what each member reports, and when that is enough for the next step (M5 to M7).

use crate::{
    Node, capacity,
    peers::{Peer, Report, Service},
    wire::Frame,
};
use base::{
    members::{Change, Intent, Member, Quorums, Stage, Votes},
    record::NodeId,
    time::Now,
};

/// What the next step of a change waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pending {
    /// These members must be in reach.
    Away(Votes),
    /// These learners recover.
    Copying(Votes),
    /// Repair passes of these members.
    Passes(Votes),
}

impl Node {
    /// Answers a heartbeat.
    pub(crate) fn send_report(&mut self, to: NodeId) {
        if !self.members.map().is_changing() {
            return;
        }
        let (Report { shown, bytes }, epoch) = (self.own_report(), self.members.map().epoch);
        if let Some(peer) = self.peers.get_mut(to) {
            peer.say(&Frame::Report { epoch, shown, bytes });
        }
    }

    pub(crate) fn on_report(&mut self, from: NodeId, epoch: u32, report: Report) {
        if let Some(peer) = self.peers.get_mut(from).filter(|_| epoch == self.members.map().epoch) {
            peer.report = Some(report);
        }
    }

    fn own_report(&self) -> Report {
        let (own, leaves) = (self.members.own(), self.peers.service == Service::None);
        let has_all = |peer: &&Peer| {
            peer.votes_in_reach() && peer.is_caught_up() && !(leaves && peer.outbox.len() > 0)
        };
        let holders: Votes =
            self.peers.iter().filter(has_all).map(|peer| peer.id).chain([own.id]).collect();
        let is_spread =
            self.peers.quorums.is_met(holders) && holders.includes(self.those(Member::joins));
        let is_whole = self.votes() || !(own.is_voter || own.stays());
        // The others refuse some of its records, which it has yet to save.
        let is_whole = is_whole && !self.replica.horizon.is_behind();
        let is_idle = || self.under_way().0 + self.clients.background.load().0 == 0;
        Report {
            shown: is_spread && is_whole && (!leaves || is_idle()),
            bytes: capacity::counted(&self.replica.store),
        }
    }

    /// The reports under the present map, this node's included.
    pub(super) fn reports(&self) -> Vec<(NodeId, Report)> {
        let others = self.peers.iter().filter_map(|peer| Some((peer.id, peer.report.clone()?)));
        others.chain([(self.members.me(), self.own_report())]).collect()
    }

    fn those(&self, which: impl Fn(&Member) -> bool) -> Votes {
        self.members.map().those(which).collect()
    }

    /// Nothing if the next step may be taken.
    pub(super) fn pending(&self) -> Option<Pending> {
        let (map, me) = (self.members.map(), Votes::from_iter([self.members.me()]));
        let (joining, leaving) =
            (self.those(Member::joins), self.those(|member| member.intent == Intent::Leaves));
        let voting =
            if self.votes() { self.peers.voting() } else { self.peers.voting().without(me) };
        let shown: Votes =
            self.reports().iter().filter(|(_, report)| report.shown).map(|(id, _)| *id).collect();
        let away = joining.with(leaving).without(self.peers.in_reach().with(me));
        let alive = self.those(|member| member.intent != Intent::Dead);
        if away.count() > 0 {
            Some(Pending::Away(away))
        } else if !voting.without(self.marked()).includes(joining) {
            Some(Pending::Copying(joining.without(voting.without(self.marked()))))
        } else if !self.peers.quorums.is_met(voting) || !Quorums::of(&map.advanced()).is_met(voting)
        {
            Some(Pending::Away(alive.without(voting)))
        } else if !self.peers.quorums.is_met(shown.among(voting)) || !shown.includes(leaving) {
            Some(Pending::Passes(alive.without(shown)))
        } else {
            None
        }
    }

    /// Whether this node is not where the map has it.
    pub(crate) fn has_moved(&self) -> bool {
        *self.members.address(self.members.me()) != self.members.own().address
    }

    /// Does this node's part towards a map that needs no further step. Returns whether there is any.
    pub(super) fn push_on(&mut self, now: Now) -> bool {
        if matches!(self.pending(), Some(Pending::Away(_))) {
            self.membership.since = now.mono;
        }
        let (map, me) = (self.members.map(), self.members.me());
        let next = if let Some((_, accepted)) = &self.membership.accepted {
            // It may be chosen, and nobody knows.
            Some(accepted.clone())
        } else if self.has_moved() {
            self.plan(&Change::Move(me, self.members.address(me).clone()))
                .ok()
                .flatten()
                .filter(|_| self.votes())
        } else if map.stage == Stage::Rescued {
            self.strong.raft.leads().is_some().then(|| map.advanced())
        } else if map.is_changing() {
            (self.strong.raft.leads().is_some() && self.pending().is_none()).then(|| map.advanced())
        } else {
            return false;
        };
        next.into_iter().for_each(|next| self.suggest(next));
        true
    }
}
