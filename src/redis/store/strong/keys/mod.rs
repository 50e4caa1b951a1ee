//! [`Keys`] has the records of all strong databases, and what WATCH must know of their past. Other crates look keys
//! up here, but change them through `Tables`, which first saves the old values.
//!
//! A database number is *bound* to a `Database`, so that a flush or swap takes constant time. A flushed `Database`
//! stays until undo and all snapshots have released it.
//!
//! A lookup of a cold value borrows its page from [`Keys::reader`], which keeps it until the next command or turn.
//! Whoever reads many keys takes their headers, or passes a reader of its own for each.

use arrayvec::ArrayVec;
use slab::Slab;

use super::{
    change::StrongDb,
    cold::Stub,
    collection::{Collection, CollectionHeader, Kind, Storage},
    database::{ColdCounts, Counts, Coverage, Database, EXPIRED_COST, Found, Totals},
    deletions::Deletions,
    header::KeyHeader,
    quiet::QuietEdits,
    whole::{SharedKey, WholeKey},
};
use crate::{
    cursor::PageCursor,
    garbage::Garbage,
    key::{Key, PREFETCH_MAX},
    sequence::{Pack, Prefetch, Sequence, Tree},
    spill::Reader,
    table::Table,
};
use base::{
    buffer::Shared,
    probe::{Mutant, planted},
    record::{
        Db, Record, Version,
        fields::{Body, Fields},
    },
};

mod cold;

#[derive(Clone, Debug)]
pub struct Keys {
    databases: Slab<Database>,
    bindings: [Binding; StrongDb::STORED_COUNT],
    /// The sums over all bound databases.
    totals: Totals,
    cold: ColdCounts,
    reads: cold::ColdReads,
    pub(super) deletions: Deletions,
    quiet_edits: QuietEdits,
    slots: u32,
    /// The seed of the tables' hash. Each node chooses its own, so that no client can force keys into one bucket.
    pub(super) seed: u64,
}

/// Maps a database number to the `Database` that holds its records, and says when that mapping last changed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Binding {
    /// Index into `Keys::databases`.
    pub(super) slab_key: usize,
    /// The version of the last flush or swap.
    pub(super) replaced: Version,
    /// No key that was created after this version has been removed by a flush or swap.
    pub(super) lost: Version,
}

/// Hashed keys whose records are being prefetched.
pub type Prefetched<'k> = ArrayVec<Key<'k>, PREFETCH_MAX>;

/// What WATCH remembers about a key. Valid on every member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Watch {
    /// The version of the tables when the key was watched.
    pub since: Version,
    pub existed: bool,
}

impl Watch {
    /// Encodes the watch, as WATCH returns it and as it is sent with EXEC.
    #[must_use]
    pub fn to_bytes(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        Body::of(&mut bytes).version(self.since).flag(self.existed);
        bytes
    }

    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields::of(bytes);
        let (since, existed): (Version, _) = (fields.version()?, fields.flag()?);
        Some(Self { since, existed })
    }
}

/// What a change gives a record besides its value: (version, expiry time).
pub(super) type Stamp = (Version, Option<u64>);

/// Returns the record of a key in a strong database.
#[inline(always)]
pub const fn record<'a>(
    key: Key<'a>,
    stamp: Stamp,
    value: &'a [u8],
    is_collection: bool,
) -> Record<'a> {
    let (key, (version, expires_at_ms)) = (key.bytes, stamp);
    Record { db: Db::STRONG, key, version, expires_at_ms, value: Some(value), is_collection }
}

/// What an edit needs to know about a collection. Valid only until the next change.
#[derive(Clone, Copy, Debug)]
pub struct EditTarget {
    pub(super) found: Found,
    pub(super) head: CollectionHeader,
    /// The number of the collection's tree, if it has one.
    pub(super) tree: Option<usize>,
    pub stamp: Stamp,
    pub len: usize,
}

