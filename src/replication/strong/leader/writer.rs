//! The changes that a leader makes without a request: evictions, users, libraries and the shard state.

use super::state::Leader;
use crate::{
    replication::raft_log::RaftLog,
    shard::{
        lost_state::Mark,
        rollback::Certainty,
        state::{Shard, log_shard_state},
    },
    turn::Turn,
};
use base::{
    probe::{Mutant, planted},
    record::Version,
    shards::{ShardId, ShardState},
};
use data::{
    command::search,
    store::strong::{Libraries, StrongDb},
    tx::{Mode, Options, Tx},
};

/// Adds changes to the log, if this node leads. The tables match its role and commit index.
#[derive(Debug)]
pub struct Writer<'a, 't> {
    pub(crate) turn: &'a mut Turn<'t>,
    pub(crate) leader: Option<&'a mut Leader>,
    pub(crate) log: &'a mut RaftLog,
    pub(crate) shard: &'a Shard,
    pub(crate) wants_turn: &'a mut bool,
}

impl Writer<'_, '_> {
    /// Evicts a key. Returns false if this node can't do so at the moment. [`RaftLog::propose`] must be called
    /// afterwards.
    pub fn evict(&mut self, db: StrongDb, key: &[u8]) -> bool {
        let turn = &mut *self.turn;
        let key = turn.tables.keys.key(key);
        let mode = self.log.writing_mode().filter(|_| turn.tables.metadata.serves(key.slot.0));
        let (Some(leader), Some(mode)) = (&mut self.leader, mode) else { return false };
        let (waiters, propagates) = (Some(&mut leader.blocked.queues), self.log.propagates());
        let options = Options { waiters, propagates, ..turn.options(mode) };
        let mut tx = Tx::new(turn.tables, &mut self.log.entry, turn.rng, options);
        tx.db = db;
        let existed = tx.evict(key);
        drop(tx);
        // The memory of the search indexes must fall now, or more keys than necessary would be evicted.
        search::index_changes(turn.tables, turn.now.wall_ms, self.log.limits.index_slice());
        existed
    }

    /// Logs the changes of users that `work` makes. Returns `None` if this node can't do so at the moment.
    pub fn change_users<T>(&mut self, work: impl FnOnce(&mut Tx<'_>) -> T) -> Option<T> {
        self.log.writing_mode()?;
        let result = self.log.change_silently(self.turn, work);
        self.log.propose(self.turn.tables);
        Some(result)
    }

    /// Logs the shard state that `change` returns, if this node leads and the previous one is committed.
    pub fn change_shard_state(
        &mut self,
        change: impl FnOnce(Option<&ShardState>) -> Option<ShardState>,
    ) {
        if Shard::may_change_shard_state(self.log, self.turn.tables)
            && let Some(shard_state) = change(self.turn.tables.metadata.shard_state())
        {
            self.propose_shard_state(&shard_state);
        }
    }

    /// Like [`Writer::change_shard_state`], but also while the shard state is unverified, and `review` may change any
    /// owner.
    pub fn review_shard_state(
        &mut self,
        review: impl FnOnce(Option<&ShardState>, Certainty) -> Option<ShardState>,
    ) {
        let (log, tables) = (&*self.log, &*self.turn.tables);
        if Shard::has_committed_shard_state(log, tables)
            && let Some(shard_state) =
                review(tables.metadata.shard_state(), self.shard.certainty(log, tables))
            && let Some(leader) = &mut self.leader
        {
            leader.moves.start_over(tables.keys.slots());
            self.propose_shard_state(&shard_state);
        }
    }

    /// Logs the mark of a lost shard state. Returns false if this node can't do so at the moment.
    pub fn set_mark(&mut self, mark: Mark) -> bool {
        let Some(Mode::Leader { floor }) = self.log.writing_mode() else { return false };
        let tables = &mut *self.turn.tables;
        let change = mark.change(Version::from_bits(tables.version().max(floor).to_bits() + 1));
        tables.apply_at(change, None);
        change.encode(&mut self.log.entry);
        self.log.propose(tables);
        *self.wants_turn = true;
        true
    }

    /// Logs another shard's encoded libraries, unless this shard has the same or later ones (S12). Returns false if
    /// this node can't do so at the moment.
    pub fn copy_libraries(&mut self, encoded: &[u8]) -> bool {
        if self.log.writing_mode().is_none() {
            return false;
        }
        match Libraries::decode(encoded) {
            Some(copy) if copy.stamp > self.turn.tables.metadata.libraries().stamp => {
                self.log.change_silently(self.turn, |tx| tx.set_libraries(&copy));
                self.log.propose(self.turn.tables);
            }
            Some(_) => {}
            None => tracing::warn!("the libraries of another shard can't be read"),
        }
        true
    }

    fn propose_shard_state(&mut self, shard_state: &ShardState) {
        // The stamp of a joining cluster can't be compared with those of the first shard (S12).
        let metadata = &self.turn.tables.metadata;
        let joins = shard_state.me != ShardId::FIRST && metadata.shard_state().is_none();
        let has_libraries = metadata.libraries().stamp != Version::NONE;
        if joins && has_libraries && !planted(Mutant::KeepsOwnLibraries) {
            tracing::warn!("this cluster becomes a shard, and drops its own libraries");
            self.log.change_silently(self.turn, |tx| tx.set_libraries(&Libraries::default()));
        }
        if joins && self.turn.tables.metadata.following().is_on() {
            tracing::warn!("this empty cluster becomes a shard, and stops following its source");
            self.log.change_silently(self.turn, |tx| tx.stop_following());
        }
        log_shard_state(self.turn, self.log, shard_state);
        self.log.propose(self.turn.tables);
        if let Some(leader) = &mut self.leader {
            leader.blocked.on_new_shard_state();
        }
        *self.wants_turn = true;
    }
}
