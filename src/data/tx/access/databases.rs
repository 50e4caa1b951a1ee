//! Changes of whole databases.

use super::{SLOTS_PER_KEY, Tx};
use crate::store::strong::{Change, StrongDb};

/// A flush deletes key by key if the database has no more bytes than so many for each slot. The undo of a flush keeps
/// the tables of all slots, which take ten times as much.
const DELETED_PER_SLOT: u64 = 4;

impl Tx<'_> {
    pub(crate) fn flush(&mut self, db: StrongDb) {
        let (counts, slots) = (self.tables().counts(db), self.tables.slots());
        if counts.keys == 0 {
            return;
        }
        self.charge(slots as usize / SLOTS_PER_KEY, 0);
        // A move under way must be able to tell a flush from other deletions.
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
