//! What operators and WAIT are told of the log.

use super::engine::Engine;
use base::record::NodeId;
use data::crossings::Crossings;
use raft::Index;

/// What a follower lacks of the leader's log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lacks {
    pub(crate) entries: u64,
    /// Of those that are in memory.
    pub(crate) bytes: u64,
    /// Some are not, so it needs a snapshot. A new leader thinks so until the follower has answered.
    pub(crate) is_far: bool,
}

impl Engine {
    /// In a leader: the index up to which a follower has the log.
    pub(crate) fn matched(&self, member: NodeId) -> Option<Index> {
        self.raft.followers().find(|(id, ..)| *id == member).map(|(_, matched, _)| matched)
    }

    /// Only a leader knows that.
    pub(crate) fn lacks(&self, member: NodeId) -> Option<Lacks> {
        let matched = self.matched(member)?;
        let entries = self.raft.last().index.0.saturating_sub(matched.0);
        let is_far = entries > 0 && self.raft.entry(matched.next()).is_none();
        Some(Lacks { entries, bytes: self.raft.size_after(matched), is_far })
    }

    /// How many entries this node knows to be committed, and has not applied.
    pub(crate) fn unapplied(&self) -> u64 {
        self.raft.leader_commit().0.saturating_sub(self.applied().index.0)
    }

    /// In a leader that has committed in its term: no write that was acknowledged is after this entry.
    pub(crate) fn acknowledged(&self) -> Option<Index> {
        (self.raft.leads() == Some(self.applied().term)).then(|| self.raft.commit())
    }

    /// How many committed changes are only in the log, and in no checkpoint.
    pub(crate) const fn unsaved(&self) -> u64 {
        self.applied.unsaved
    }

    /// The scripts and transactions that have needed several slots, and the waits for several that have not ended.
    pub(crate) fn crossings(&self, slots: u32) -> Crossings {
        let mut found = self.lua.crossings.clone();
        for batch in self.sessions.waiting().filter_map(|session| session.batches.front()) {
            batch.requests.judge(batch.first, slots, &mut found);
        }
        found
    }

    /// Bytes of the entries in memory.
    pub(crate) fn entries_size(&self) -> u64 {
        self.raft.size_after(Index(0))
    }
}
