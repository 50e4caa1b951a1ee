//! [`Store`] has the records of the weaker databases, with a digest of each slot.
//!
//! Each slot has a hash table that maps a key to its newest record, tombstones included. The store forgets a key only
//! through [`Store::flush`] and [`Store::remove`]; [`Store::find_dead`] finds the records that may be removed. Because
//! there is a table per slot, growing one rehashes only a few thousandths of the data. Because there is a digest per
//! slot, replicas can compare numbers instead of records. The tables (`table`) hold only handles to the records, which
//! are in their database's `arena`.
//!
//! Invariants, checked by [`Store::check`]: a slot's digest is the sum of the hashes of (version, key) over its table,
//! the counts match the tables, and no record is at or below the version of its database's last flush.

use std::hash::{Hash, Hasher};

use prefetch_index::prefetch_index;
use smallvec::SmallVec;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use crate::{
    arena::{Arena, Handle},
    garbage::Garbage,
    key::{Key, PREFETCH_MAX},
    occupancy::Occupancy,
    table::{RECORD_COST, Table},
};
use base::{
    record::{Db, Encoded, Record, Version},
    slot::Slot,
};

mod flush;
mod page;
mod sweep;

pub use sweep::{Found, Search};

#[derive(Clone, Debug, Hash)]
pub struct Store {
    databases: [Database; Db::STORED_COUNT],
    slots: u32,
    /// Flushed records that are not freed yet.
    pub(super) garbage: Garbage,
    /// The seed of the tables' hash. Each node chooses its own, so that no client can force keys into one bucket.
    table_seed: u64,
    /// The seed of the digests' hash, which is the same on all members.
    digest_seed: u64,
}

#[derive(Clone, Debug)]
struct Database {
    slots: Vec<SlotIndex>,
    occupancy: Occupancy,
    arena: Arena,
    /// For each slot, a lower bound on the hybrid logical clock values of the tombstones of deleted keys, and of the
    /// records that a sweep (`find_dead`) has found to be expired for at least `Search::kept_ms`. A sweep recomputes
    /// the bound, so it can be too high until the sweep has finished the slot.
    oldest: Vec<u64>,
    /// A lower bound on all values in `oldest`.
    oldest_of_all: u64,
    /// For each slot, a time in Unix milliseconds before which no value expires and no expired record becomes
    /// removable. The bound can be too high only while a sweep is in the slot.
    ends: Vec<u64>,
    counts: Counts,
    /// The version of the last flush. Records up to it are dead.
    flushed: Version,
}

/// Everything about a slot that a write changes, in one cache line.
#[derive(Clone, Debug)]
#[repr(align(64))]
struct SlotIndex {
    table: Table,
    digest: u128,
    /// An upper bound on the versions of the slot's records.
    newest: Version,
}

impl SlotIndex {
    #[inline]
    fn on_written(&mut self, version: Version, digest_change: u128) {
        self.digest = self.digest.wrapping_add(digest_change);
        self.newest = self.newest.max(version);
    }
}

/// Statistics on the records of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Counts {
    live: u64,
    tombstones: u64,
    /// Number of live records that have an expiry time.
    expiring: u64,
    /// The sum of the expiry times of live records, in Unix milliseconds.
    ends: u128,
    /// Number of tombstones that expired values have left.
    over: u64,
    /// Encoded size of all records, tombstones included.
    bytes: u64,
    /// Encoded size of the tombstones.
    dead_bytes: u64,
}

impl Counts {
    #[inline]
    fn add(&mut self, record: &Record<'_>) {
        self.change(record, 1);
    }

    #[inline]
    fn drop(&mut self, record: &Record<'_>) {
        self.change(record, -1);
    }

