//! Changes to whole databases: flush and swap.

use super::{SLOTS_PER_KEY, Tx};
use crate::store::{
    PageCursor,
    strong::{Change, StrongDb},
};
use base::shards::SlotSet;

/// A flush deletes key by key if the database has at most this many bytes per slot. The undo of a real flush would keep
/// the tables of all slots, which take ten times as much memory.
const DELETED_PER_SLOT: u64 = 4;
/// Approximate size in bytes of the change that deletes a key.
const DELETION_SIZE: usize = 32;

impl Tx<'_> {
    pub(crate) fn flush(&mut self, db: StrongDb) {
        match self.scope.asked.zip(self.tables.shard_state()) {
            Some((asked, shard_state)) => {
                self.flush_share(db, asked, &shard_state.served().without(asked))
            }
            None => self.flush_whole(db),
        }
    }

    /// Flushes the slots `asked`, but not `spared`. Slots are spared if this shard has gained them since the client's
    /// node divided the flush among the shards, or if that node asks only for the rest of the flush. Another share of
    /// the flush covers them, and no slot may be flushed twice. Uses whichever way logs less: deleting the keys of
    /// `asked`, or flushing everything and putting the spared keys back.
    fn flush_share(&mut self, db: StrongDb, asked: &SlotSet, spared: &SlotSet) {
        let tables = self.tables();
        let count: usize = asked.iter().map(|slot| tables.slot(db, slot).0).sum();
        let mut kept = Vec::new();
        let is_whole = spared.iter().all(|slot| {
            let rest = tables.page(db, slot, PageCursor::default(), |record| {
                tables.unfold(db, record, |change| change.encode(&mut kept));
                kept.len() <= count * DELETION_SIZE
            });
            rest.is_none()
        });
        let own = self.db;
        if is_whole {
            self.flush_whole(db);
            Change::all(&kept).flatten().for_each(|change| _ = self.import(change));
        } else {
            let mut budget = usize::MAX;
            asked.iter().for_each(|slot| _ = self.clear_slot_of(db, slot, &mut budget));
        }
        self.db = own;
    }

    fn flush_whole(&mut self, db: StrongDb) {
        let (counts, slots) = (self.tables().counts(db), self.tables.slots());
        if counts.keys == 0 {
            return;
        }
        self.charge(slots as usize / SLOTS_PER_KEY, 0);
        // A slot move in progress must be able to tell a flush from other deletions.
        if counts.bytes > u64::from(slots) * DELETED_PER_SLOT || self.scope.is_sharded {
            self.on_change_of_all(db);
            return self.change(None, |_, version| Change::Flush { db, version });
        }
        let keys: Vec<_> = self.tables.records_of(db).map(|record| record.key.to_vec()).collect();
        let own = std::mem::replace(&mut self.db, db);
        keys.iter().for_each(|key| self.remove(self.key(key)));
        self.db = own;
    }

    pub(crate) fn swap(&mut self, db: StrongDb, other: StrongDb) {
        self.change(None, |_, version| Change::Swap { db, version, other });
        [db, other].into_iter().for_each(|db| self.on_change_of_all(db));
    }

    fn on_change_of_all(&mut self, db: StrongDb) {
        self.waiters.iter_mut().for_each(|waiters| waiters.on_change_of_all(db));
    }
}