/// Lookups.
impl Keys {
    pub(super) fn new(slots: u32, seed: u64) -> Self {
        let mut databases = Slab::with_capacity(StrongDb::STORED_COUNT);
        let bindings = std::array::from_fn(|_| Binding {
            slab_key: databases.insert(Database::new()),
            ..Binding::default()
        });
        let (totals, cold, reads, deletions, quiet_edits) = Default::default();
        Self { databases, bindings, totals, cold, reads, deletions, quiet_edits, slots, seed }
    }

    #[must_use]
    pub const fn slots(&self) -> u32 {
        self.slots
    }

    #[inline]
    #[must_use]
    pub fn key<'k>(&self, bytes: &'k [u8]) -> Key<'k> {
        Key::new(bytes, self.slots, self.seed)
    }

    #[inline(always)]
    #[must_use]
    pub fn find(&self, db: StrongDb, key: Key<'_>) -> Option<Found> {
        self.database(db).find(key)
    }

    #[inline(always)]
    #[must_use]
    pub fn record(&self, db: StrongDb, found: Found) -> Record<'_> {
        self.with_value(db, self.database(db).encoded(found))
    }

    /// Returns the type and the record at `found`. That of a collection has an empty value, and is not read.
    #[inline(always)]
    #[must_use]
    pub fn string(&self, db: StrongDb, found: Found) -> (Option<Kind>, Record<'_>) {
        let stored = self.database(db).encoded(found);
        match Kind::of(&stored.record()) {
            None => (None, self.with_value(db, stored)),
            kind => (kind, Record { value: Some(&[]), ..stored.record() }),
        }
    }

    #[inline(always)]
    #[must_use]
    pub fn header(&self, db: StrongDb, found: Found) -> KeyHeader<'_> {
        KeyHeader::of(self.database(db).encoded(found).record())
    }

    /// Like [`Keys::find`], but also returns the header.
    #[inline(always)]
    pub fn find_header(&self, db: StrongDb, key: Key<'_>) -> Option<(Found, KeyHeader<'_>)> {
        let (found, current) = self.database(db).find_encoded(key)?;
        Some((found, KeyHeader::of(current.record())))
    }

    /// The header of a key, expired or not.
    #[must_use]
    pub fn header_of(&self, db: StrongDb, key: &[u8]) -> Option<KeyHeader<'_>> {
        self.find_header(db, self.key(key)).map(|(_, header)| header)
    }

    /// The record of a key, expired or not.
    #[must_use]
    pub fn get(&self, db: StrongDb, key: &[u8]) -> Option<Record<'_>> {
        self.record_of(db, self.key(key))
    }

    #[inline(always)]
    pub fn record_of(&self, db: StrongDb, key: Key<'_>) -> Option<Record<'_>> {
        self.database(db).find_encoded(key).map(|(_, current)| self.with_value(db, current))
    }

    /// Returns the collection at `found`, or `None` for a string.
    #[inline(always)]
    #[must_use]
    pub fn collection(&self, db: StrongDb, found: Found) -> Option<Collection<'_>> {
        let database = self.database(db);
        let collection = database.collection(&database.encoded(found).record(), self.reader());
        collection.or_else(|| self.cold_collection(db, found))
    }

    #[cold]
    fn cold_collection(&self, db: StrongDb, found: Found) -> Option<Collection<'_>> {
        self.header(db, found).kind().and_then(|_| Collection::packed(&self.record(db, found)))
    }

    /// Returns the collection of a key, expired or not.
    #[must_use]
    pub fn collection_of(&self, db: StrongDb, key: &[u8]) -> Option<Collection<'_>> {
        self.collection(db, self.find(db, self.key(key))?)
    }

    /// Returns a key with all that it holds. `record` is the key's current record.
    #[must_use]
    pub fn whole<'a>(&'a self, db: StrongDb, record: Record<'a>) -> WholeKey<'a> {
        WholeKey { db, record, collection: self.database(db).collection(&record, self.reader()) }
    }

    /// Looks up a key with all that it holds, expired or not. `reader` keeps the pages of a cold value.
    #[inline]
    #[must_use]
    pub fn read<'a>(
        &'a self,
        db: StrongDb,
        key: Key<'_>,
        reader: &'a Reader,
    ) -> Option<WholeKey<'a>> {
        let database = self.database(db);
        let record = database.with_value(database.find_encoded(key)?.1, reader).record();
        Some(WholeKey { db, record, collection: database.collection(&record, reader) })
    }

    /// Returns a key with all that it holds, as it is now.
    #[must_use]
    pub fn shared_key(&self, db: StrongDb, key: &[u8]) -> Option<SharedKey> {
        let database = self.database(db);
        let (found, current) = database.find_encoded(self.key(key))?;
        Some(match Stub::of(&current.record()) {
            Some(stub) => SharedKey::of_page(db, database.borrow(stub, &Reader::default())),
            None => SharedKey::new(db, current, database.share(found)),
        })
    }

    /// Whether the record at `found` has an allocation of its own.
    pub fn is_large(&self, db: StrongDb, found: Found) -> bool {
        self.database(db).large(found).is_some()
    }

    /// Returns a value without copying it, if it is large. Later changes don't affect the returned value.
    #[must_use]
    pub fn share(&self, db: StrongDb, found: Found) -> Option<Shared> {
        self.database(db).large(found)?.share_value()
    }

    /// Looks up a collection for an edit. Returns `None` if the key is absent, or has a string or a stub.
    #[inline(always)]
    pub(super) fn edited(&self, db: StrongDb, key: Key<'_>) -> Option<EditTarget> {
        let database = self.database(db);
        let (found, current) = database.find_encoded(key)?;
        let current = current.record();
        let (head, form) = CollectionHeader::of(&current)?;
        let (tree, len) = match form {
            Storage::Packed(pack) => (None, Sequence::Packed(Pack::of(pack)).len()),
            Storage::Tree { number, .. } => (Some(number), database.trees[number].len()),
        };
        Some(EditTarget { found, head, tree, stamp: (current.version, current.expires_at_ms), len })
    }

    /// Returns the header and the tree of a collection that is large enough to be prefetched.
    #[inline]
    pub fn large_tree(&self, db: StrongDb, key: Key<'_>) -> Option<(CollectionHeader, &Tree)> {
        let database = Some(self.database(db)).filter(|database| !database.trees.is_empty())?;
        match CollectionHeader::of(&database.find_encoded(key)?.1.record())? {
            (head, Storage::Tree { number, .. }) => {
                Some((head, &database.trees[number])).filter(|(_, tree)| Prefetch::suits(tree))
            }
            (_, Storage::Packed(_)) => None,
        }
    }

    /// Prefetches the records of some keys into the CPU cache, and returns the hashed keys. A lookup waits for memory
    /// three times, and here all keys take each of those steps together.
    pub fn prefetch<'k>(&self, keys: impl Iterator<Item = (StrongDb, &'k [u8])>) -> Prefetched<'k> {
        let (mut hashed, mut databases) = (ArrayVec::new(), ArrayVec::<_, PREFETCH_MAX>::new());
        for (db, key) in keys.take(PREFETCH_MAX) {
            let (database, key) = (self.database(db), self.key(key));
            database.prefetch_slot(key);
            hashed.push(key);
            databases.push(database);
        }
        let all = || databases.iter().zip(&hashed);
        all().for_each(|(database, key)| database.prefetch_bucket(*key));
        all().for_each(|(database, key)| database.prefetch_record(*key));
        hashed
    }

    /// Like `prefetch`, for keys of one database. Replaces the contents of `hashed` with the hashed keys.
    #[inline]
    pub fn prefetch_in<'k>(
        &self,
        db: StrongDb,
        keys: impl Iterator<Item = &'k [u8]>,
        hashed: &mut Prefetched<'k>,
    ) {
        let database = self.database(db);
        hashed.clear();
        for key in keys.take(PREFETCH_MAX) {
            let key = self.key(key);
            database.prefetch_slot(key);
            hashed.push(key);
        }
        // Prefetching gains nothing for a single key, which would wait at each step as its lookup does anyway.
        if hashed.len() > 1 {
            hashed.iter().for_each(|key| database.prefetch_bucket(*key));
            hashed.iter().for_each(|key| database.prefetch_record(*key));
        }
    }

    #[must_use]
    pub fn counts(&self, db: StrongDb) -> Counts {
        self.database(db).counts
    }

    /// Returns the number of keys in the staging databases.
    #[must_use]
    pub fn staged_keys(&self) -> u64 {
        StrongDb::all().map(|db| self.counts(db.staging()).keys).sum()
    }

    /// Returns the sums over all databases, including the staging databases.
    #[inline]
    #[must_use]
    pub const fn totals(&self) -> Totals {
        self.totals
    }

    /// Whether any key or field has an expiry time.
    #[must_use]
    pub fn has_expiring(&self) -> bool {
        let visible = &self.bindings[..StrongDb::COUNT];
        visible.iter().any(|binding| self.databases[binding.slab_key].counts.has_expiring())
    }

    /// Returns the number of keys in a slot, and the layout (size and rehash count) of its table.
    #[must_use]
    pub fn slot(&self, db: StrongDb, slot: u32) -> (usize, u64) {
        self.database(db).table(slot).map_or((0, 0), |table: &Table| (table.len(), table.layout()))
    }

    /// Returns the first slot from `from` on that has a key.
    #[must_use]
    pub fn occupied_slot(&self, db: StrongDb, from: u32) -> Option<u32> {
        self.database(db).occupancy.next(from)
    }

    /// Maps 64 random bits to a key, which may have expired, and its slot. Each key is equally likely.
    pub fn draw(&self, db: StrongDb, bits: u64) -> Option<(u32, KeyHeader<'_>)> {
        self.database(db).draw(bits).map(|(slot, current)| (slot, KeyHeader::of(current.record())))
    }

    /// Calls `visit` for each key of a slot from `cursor` on, while it returns true. Returns where to continue, or
    /// `None` at the end.
    pub fn page(
        &self,
        db: StrongDb,
        slot: u32,
        cursor: PageCursor,
        mut visit: impl FnMut(KeyHeader<'_>) -> bool,
    ) -> Option<PageCursor> {
        self.database(db).page(slot, cursor, |current| visit(KeyHeader::of(current.record())))
    }

    /// Like [`Keys::page`], for a reader of values.
    pub fn page_records(
        &self,
        db: StrongDb,
        slot: u32,
        cursor: PageCursor,
        mut visit: impl FnMut(Record<'_>) -> bool,
    ) -> Option<PageCursor> {
        let database = self.database(db);
        database
            .page(slot, cursor, |it| visit(database.with_value(it, &Reader::default()).record()))
    }

    /// All records, including the staged ones, in no particular order.
    pub fn records(&self) -> impl Iterator<Item = (StrongDb, Record<'_>)> {
        StrongDb::all_stored().flat_map(|db| self.records_of(db).map(move |record| (db, record)))
    }

    pub fn records_of(&self, db: StrongDb) -> impl Iterator<Item = Record<'_>> {
        self.database(db).records().map(move |current| self.with_value(db, current))
    }

    /// Like [`Keys::records`], without the values.
    pub fn headers(&self) -> impl Iterator<Item = (StrongDb, KeyHeader<'_>)> {
        StrongDb::all_stored().flat_map(|db| self.headers_of(db).map(move |header| (db, header)))
    }

    pub fn headers_of(&self, db: StrongDb) -> impl Iterator<Item = KeyHeader<'_>> {
        self.database(db).records().map(|current| KeyHeader::of(current.record()))
    }

    /// Returns the digest of one slot, or `None` if that would cost more than `size_max` bytes of hashing. Also returns
    /// the cost so far, in bytes.
    #[must_use]
    pub fn digest_of(
        &self,
        (db, slot): (StrongDb, u32),
        coverage: Coverage,
        size_max: usize,
    ) -> (Option<u128>, usize) {
        /// The cost of a cache miss, in bytes that could be hashed in that time.
        const MISS_COST: usize = 256;
        /// Maximum number of elements that are hashed per collection. The collection's size reveals most differences in
        /// the rest.
        const ELEMENTS_MAX: usize = 128;
        if self.slot(db, slot).0 > size_max / MISS_COST {
            return (None, 0);
        }
        let (database, mut sum, mut size) = (self.database(db), Some(0_u128), 0);
        database.page(slot, PageCursor::default(), |current| {
            let cost = match coverage {
                Coverage::Headers => MISS_COST,
                Coverage::Values => MISS_COST + database.digest_cost(current, ELEMENTS_MAX),
            };
            if size + cost > size_max {
                sum = None;
                return false;
            }
            let digest = match coverage {
                Coverage::Headers => Database::header_digest(current),
                Coverage::Values => database.digest(current, 0, ELEMENTS_MAX),
            };
            sum = sum.map(|sum| sum.wrapping_add(digest));
            size += cost;
            true
        });
        (sum, size)
    }

    #[inline(always)]
    pub(super) fn database(&self, db: StrongDb) -> &Database {
        &self.databases[self.slab_key(db)]
    }

    /// # Panics
    /// If counts are wrong, or memory leaks. Only undo and snapshots may hold a flushed database.
    pub(super) fn check(&self, may_have_flushed: bool) {
        self.databases.iter().for_each(|(_, database)| database.check());
        let mut totals = Totals::default();
        StrongDb::all_stored().for_each(|db| totals.add(&self.counts(db)));
        assert_eq!(self.totals, totals);
        let mut cold = ColdCounts::default();
        StrongDb::all_stored().for_each(|db| cold.follow(<_>::default(), self.database(db).cold));
        assert_eq!(self.cold, cold);
        let has_flushed = self.databases.len() != StrongDb::STORED_COUNT;
        assert!(may_have_flushed || !has_flushed, "a flushed database is kept");
    }
}

