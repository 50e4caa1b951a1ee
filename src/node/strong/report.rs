//! Log statistics for operators and for WAIT.

use super::{digests::Digests, engine::Engine};
use base::{members::Map, record::NodeId};
use data::crossings::Crossings;
use raft::{Index, Question, Raft, Round};

/// How far a follower lags behind the leader's log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lacks {
    pub(crate) entries: u64,
    /// Size of the missing entries that the leader has in memory.
    pub(crate) bytes: u64,
    /// Whether some missing entries are not in the leader's memory, so that the follower needs them from disk or a
    /// snapshot. A new leader assumes this until the follower has answered.
    pub(crate) is_far: bool,
}

impl Engine {
    pub(crate) const fn raft(&self) -> &Raft {
        &self.raft
    }

    /// See [`Raft::ask`].
    pub(crate) const fn ask_read_index(&mut self) -> Question {
        self.raft.ask()
    }

    /// See [`Raft::confirm`].
    pub(crate) fn confirm_leadership(&mut self) -> Round {
        self.raft.confirm()
    }

    /// See [`Raft::learn_map`].
    pub(crate) fn learn_map(&mut self, map: &Map) {
        self.raft.learn_map(map);
    }

    /// See [`Raft::write_commit`].
    pub(crate) fn write_commit(&mut self, index: Index) -> bool {
        self.raft.write_commit(index)
    }

    pub(crate) const fn digests(&self) -> &Digests {
        &self.digests
    }

    /// On a leader: returns the index up to which a follower's log is known to match.
    pub(crate) fn matched(&self, member: NodeId) -> Option<Index> {
        self.raft.followers().find(|(id, ..)| *id == member).map(|(_, matched, _)| matched)
    }

    /// Returns how far a follower lags, or None if this node is not its leader.
    pub(crate) fn lacks(&self, member: NodeId) -> Option<Lacks> {
        let matched = self.matched(member)?;
        let entries = self.raft.last().index.0.saturating_sub(matched.0);
        let is_far = entries > 0 && self.raft.entry(matched.next()).is_none();
        Some(Lacks { entries, bytes: self.raft.size_after(matched), is_far })
    }

    /// Returns the number of entries that this node knows to be committed but has not applied.
    pub(crate) fn unapplied(&self) -> u64 {
        self.raft.leader_commit().0.saturating_sub(self.applied().index.0)
    }

    /// Returns an index that no acknowledged write comes after. None unless this node is a leader that has committed in
    /// its term.
    pub(crate) fn acknowledged(&self) -> Option<Index> {
        (self.raft.leads() == Some(self.applied().term)).then(|| self.raft.commit())
    }

    /// Returns the number of committed changes that are not in a checkpoint yet.
    pub(crate) const fn unsaved(&self) -> u64 {
        self.applied.unsaved
    }

    /// Returns the cross-slot requests: the scripts and transactions that have needed several slots, and the commands
    /// that are still blocked on several.
    pub(crate) fn crossings(&self, slots: u32) -> Crossings {
        let mut found = self.lua.crossings.clone();
        for batch in self.sessions.waiting().filter_map(|session| session.batches.front()) {
            batch.requests.judge(batch.first, slots, &mut found);
        }
        found
    }

    /// Returns the size in bytes of the entries in memory.
    pub(crate) fn entries_size(&self) -> u64 {
        self.raft.size_after(Index(0))
    }
}