    #[inline]
    fn change(&mut self, record: &Record<'_>, by: i64) {
        let count = |count: &mut u64| *count = count.wrapping_add_signed(by);
        count(if record.value.is_some() { &mut self.live } else { &mut self.tombstones });
        let size = by * record.encoded_size() as i64;
        self.bytes = self.bytes.wrapping_add_signed(size);
        if record.value.is_none() {
            self.dead_bytes = self.dead_bytes.wrapping_add_signed(size);
        }
        match (record.expires_at_ms, record.value) {
            (None, _) => {}
            (Some(_), None) => count(&mut self.over),
            (Some(end), Some(_)) => {
                count(&mut self.expiring);
                self.ends = self.ends.wrapping_add_signed(i128::from(by) * i128::from(end));
            }
        }
    }
}

impl Database {
    /// Returns the bucket, the handle and the record of a key.
    #[inline(always)]
    fn find(&self, key: Key<'_>) -> Option<(usize, Handle, Encoded<'_>)> {
        for (bucket, handle) in self.slots[key.slot.index()].table.candidates(key.hash) {
            let held = self.arena.get(handle);
            if held.key() == key.bytes {
                return Some((bucket, handle, held));
            }
        }
        None
    }

    /// Frees a record that no table refers to any more.
    fn free(&mut self, handle: Handle, table_seed: u64) {
        self.arena.remove(handle, |key, from, to| {
            let key = Key::new(key, self.slots.len() as u32, table_seed);
            key.relocate(&mut self.slots, |index| &mut index.table, from, to);
        });
    }

    fn records_of(&self, index: &SlotIndex) -> impl Iterator<Item = Encoded<'_>> {
        index.table.handles().map(|handle| self.arena.get(handle))
    }
}

impl Store {
    /// Creates an empty store.
    pub fn new(slots: u32, digest_seed: u64, table_seed: u64) -> Self {
        // The tables' rehash count starts at the seed, not at 0, so that a cursor from an earlier incarnation or
        // another node does not match.
        let table = Table::new(table_seed as u32);
        let empty = SlotIndex { table, digest: 0, newest: Version::NONE };
        let database = || Database {
            slots: vec![empty.clone(); slots as usize],
            occupancy: Occupancy::new(slots),
            arena: Arena::default(),
            oldest: vec![u64::MAX; slots as usize],
            oldest_of_all: u64::MAX,
            ends: vec![u64::MAX; slots as usize],
            counts: Counts::default(),
            flushed: Version::NONE,
        };
        let databases = std::array::from_fn(|_| database());
        Self { databases, slots, garbage: Garbage::default(), table_seed, digest_seed }
    }

    pub const fn slots(&self) -> u32 {
        self.slots
    }