/// Changes of records. Each takes its database out of the totals, and adds it again afterwards.
impl Keys {
    /// Stores a record and returns its encoding. `found` is the location of the key's current record.
    #[inline(always)]
    pub(super) fn put(
        &mut self,
        db: StrongDb,
        key: Key<'_>,
        found: Option<Found>,
        record: &Record<'_>,
    ) -> &[u8] {
        let database = &mut self.databases[self.bindings[db.index()].slab_key];
        self.totals.subtract(&database.counts);
        let found = database.put(key, found, record, (self.slots, self.seed));
        self.totals.add(&database.counts);
        database.encoded(found).bytes()
    }

    /// Passes to `found` about `most` keys that are due at `wall_ms`. Returns whether no others are.
    pub(super) fn sweep(
        &mut self,
        wall_ms: u64,
        most: usize,
        is_served: impl Fn(u32) -> bool,
        mut found: impl FnMut(StrongDb, &[u8]),
    ) -> bool {
        let mut budget = most.saturating_mul(EXPIRED_COST);
        StrongDb::all().all(|db| {
            let database = &mut self.databases[self.bindings[db.index()].slab_key];
            !database.counts.has_expiring()
                || database.sweep(wall_ms, (&mut budget, &is_served), |key| found(db, key))
        })
    }

