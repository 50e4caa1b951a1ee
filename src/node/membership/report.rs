//! The progress of a membership change: what each member reports, and when that is enough for the next step (M5 to M7).

use crate::{
    capacity,
    membership::Membership,
    peers::{Peer, Peers, Report, Service},
    replica::Replica,
    voting::Voting,
};
use base::{
    members::{Intent, Member, Members, Quorums, Votes},
    record::NodeId,
};
use raft::{Mark, Raft};

/// A read-only view of the state that is needed to evaluate a membership change.
pub(crate) struct Survey<'a> {
    pub(crate) membership: &'a Membership,
    pub(crate) members: &'a Members,
    pub(crate) peers: &'a Peers,
    pub(crate) replica: &'a Replica,
    pub(crate) voting: &'a Voting,
    pub(crate) raft: &'a Raft,
    /// Whether no client operation is in progress.
    pub(crate) is_idle: bool,
    /// Whether elections have been failing for a long time, although a quorum is reachable.
    pub(crate) finds_no_leader: bool,
}

/// What the next step of a change waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pending {
    /// These members must become reachable and vote.
    Away(Votes),
    /// These learners are still recovering, that is, copying the data.
    Copying(Votes),
    /// These members have yet to complete their repair passes.
    Passes(Votes),
}

impl Survey<'_> {
    /// Returns the report that this node sends with its response to a heartbeat.
    pub(crate) fn own_report(&self) -> Report {
        let (own, leaves) = (self.members.own(), self.peers.service == Service::None);
        let has_all = |peer: &&Peer| {
            peer.votes_in_reach() && peer.is_caught_up() && !(leaves && peer.outbox.len() > 0)
        };
        let holders: Votes =
            self.peers.iter().filter(has_all).map(|peer| peer.id).chain([own.id]).collect();
        let is_spread =
            self.peers.quorums.is_met(holders) && holders.includes(self.those(Member::joins));
        let is_whole = self.votes() || !(own.is_voter || own.stays());
        // The others refuse some records of a node that is behind the horizon, and it has yet to save those to a file.
        let is_whole = is_whole && !self.replica.horizon.is_behind();

        Report {
            shown: is_spread && is_whole && (!leaves || self.is_idle),
            bytes: capacity::counted(&self.replica.store),
        }
    }

    /// Returns the reports made under the current configuration, including this node's.
    pub(super) fn reports(&self) -> Vec<(NodeId, Report)> {
        let others = self.peers.iter().filter_map(|peer| Some((peer.id, peer.report.clone()?)));
        others.chain([(self.members.me(), self.own_report())]).collect()
    }

    /// Returns what the next step waits for, or `None` if it may be taken.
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

    /// Whether the next step waits for unreachable members.
    pub(crate) fn is_held_up(&self) -> bool {
        matches!(self.pending(), Some(Pending::Away(_)))
    }

    pub(super) const fn votes(&self) -> bool {
        self.voting.recovery.votes()
    }

    fn those(&self, which: impl Fn(&Member) -> bool) -> Votes {
        self.members.map().those(which).collect()
    }

    /// On a leader, returns the members that have yet to catch up with its log.
    fn marked(&self) -> Votes {
        let followers = self.raft.followers();
        followers
            .filter(|(_, matched, mark)| *mark != Mark::None || matched.0 == 0)
            .map(|(member, ..)| member)
            .collect()
    }
}