    #[inline]
    pub fn key<'k>(&self, bytes: &'k [u8]) -> Key<'k> {
        Key::new(bytes, self.slots, self.table_seed)
    }

    /// Returns the newest record of `key`, which may be a tombstone.
    pub fn get(&self, db: Db, key: &[u8]) -> Option<Record<'_>> {
        self.find(db, self.key(key))
    }

    /// Like `get`, for a key that is already hashed.
    #[inline(always)]
    pub fn find(&self, db: Db, key: Key<'_>) -> Option<Record<'_>> {
        self.database(db).find(key).map(|(.., held)| held.record())
    }

    /// Returns the newest record of `key` in encoded form.
    pub fn encoded(&self, db: Db, key: &[u8]) -> Option<&[u8]> {
        self.database(db).find(self.key(key)).map(|(.., held)| held.bytes())
    }

    /// Prefetches the records of the first [`PREFETCH_MAX`] keys into the CPU cache. A lookup waits for memory three
    /// times: for the slot, the bucket and the record. Here all keys take each of those steps together.
    pub fn prefetch<'k>(&self, keys: impl Iterator<Item = (Db, &'k [u8])>) {
        let mut places = SmallVec::<_, PREFETCH_MAX>::new();
        for (db, key) in keys.take(PREFETCH_MAX) {
            let (Database { slots, arena, .. }, key) = (self.database(db), self.key(key));
            prefetch_index(slots, key.slot.index());

            places.push((&slots[key.slot.index()].table, key.hash, arena));
        }
        places.iter().for_each(|(table, hash, _)| table.prefetch(*hash));
        for &(table, hash, arena) in &places {
            if let Some((_, handle)) = table.candidates(hash).next() {
                arena.prefetch(handle);
            }
        }
    }

    /// Wraps an iterator over the keys of a peer's request, so that their records are prefetched in batches as it
    /// advances.
    pub fn prefetching<'k>(
        &self,
        db: Db,
        keys: impl Iterator<Item = Option<&'k [u8]>> + Clone,
    ) -> impl Iterator<Item = Option<&'k [u8]>> {
        let mut ahead = keys.clone().map_while(move |key| Some((db, key?)));
        keys.enumerate().map(move |(at, key)| {
            if at % PREFETCH_MAX == 0 {
                self.prefetch(&mut ahead);
            }
            key
        })
    }

    /// Returns the number of keys that hold a value.
    pub const fn live(&self, db: Db) -> u64 {
        self.database(db).counts.live
    }

    /// Returns the number of keys whose value has an expiry time, even if that has passed.
    pub fn expiring(&self, db: Db) -> u64 {
        self.database(db).counts.expiring
    }

    /// Returns the average expiry time of the values that have one, in Unix milliseconds, or 0 if there are none.
    pub fn average_end(&self, db: Db) -> u64 {
        let Counts { ends, expiring, .. } = self.database(db).counts;
        ends.checked_div(u128::from(expiring)).map_or(0, |end| end as u64)
    }

    /// Whether any record has an expiry time, even one that has passed.
    pub const fn has_ends(&self, db: Db) -> bool {
        let counts = self.database(db).counts;
        counts.expiring + counts.over > 0
    }

    /// Returns the number of deleted keys that are still remembered.
    pub const fn tombstones(&self, db: Db) -> u64 {
        self.database(db).counts.tombstones
    }

    /// Bytes of all records, tombstones included, without the overhead of tables and allocator.
    pub const fn bytes(&self, db: Db) -> u64 {
        self.database(db).counts.bytes
    }

    /// Returns the bytes of memory used by (values, tombstones), without the records of users.
    pub fn memory(&self) -> (u64, u64) {
        Db::ALL.into_iter().fold((0, 0), |(values, dead), db| {
            let Counts { live, tombstones, bytes, dead_bytes, .. } = self.database(db).counts;
            let cost = RECORD_COST as u64;
            (values + bytes - dead_bytes + live * cost, dead + dead_bytes + tombstones * cost)
        })
    }

    /// Bytes of memory for the tombstones of one database.
    pub const fn tombstone_memory(&self, db: Db) -> u64 {
        let Counts { tombstones, dead_bytes, .. } = self.database(db).counts;
        dead_bytes + tombstones * RECORD_COST as u64
    }

    /// Returns the number of records in one slot, tombstones included.
    pub fn slot_len(&self, db: Db, slot: Slot) -> usize {
        self.database(db).slots.get(slot.index()).map_or(0, |index| index.table.len())
    }

    /// The version of the last flush. Records up to it are dead.
    pub const fn flushed(&self, db: Db) -> Version {
        self.database(db).flushed
    }

    /// Returns the sum of the digests of `count` slots, starting at `first`.
    pub fn digest(&self, db: Db, first: u32, count: u32) -> u128 {
        let from = first as usize;
        let slots = self.database(db).slots.get(from..from + count as usize);
        slots.unwrap_or_default().iter().fold(0, |sum, index| sum.wrapping_add(index.digest))
    }

    /// Keeps whichever is newer, `record` or the stored record of its key. Returns whether anything changed.
    pub fn merge(&mut self, record: &Record<'_>) -> bool {
        self.update(record.db, self.key(record.key), |held| {
            let held = held.map_or(Version::NONE, |held| held.version);
            record.wins_over(held).then_some(*record)
        })
        .is_some()
    }

    /// Calls `decide` with the stored record of `key`, and stores the record that it returns, if any. Returns the
    /// encoded new record. A record at or below the version of the last flush is not stored.
    #[inline(always)]
    pub fn update<'r>(
        &mut self,
        db: Db,
        key: Key<'_>,
        decide: impl FnOnce(Option<Record<'_>>) -> Option<Record<'r>>,
    ) -> Option<&[u8]> {
        let found = self.database(db).find(key);
        let held = found.map(|(.., held)| held.record());
        let record = decide(held)?;
        debug_assert!(record.key == key.bytes && record.db == db);
        if record.version <= self.database(db).flushed {
            return None;
        }
        Some(match found.zip(held) {
            Some(((_, handle, _), held)) if record.is_shaped_like(&held) => {
                self.replace(key.slot, (handle, held.expires_at_ms), &record)
            }
            _ => self.put(key, found.map(|(bucket, handle, _)| (bucket, handle)), &record),
        })
    }

    /// Overwrites a value in place with one of the same encoded layout: the same length and kind, and an expiry time in
    /// both or neither (`Record::is_shaped_like`). `handle` and `end` are the location and the expiry time of the old
    /// record. Of the counts, only the sum of the expiry times changes.
    #[inline(always)]
    fn replace(
        &mut self,
        slot: Slot,
        (handle, end): (Handle, Option<u64>),
        record: &Record<'_>,
    ) -> &[u8] {
        let (database, seed) = (&mut self.databases[record.db.index()], self.digest_seed);
        let bytes = &mut database.arena.bytes_from_mut(handle)[..record.encoded_size()];
        let outdated = digest_of(record.version_and_key_of(bytes), seed);
        record.encode_over(bytes);
        let item = digest_of(record.version_and_key_of(bytes), seed);
        database.slots[slot.index()].on_written(record.version, item.wrapping_sub(outdated));
        if let Some((old, new)) = end.zip(record.expires_at_ms) {
            database.counts.ends = database.counts.ends - u128::from(old) + u128::from(new);
            database.ends[slot.index()] = database.ends[slot.index()].min(new);
        }
        bytes
    }

    /// Stores a record and returns its encoding. `place` is the bucket and handle of the key's current record, if it
    /// has one.
    fn put(&mut self, key: Key<'_>, place: Option<(usize, Handle)>, record: &Record<'_>) -> &[u8] {
        let (slot, seed) = (key.slot.index(), self.digest_seed);
        let database = &mut self.databases[record.db.index()];
        let mut outdated = 0;
        let handle = if let Some((bucket, old)) = place {
            let held = database.arena.get(old);
            outdated = digest_item(held, seed);
            database.counts.drop(&held.record());
            if database.arena.overwrite(old, record) {
                old
            } else {
                // The new record is in another size class, so freeing the old one can't move it.
                let handle = database.arena.insert(record);
                database.slots[slot].table.set(bucket, handle);
                database.free(old, self.table_seed);
                handle
            }
        } else {
            let handle = database.arena.insert(record);
            database.slots[slot].table.insert(key.hash, handle);
            database.occupancy.add(key.slot.0, 1);
            handle
        };
        let encoded = database.arena.get(handle);
        database.slots[slot]
            .on_written(record.version, digest_item(encoded, seed).wrapping_sub(outdated));
        database.counts.add(record);
        if let Some(end) = record.expires_at_ms {
            database.ends[slot] = database.ends[slot].min(end);
        } else if record.value.is_none() {
            database.oldest[slot] = database.oldest[slot].min(record.version.hlc());
            database.oldest_of_all = database.oldest_of_all.min(database.oldest[slot]);
        }
        encoded.bytes()
    }

    /// Removes the record of `key` if it has this version, and returns whether it did. Unlike a flush, the removal is
    /// not remembered: an older record that arrives later is stored. So the caller must know that no older record is
    /// left anywhere.
    pub fn remove(&mut self, db: Db, key: &[u8], version: Version) -> bool {
        let key = self.key(key);
        let database = &mut self.databases[db.index()];
        let found = database.find(key).filter(|(.., held)| held.record().version == version);
        let Some((bucket, handle, _)) = found else { return false };
        let (index, held) = (&mut database.slots[key.slot.index()], database.arena.get(handle));
        index.digest = index.digest.wrapping_sub(digest_item(held, self.digest_seed));
        index.table.remove(bucket);
        index.table.shrink_if_sparse();
        database.occupancy.remove(key.slot.0, &index.table);
        database.counts.drop(&held.record());
        database.free(handle, self.table_seed);
        true
    }

    /// Frees the expired value of `key`, if its record has this version. The version and the expiry time stay, as a
    /// tombstone.
    pub fn drop_value(&mut self, db: Db, key: &[u8], version: Version) {
        let hashed = self.key(key);
        // Keep the slot's entry in `ends`: the sweep that found the record knows better when to look again.
        let end = self.database(db).ends[hashed.slot.index()];
        self.update(db, hashed, |held| {
            let expires_at_ms = held.filter(|held| held.version == version)?.expires_at_ms;
            Some(Record { db, key, version, expires_at_ms, value: None, is_collection: false })
        });
        self.database_mut(db).ends[hashed.slot.index()] = end;
    }

    /// All records of `db`, in no particular order.
    pub fn records(&self, db: Db) -> impl Iterator<Item = Record<'_>> {
        let database = self.database(db);
        database.slots.iter().flat_map(|index| database.records_of(index)).map(Encoded::record)
    }

    /// Checks the invariants of this module.
    ///
    /// # Panics
    /// If an invariant is broken.
    pub fn check(&self) {
        for db in Db::STORED {
            let database = self.database(db);
            let mut counts = Counts::default();
            for (number, index) in database.slots.iter().enumerate() {
                let mut digest = 0_u128;
                for held in database.records_of(index) {
                    let (record, key) = (held.record(), self.key(held.key()));
                    assert_eq!(key.slot.index(), number, "slot of a key");
                    assert_eq!(self.find(db, key), Some(record), "a record is found by its key");
                    assert!(record.version > database.flushed, "a flushed record is held");
                    digest = digest.wrapping_add(digest_item(held, self.digest_seed));
                    counts.add(&record);
                }
                assert_eq!(index.digest, digest, "digest of slot {number}");
            }
            assert_eq!(database.arena.len() as u64, counts.live + counts.tombstones, "none leaks");
            let tables = database.slots.iter().map(|index| &index.table);
            assert_eq!(database.occupancy, Occupancy::of(tables));
            assert_eq!(database.counts, counts, "counts of database {}", db.number());
        }
    }

    const fn database(&self, db: Db) -> &Database {
        &self.databases[db.index()]
    }

    const fn database_mut(&mut self, db: Db) -> &mut Database {
        &mut self.databases[db.index()]
    }
}

/// Hashes the records, regardless of their positions in the tables.
impl Hash for Database {
    fn hash<H: Hasher>(&self, state: &mut H) {
        for index in &self.slots {
            let hashes = self.records_of(index).map(|held| xxh3_64(held.bytes()));
            (hashes.fold(0, u64::wrapping_add), index.digest).hash(state);
        }
        (self.counts, self.flushed).hash(state);
    }
}

/// Returns what a record adds to its slot's digest. The value need not be hashed, because a version identifies one
/// value.
#[inline]
fn digest_item(record: Encoded<'_>, seed: u64) -> u128 {
    digest_of(record.version_and_key(), seed)
}

#[inline]
fn digest_of(version_and_key: &[u8], seed: u64) -> u128 {
    xxh3_128_with_seed(version_and_key, seed)
}

#[cfg(test)]
mod tests;