    #[inline(always)]
    pub(super) fn change(&mut self, db: StrongDb, change: impl FnOnce(&mut Database)) {
        let database = &mut self.databases[self.bindings[db.index()].slab_key];
        self.totals.subtract(&database.counts);
        change(database);
        self.totals.add(&database.counts);
    }

    /// Like [`Keys::change`], for an edit that works on a database in several steps, and keeps the totals itself.
    #[inline(always)]
    pub(super) fn for_edit(&mut self, db: StrongDb) -> (&mut Database, &mut Totals) {
        (&mut self.databases[self.bindings[db.index()].slab_key], &mut self.totals)
    }
}

/// Bindings, and the databases that they hold.
impl Keys {
    #[inline(always)]
    pub(super) const fn slab_key(&self, db: StrongDb) -> usize {
        self.bindings[db.index()].slab_key
    }

    /// Returns a database that may have been flushed or swapped since its `slab_key` was taken.
    pub(super) fn held(&self, slab_key: usize) -> &Database {
        &self.databases[slab_key]
    }

    /// The record of a tree has the tree's size, and so must be stored again if that changes.
    #[inline(always)]
    pub(super) fn trees_mut(&mut self, slab_key: usize) -> &mut Slab<Tree> {
        &mut self.databases[slab_key].trees
    }

