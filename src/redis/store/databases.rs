//! A view of all databases of a node, for limits and statistics.

use base::{record::Db, slot::Slot};

use crate::{
    PageCursor, Store,
    strong::{KeyHeader, StrongDb, Tables, Totals},
};

/// All strong databases are counted under [`Db::STRONG`], together with the records that a release before Raft has left
/// in the store.
#[derive(Clone, Copy, Debug)]
pub struct Databases<'a> {
    pub store: &'a Store,
    pub strong: &'a Tables,
}

impl<'a> Databases<'a> {
    #[inline]
    pub const fn of(store: &'a Store, strong: &'a Tables) -> Self {
        Self { store, strong }
    }

    /// Returns the number of keys that hold a value.
    #[inline]
    pub fn live(self, db: Db) -> u64 {
        self.store.live(db) + self.strong_totals(db).keys
    }

    /// Like [`Databases::live`], without the keys of the staging databases.
    pub fn visible(self, db: Db) -> u64 {
        self.live(db) - if db == Db::STRONG { self.strong.keys.staged_keys() } else { 0 }
    }

    /// Whether a database has a key or a tombstone.
    pub fn holds(self, db: Db) -> bool {
        self.live(db) + self.store.tombstones(db) > 0
    }

    /// Whether database 0 or 1, whose writes need a majority, has any key or tombstone.
    pub fn has_chosen(self) -> bool {
        self.holds(Db::STRONG) || self.holds(Db::QUORUM)
    }

    /// Returns the number of keys whose value has an expiry time, even if that has passed.
    pub fn expiring(self, db: Db) -> u64 {
        let strong = StrongDb::all().map(|db| self.strong.keys.counts(db).expiring);
        self.store.expiring(db) + if db == Db::STRONG { strong.sum() } else { 0 }
    }

    /// Returns the size of all records, tombstones included, as a checkpoint stores them.
    #[inline]
    pub fn stored_bytes(self, db: Db) -> u64 {
        self.store.bytes(db) + self.strong_totals(db).stored_bytes
    }

    /// Returns what (values, tombstones) count against the memory limit, in all databases that clients can use.
    #[inline]
    pub fn resident_bytes(self) -> (u64, u64) {
        let (values, tombstones) = self.store.memory();
        (values + self.strong.memory(), tombstones)
    }

    /// Returns the header of a key in the database that a client has selected: `strong_db` if `db` is [`Db::STRONG`],
    /// and otherwise `db`.
    pub fn header(self, (db, strong_db): (Db, StrongDb), key: &[u8]) -> Option<KeyHeader<'a>> {
        match db {
            Db::STRONG => self.strong.keys.header_of(strong_db, key),
            _ => self.store.get(db, key).map(KeyHeader::of),
        }
    }

    /// Like [`Keys::page`](crate::strong::Keys::page), in the database that a client has selected.
    pub fn page(
        self,
        (db, strong_db): (Db, StrongDb),
        slot: Slot,
        cursor: PageCursor,
        mut visit: impl FnMut(KeyHeader<'_>) -> bool,
    ) -> Option<PageCursor> {
        match db {
            Db::STRONG => self.strong.keys.page(strong_db, slot.0, cursor, visit),
            _ => self.store.page(db, slot, cursor, |record| visit(KeyHeader::of(record))),
        }
    }

    /// Whether dead records are waiting to be freed.
    #[inline]
    pub const fn has_garbage(self) -> bool {
        self.store.has_garbage() || !self.strong.old_values.garbage.is_empty()
    }

    /// Returns the number of objects that are waiting to be freed. One object may hold many records.
    pub fn garbage_count(self) -> usize {
        self.store.garbage_count() + self.strong.old_values.garbage.count()
    }

    /// # Panics
    /// If an invariant of the tables is broken.
    pub fn check(self) {
        self.strong.check();
        self.store.check();
    }

    #[inline]
    fn strong_totals(self, db: Db) -> Totals {
        if db == Db::STRONG { self.strong.keys.totals() } else { Totals::default() }
    }
}
