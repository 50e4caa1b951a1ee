//! What the owner can ask a member about its term, its log and its followers.

use std::sync::Arc;

use crate::{
    entry::{Entry, Index, Mark, Position, Promise, Snapshot, Term},
    leader::Leader,
    message::Round,
    questions::Question,
    raft::{Raft, Role},
    voters::Tally,
};
use base::{
    members::{Map, Votes},
    record::NodeId,
};

impl Raft {
    #[must_use]
    pub const fn term(&self) -> Term {
        self.local.promise.term
    }

    #[must_use]
    pub const fn promise(&self) -> Promise {
        self.local.promise
    }

    /// The leader that this member hears, or is.
    #[must_use]
    pub const fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Candidate { .. } => None,
            Role::Follower(follower) => follower.leader,
            Role::Leader(_) => Some(self.local.me),
        }
    }

    /// The term in which this member leads, if it does.
    #[must_use]
    pub fn leads(&self) -> Option<Term> {
        self.as_leader().map(|_| self.term())
    }

    /// Whether a new request has a good chance: this member leads, has committed in its term, does not hand over and
    /// has links to a quorum; or it has a link to its leader.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        match self.as_leader() {
            Some(leader) => {
                leader.has_committed(&self.local)
                    && !leader.is_transferring()
                    && leader.reaches_quorum(&self.local)
            }
            None => self.leader().is_some_and(|leader| self.local.connected.contains(leader)),
        }
    }

    #[must_use]
    pub const fn commit(&self) -> Index {
        self.local.log.commit()
    }

    /// The highest commit index that this member has heard of.
    #[must_use]
    pub fn leader_commit(&self) -> Index {
        let Role::Follower(follower) = &self.role else { return self.commit() };
        follower.leader_commit().max(self.commit())
    }

    #[must_use]
    pub fn last(&self) -> Position {
        self.local.log.last()
    }

    /// This member's disk has the entries up to here.
    #[must_use]
    pub const fn durable(&self) -> Index {
        self.local.log.durable()
    }

    /// The index of the last entry of the proposal that begins at `first`. None if the entries in memory don't have
    /// that proposal whole.
    #[inline]
    #[must_use]
    pub fn end_of_proposal(&self, first: Position) -> Option<Index> {
        let mut index = first.index;
        while self.entry(index).filter(|entry| entry.term == first.term)?.is_piece() {
            index = index.next();
        }
        Some(index)
    }

    /// A number that changes whenever more is committed, or a disk has more pieces of a large proposal.
    #[must_use]
    pub fn progress(&self) -> u64 {
        let last_piece = self.local.log.last_piece();
        if !self.has_open_pieces() {
            return self.commit().0;
        }
        let disks = self.followers().map(|(_, matched, _)| matched).chain([self.durable()]);
        disks.fold(self.commit().0, |sum, index| sum.wrapping_add(index.min(last_piece).0))
    }

    /// Whether the pieces of a large proposal wait for their commit.
    #[must_use]
    pub fn has_open_pieces(&self) -> bool {
        self.local.log.last_piece() > self.commit()
    }

    /// Whether the log has had a piece since it was last replaced.
    #[must_use]
    pub const fn has_had_pieces(&self) -> bool {
        self.local.log.last_piece().0 > 0
    }

    /// Whether no message can leave, because the disk has not synced the term or the vote yet (L1).
    #[must_use]
    pub fn holds_messages(&self) -> bool {
        self.local.holds_messages()
    }

    /// An entry that is in memory.
    #[must_use]
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.local.log.entry(index)
    }

    /// Bytes of the entries in memory after an index.
    #[must_use]
    pub fn size_after(&self, index: Index) -> u64 {
        self.local.log.size(index, self.last().index)
    }

    /// What stands for the entries up to an index.
    #[must_use]
    pub fn snapshot(&self, index: Index) -> Option<Snapshot> {
        let log = &self.local.log;
        Some(Snapshot { last: log.position(index)?, map: Arc::clone(log.map_at(index).1) })
    }

    /// The map by which this member counts.
    #[must_use]
    pub fn map(&self) -> &Map {
        self.local.voters.map()
    }

    #[must_use]
    pub fn committed_map(&self) -> &Map {
        self.local.committed_map()
    }

    /// Whether it has links to so many voters that they could be a quorum.
    #[must_use]
    pub fn reaches_quorum(&self) -> bool {
        let unmarked = self.local.connected.with(Votes::from_iter([self.local.me]));
        self.local.voters.is_quorum(Tally { unmarked, marked: Votes::default() })
    }

    #[must_use]
    pub fn is_sole_voter(&self) -> bool {
        self.local.is_sole_voter()
    }

    #[must_use]
    pub fn confirmed(&self) -> Round {
        self.as_leader().map_or(Round(0), Leader::confirmed)
    }

    #[must_use]
    pub const fn readable(&self) -> Question {
        self.questions.readable()
    }

    /// In a leader: each follower, the index up to which its disk has the log, and its mark.
    pub fn followers(&self) -> impl Iterator<Item = (NodeId, Index, Mark)> {
        self.as_leader()
            .into_iter()
            .flat_map(|leader| &leader.peers)
            .map(|peer| (peer.id, peer.matched, peer.mark))
    }
}