    /// Returns the binding to a new, empty database that a flush of `db` at `version` needs. `may_refill` is whether
    /// the flushed keys may be put back.
    pub(super) fn add_empty(
        &mut self,
        db: StrongDb,
        version: Version,
        may_refill: bool,
    ) -> Binding {
        let (old, mut empty) = (self.database(db), Database::new());
        // The newest record may have been undone, so its version may be above the current one.
        let lost = self.bindings[db.index()].lost.max(old.newest.min(version));
        empty.refills = old.refills.wrapping_add(may_refill.into());
        Binding { slab_key: self.databases.insert(empty), replaced: version, lost }
    }

    /// Maps a database number to other records, and returns its old binding.
    pub(super) fn bind(&mut self, db: StrongDb, binding: Binding) -> Binding {
        let old = std::mem::replace(&mut self.bindings[db.index()], binding);
        self.totals.subtract(&self.databases[old.slab_key].counts);
        self.totals.add(&self.databases[binding.slab_key].counts);
        self.cold.follow(self.databases[old.slab_key].cold, self.databases[binding.slab_key].cold);
        old
    }

    /// Keeps each bound database until it is [released](Keys::release), and returns their slab keys.
    pub(super) fn hold_all(&mut self) -> [usize; StrongDb::STORED_COUNT] {
        let slab_keys = self.bindings.map(|binding| binding.slab_key);
        slab_keys.iter().for_each(|slab_key| self.databases[*slab_key].holders += 1);
        slab_keys
    }

