//! How the next map is chosen: one instance of Paxos for each epoch (M1).

use crate::{Node, peers::inbound::Hangup, wire::Frame};
use base::{
    members::{Map, Votes},
    probe::{Hook, reached},
    record::{Ballot, NodeId},
    time::Now,
};
use log::Batch;

/// One phase of the coordinator's attempt.
#[derive(Clone, Debug, Hash)]
pub(super) struct Round {
    id: u64,
    ballot: Ballot,
    /// The map to propose, and the ballot under which a member has accepted it.
    best: (Ballot, Map),
    /// In the second phase: the batch of the log in which this node accepts it.
    proposed: Option<Batch>,
    votes: Votes,
    /// A member that loses data meanwhile ends the attempt (M8).
    losses: u64,
}

impl Node {
    /// Asks the coordinator to propose a map, which it does unless it is busy.
    pub(super) fn suggest(&mut self, now: Now, mut map: Map) {
        self.name_formation(&mut map);
        if let Some(strong) = &mut self.strong {
            return strong.suggest(&map);
        }
        let coordinator = self.paxos.coordinator().filter(|id| self.is_upgraded(*id));
        match coordinator.and_then(|id| self.peers.get_mut(id)) {
            Some(peer) => peer.ask(&Frame::Suggest { map: &map.encode() }),
            None => self.begin_round(now, map),
        }
    }

    pub(crate) fn on_suggest(&mut self, now: Now, map: &[u8]) -> Result<(), Hangup> {
        self.begin_round(now, Map::decode(map).ok_or(Hangup::Unexpected)?);
        Ok(())
    }

    fn is_next(&self, map: &Map) -> bool {
        map.epoch == self.members.map().epoch + 1
    }

    fn begin_round(&mut self, now: Now, map: Map) {
        let is_free = self.membership.round.is_none() && self.is_next(&map);
        let Some(ballot) = self.paxos.coordinates().filter(|_| is_free) else { return };
        let best = self.membership.accepted.clone().unwrap_or((Ballot::NONE, map));
        self.begin_phase(ballot, best, None);
        self.membership.due_at.get_or_insert(now.mono + self.timing.heartbeat);
    }

    fn begin_phase(&mut self, ballot: Ballot, best: (Ballot, Map), proposed: Option<Batch>) {
        self.membership.last_round += 1;
        let (id, votes) = (self.membership.last_round, Votes::from_iter([self.members.me()]));
        self.membership.round =
            Some(Round { id, ballot, best, proposed, votes, losses: self.paxos.losses() });
        self.repeat_round();
    }

    /// Asks the members that have not answered.
    pub(super) fn repeat_round(&mut self) {
        let Some(Round { id, ballot, best, proposed, votes, .. }) = &self.membership.round else {
            return;
        };
        let map = proposed.map(|_| best.1.encode()).unwrap_or_default();
        let frame =
            Frame::Propose { id: *id, epoch: self.members.map().epoch, ballot: *ballot, map: &map };
        let asked = self
            .members
            .peers()
            .filter(|id| self.is_upgraded(*id))
            .collect::<Votes>()
            .without(*votes);
        self.peers
            .iter_mut()
            .filter(|peer| asked.contains(peer.id))
            .for_each(|peer| peer.ask(&frame));
    }

    /// Ends a phase that a quorum has answered.
    pub(super) fn run_round(&mut self, now: Now) {
        let (ballot, group_commit) = (self.paxos.coordinates(), &self.replica.group_commit);
        self.membership
            .round
            .take_if(|round| Some(round.ballot) != ballot || round.losses != self.paxos.losses());
        let is_over = |round: &mut Round| {
            self.peers.quorums.is_met(round.votes)
                && round.proposed.is_none_or(|own| group_commit.is_durable(own))
        };
        let Some(Round { ballot, best, proposed, .. }) = self.membership.round.take_if(is_over)
        else {
            return;
        };
        if proposed.is_some() {
            reached(Hook::MapChosen);
            return self.adopt(now, best.1);
        }
        reached(Hook::MapProposed);
        self.accept_map(now, ballot, best.1.clone());
        self.begin_phase(ballot, best, Some(self.replica.group_commit.gathering()));
    }

    fn accept_map(&mut self, now: Now, ballot: Ballot, map: Map) {
        let is_outdated = self.membership.accepted.as_ref().is_some_and(|(held, _)| *held > ballot);
        if self.is_next(&map) && !is_outdated && ballot != Ballot::NONE {
            self.replica.group_commit.log_map(ballot, &map.encode());
            self.membership.accepted = Some((ballot, map));
            self.membership.due_at.get_or_insert(now.mono + self.timing.heartbeat);
        }
    }

    pub(crate) fn on_propose(
        &mut self,
        now: Now,
        (from, id): (NodeId, u64),
        (epoch, ballot): (u32, Ballot),
        map: &[u8],
    ) -> Result<(), Hangup> {
        let is_current = epoch == self.members.map().epoch;
        let (paxos, mut ctx) = self.paxos(now);
        if is_current && paxos.follows(&mut ctx, from, ballot) {
            proposal(map)?.into_iter().for_each(|map| self.accept_map(now, ballot, map));
            self.tell_accepted(from, id);
        }
        Ok(())
    }

    /// A member that recovers may have accepted what this node has.
    pub(crate) fn share_accepted(&mut self, to: NodeId) {
        if self.membership.accepted.is_some() && self.is_upgraded(to) {
            self.tell_accepted(to, 0);
        }
    }

    fn tell_accepted(&mut self, to: NodeId, id: u64) {
        let accepted =
            self.membership.accepted.as_ref().map(|(ballot, map)| (*ballot, map.encode()));
        let ((ballot, map), wait) =
            (accepted.unwrap_or_default(), self.replica.group_commit.wait_for_all());
        if let Some(peer) = self.peers.get_mut(to) {
            peer.answer_when_durable(wait, &Frame::Accepted { id, ballot, map: &map });
        }
    }

    pub(crate) fn on_accepted(
        &mut self,
        now: Now,
        (from, id): (NodeId, u64),
        ballot: Ballot,
        map: &[u8],
    ) -> Result<(), Hangup> {
        let map = proposal(map)?;
        if id == 0 && !self.votes() {
            map.into_iter().for_each(|map| self.accept_map(now, ballot, map));
        } else if let Some(round) = self.membership.round.as_mut().filter(|round| round.id == id)
            && self.peers.voting().contains(from)
        {
            round.votes.add(from);
            if let Some(map) = map.filter(|_| round.proposed.is_none() && ballot > round.best.0) {
                round.best = (ballot, map);
            }
        }
        Ok(())
    }
}

fn proposal(bytes: &[u8]) -> Result<Option<Map>, Hangup> {
    (!bytes.is_empty()).then(|| Map::decode(bytes).ok_or(Hangup::Unexpected)).transpose()
}