    pub(super) fn release(&mut self, slab_key: usize, garbage: &mut Garbage) {
        self.databases[slab_key].holders -= 1;
        if self.databases[slab_key].holders == 0 {
            self.databases.remove(slab_key).discard(garbage);
        }
    }
}

/// The past of the keys.
impl Keys {
    /// Returns the version of the last flush or swap of any database.
    #[must_use]
    pub fn rearranged(&self) -> Version {
        self.bindings.iter().map(|binding| binding.replaced).max().unwrap_or_default()
    }

    /// Returns a version after which a key has not changed. After an undo it may be above the version of the tables.
    #[inline]
    pub(super) fn change_bound(
        &self,
        db: StrongDb,
        key: Key<'_>,
        current: Option<Version>,
    ) -> Version {
        let deleted = || {
            if planted(Mutant::AbsenceUncommitted) {
                Version::NONE
            } else {
                self.deletions.bound(key)
            }
        };
        current.unwrap_or_else(deleted).max(self.bindings[db.index()].replaced)
    }

    /// Whether a key has changed, or may have, since it was watched.
    #[must_use]
    pub fn has_changed(&self, db: StrongDb, key: Key<'_>, Watch { since, existed }: Watch) -> bool {
        let Binding { replaced, lost, .. } = self.bindings[db.index()];
        match self.find(db, key) {
            Some(found) => {
                let current = self.header(db, found).version();
                let version = self.quiet_edits.watched_version((db.number(), key), current);
                !existed || version.max(replaced) > since
            }
            None => existed || lost > since || self.deletions.is_since((db.number(), key), since),
        }
    }

    /// Records that WATCH must not see the edit that has changed a key's version from `from` to `to`.
    pub fn on_quiet_edit(&mut self, db: StrongDb, key: Key<'_>, from: Version, to: Version) {
        self.quiet_edits.note((db.number(), key), (from, to));
    }

    /// The keys of a slot that comes back to this shard are in different buckets than before.
    pub(super) fn on_slot_gained(&mut self, slot: u32, version: Version) {
        self.bindings.iter().for_each(|it| self.databases[it.slab_key].void_cursors(slot));
        if !planted(Mutant::WatchesOverMoves) {
            self.deletions.record_arrival(slot, version, self.slots);
        }
    }

    /// Forgets the changes after `kept`, which were undone.
    pub(super) fn on_undone(&mut self, kept: Version) {
        self.deletions.undo(kept);
        self.quiet_edits.undo(kept);
    }

    /// Forgets the past up to `version`, because the keys of a snapshot at that version are about to be loaded.
    pub(super) fn on_reset(&mut self, version: Version) {
        for binding in &mut self.bindings {
            (binding.replaced, binding.lost) = (version, version);
            let refills = &mut self.databases[binding.slab_key].refills;
            *refills = refills.wrapping_add(1);
        }
        (self.deletions, self.quiet_edits) = (Deletions::after(version), QuietEdits::default());
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::strong) const DB: StrongDb = StrongDb::FIRST;

    pub(in crate::strong) fn string<'a>(
        key: &'a [u8],
        value: &'a [u8],
        version: u128,
    ) -> Record<'a> {
        let (version, value) = (Version::from_bits(version), Some(value));
        Record { db: Db::STRONG, key, version, expires_at_ms: None, value, is_collection: false }
    }

    pub(in crate::strong) fn put(keys: &mut Keys, record: Record<'_>) {
        let key = keys.key(record.key);
        keys.put(DB, key, keys.find(DB, key), &record);
    }

    #[test]
    fn the_totals_follow_the_records_and_the_bindings() {
        let (mut keys, mut garbage) = (Keys::new(4, 1), Garbage::default());
        let (first, last) = (string(b"a", b"short", 1), string(b"a", &[7; 5000], 3));
        [first, string(b"b", b"", 2), last].into_iter().for_each(|record| put(&mut keys, record));
        let key = keys.key(b"b");
        let found = keys.find(DB, key).unwrap();
        keys.change(DB, |database| database.remove(key, found, 1));
        let totals = keys.totals();
        assert_eq!((totals.keys, totals.stored_bytes), (1, last.encoded_size() as u64));
        assert_eq!(totals.resident_bytes, totals.stored_bytes + crate::RECORD_COST as u64);

        let empty = keys.add_empty(DB, Version::from_bits(4), false);
        let old = keys.bind(DB, empty);
        assert_eq!((keys.totals(), keys.get(DB, b"a")), (Totals::default(), None));
        keys.bind(DB, old);
        keys.release(empty.slab_key, &mut garbage);
        assert_eq!((keys.totals(), keys.get(DB, b"a")), (totals, Some(last)));
        keys.check(false);
    }

    #[test]
    fn a_flushed_database_stays_until_its_last_holder_releases_it() {
        let (mut keys, mut garbage) = (Keys::new(4, 1), Garbage::default());
        put(&mut keys, string(b"a", b"v", 1));
        let (held, empty) = (keys.hold_all(), keys.add_empty(DB, Version::from_bits(2), false));
        let old = keys.bind(DB, empty);
        keys.release(old.slab_key, &mut garbage);
        assert!(keys.held(held[DB.index()]).counts.keys == 1 && garbage.is_empty());
        held.into_iter().for_each(|slab_key| keys.release(slab_key, &mut garbage));
        assert!(!garbage.is_empty());
        keys.check(false);
    }

    #[test]
    fn watch_sees_writes_and_deletions_but_no_quiet_edit_and_nothing_undone() {
        let (mut keys, [one, two, three]) = (Keys::new(4, 1), [1, 2, 3].map(Version::from_bits));
        let (key, absent) = (keys.key(b"a"), keys.key(b"b"));
        let has_changed = |keys: &Keys| {
            [(key, true), (absent, false)]
                .map(|(key, existed)| keys.has_changed(DB, key, Watch { since: one, existed }))
        };
        put(&mut keys, string(b"a", b"v", 2));
        assert_eq!(has_changed(&keys), [true, false]);
        keys.on_quiet_edit(DB, key, one, two);
        keys.deletions.note((DB.number(), absent), three, 4);
        assert_eq!(has_changed(&keys), [false, true]);
        keys.on_undone(two);
        assert_eq!(has_changed(&keys), [false, false]);
    }
}
