//! `Tables`, which holds all strong databases, and lookups in them.

use std::hash::{Hash, Hasher};

use arrayvec::ArrayVec;
use slab::Slab;

use super::undo::VersionedShardState;
use super::{
    change::{Change, StrongDb},
    collection::{Collection, tree_of},
    database::{Counts, Database, Found},
    deletions::Deletions,
    estimates::Estimates,
    features::Features,
    following::Following,
    indexes::{IndexLimits, Indexes},
    large::PendingLargeChanges,
    libraries::Libraries,
    quiet::QuietEdits,
    snapshot::Snapshot,
    undo::{Binding, Undo},
    unfold::Unfolding,
    users::LoggedUsers,
    whole::{SharedKey, SharedValue, WholeKey},
};
use crate::{
    cursor::PageCursor,
    garbage::Garbage,
    key::{Key, PREFETCH_MAX},
    sequence::Tree,
    table::{RECORD_COST, Table},
};
use base::{
    buffer::Shared,
    probe::{Mutant, planted},
    record::{
        Encoded, Record, Version,
        fields::{Body, Fields},
    },
    shards::{Catalog, ShardId, ShardState},
};
use search::Cursors;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_128;

mod apply;
mod collections;

pub use collections::EditTarget;

#[derive(Clone, Debug)]
pub struct Tables {
    databases: Slab<Database>,
    bindings: [Binding; StrongDb::STORED_COUNT],
    /// The version of the last change.
    version: Version,
    /// Number of keys and bytes, summed over all databases including the staging databases.
    keys_and_bytes: (u64, u64),
    deletions: Deletions,
    quiet_edits: QuietEdits,
    estimates: Estimates,
    undo: Undo,
    /// Whether changes record undo so that they can be rolled back, which a leader needs.
    keeps_undo: bool,
    snapshots: Slab<Snapshot>,
    garbage: Garbage,
    /// A scratch tree in which small collections are edited.
    scratch: Tree,
    /// Number of changes that were skipped because they did not match their collection.
    skipped: u64,
    /// The kinds of data that these tables have held since they were created.
    pub features: Features,
    /// The shard state. `None` until a shard is added to the cluster.
    shard_state: Option<VersionedShardState>,
    libraries: Libraries,
    indexes: Indexes,
    /// The cursors of FT.AGGREGATE, which are local to this node.
    pub cursors: Cursors,
    following: Following,
    users: LoggedUsers,
    slots: u32,
    /// The seed of the tables' hash. Each node chooses its own, so that no client can force keys into one bucket.
    seed: u64,
}

/// Hashed keys whose records are being prefetched.
pub type Prefetched<'k> = ArrayVec<Key<'k>, PREFETCH_MAX>;

/// A state to which the tables can be rolled back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Savepoint {
    undo: u64,
    pub version: Version,
}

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

impl Tables {
    #[must_use]
    pub fn new(slots: u32, seed: u64) -> Self {
        let mut databases = Slab::with_capacity(StrongDb::STORED_COUNT);
        let bindings = std::array::from_fn(|_| Binding {
            slab_key: databases.insert(Database::new()),
            ..Binding::default()
        });
        let (deletions, undo, snapshots, garbage) = Default::default();
        let (version, keys_and_bytes) = (Version::NONE, (0, 0));
        Self {
            databases,
            bindings,
            version,
            keys_and_bytes,
            deletions,
            quiet_edits: QuietEdits::default(),
            estimates: Estimates::default(),
            undo,
            keeps_undo: false,
            snapshots,
            garbage,
            scratch: Tree::default(),
            skipped: 0,
            features: Features::default(),
            shard_state: None,
            libraries: Libraries::default(),
            indexes: Indexes::default(),
            cursors: Cursors::default(),
            following: Following::default(),
            users: LoggedUsers::default(),
            slots,
            seed,
        }
    }

    #[must_use]
    pub const fn slots(&self) -> u32 {
        self.slots
    }

    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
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
        self.database(db).encoded(found).record()
    }

    /// Like [`Tables::find`], but also returns the record.
    #[inline(always)]
    pub fn find_record(&self, db: StrongDb, key: Key<'_>) -> Option<(Found, Record<'_>)> {
        let (found, current) = self.database(db).find_encoded(key)?;
        Some((found, current.record()))
    }

    /// Returns the collection at `found`, or `None` for a string.
    #[inline(always)]
    #[must_use]
    pub fn collection(&self, db: StrongDb, found: Found) -> Option<Collection<'_>> {
        let database = self.database(db);
        database.collection(&database.encoded(found).record())
    }

    /// Returns a key with all that it holds. `record` is the key's record in these tables.
    #[must_use]
    pub fn whole<'a>(&'a self, db: StrongDb, record: Record<'a>) -> WholeKey<'a> {
        WholeKey { db, record, collection: self.database(db).collection(&record) }
    }

    /// Returns a key with all that it holds, as it is now.
    #[must_use]
    pub fn shared_key(&self, db: StrongDb, key: &[u8]) -> Option<SharedKey> {
        let database = self.database(db);
        let (found, current) = database.find_encoded(self.key(key))?;
        let record = current.record();
        Some(SharedKey(match (tree_of(&record), database.large(found)) {
            (Some(at), _) => {
                SharedValue::Tree(Unfolding::new(db, &record, database.trees[at].clone()))
            }
            (None, Some(large)) => SharedValue::String(db, large.clone()),
            (None, None) => SharedValue::Copy(db, current.bytes().into()),
        }))
    }

    /// Returns the value of a record, unless the record refers to a tree.
    pub fn portable_value<'r>(record: &Record<'r>) -> Option<&'r [u8]> {
        record.value.filter(|_| tree_of(record).is_none())
    }

    /// Passes changes of bounded size to `show` that rebuild one key. `record` is the key's record in these tables.
    pub fn unfold(&self, db: StrongDb, record: Record<'_>, mut show: impl FnMut(Change<'_>)) {
        let Some(number) = tree_of(&record) else { return show(Change::Put { db, record }) };
        let mut unfolding = Unfolding::new(db, &record, self.database(db).trees[number].clone());
        while !unfolding.is_done() {
            unfolding.step(usize::MAX, &mut PendingLargeChanges::nothing(), &mut show);
        }
    }

    /// Returns the count of the HyperLogLog that a key has at this version, if it is cached.
    pub fn cached_count(&self, key: Key<'_>, version: Version) -> Option<i64> {
        self.estimates.get(key, version)
    }

    pub fn cache_count(&mut self, key: Key<'_>, version: Version, count: i64) {
        self.estimates.insert(key, version, count);
    }

    #[must_use]
    pub const fn libraries(&self) -> &Libraries {
        &self.libraries
    }

    #[inline]
    #[must_use]
    pub const fn indexes(&self) -> &Indexes {
        &self.indexes
    }

    /// Lets `update` change the contents of the search indexes, which match their definitions by then. The
    /// tables that it gets have no indexes.
    pub fn update_indexes<T>(&mut self, update: impl FnOnce(&Self, &mut Indexes) -> T) -> T {
        let mut indexes = std::mem::take(&mut self.indexes);
        indexes.follow(&self.libraries, self.seed);
        let outcome = update(self, &mut indexes);
        indexes.on_updated(self.counts(StrongDb::FIRST).keys as usize, self.memory());
        self.indexes = indexes;
        outcome
    }

    /// See [`Searches::cancel`](super::Searches::cancel).
    pub fn cancel_searches(&mut self) {
        self.indexes.cancel_searches();
    }

    /// Sets how far the search indexes may let [`Tables::memory`] grow.
    #[inline]
    pub fn limit_indexes(&mut self, limits: IndexLimits) {
        self.indexes.set_limits(limits, self.memory() - self.indexes.memory());
    }

    #[inline]
    #[must_use]
    pub const fn following(&self) -> &Following {
        &self.following
    }

    #[inline]
    #[must_use]
    pub const fn users(&self) -> &LoggedUsers {
        &self.users
    }

    /// Returns the users that this shard goes by, if they have changed after `stamp`.
    #[inline]
    pub fn users_after(&self, stamp: u64) -> Option<&Catalog> {
        match self.shard_state().filter(|own| own.me != ShardId::FIRST) {
            Some(own) => Some(&*own.assignment.catalog).filter(|it| it.users_stamp() > stamp),
            None => Some(&*self.users.catalog).filter(|it| it.number > stamp),
        }
    }

    /// Returns the shard state: what this shard knows about shards.
    #[inline]
    #[must_use]
    pub fn shard_state(&self) -> Option<&ShardState> {
        self.shard_state.as_ref().map(|(_, shard_state)| &**shard_state)
    }

    /// Returns the shard state with the version of the change that set it.
    #[inline]
    #[must_use]
    pub const fn logged_shard_state(&self) -> Option<&(Version, Arc<ShardState>)> {
        self.shard_state.as_ref()
    }

    /// Returns the shard state, if this shard is one of several.
    #[inline]
    #[must_use]
    pub fn sharded(&self) -> Option<&ShardState> {
        self.shard_state().filter(|shard_state| shard_state.is_sharded())
    }

    /// Returns the version of the last flush or swap of any database.
    #[must_use]
    pub fn rearranged(&self) -> Version {
        self.bindings.iter().map(|binding| binding.replaced).max().unwrap_or_default()
    }

    /// How many changes of collections had no effect, because an earlier change of their key is missing.
    #[must_use]
    pub const fn skipped(&self) -> u64 {
        self.skipped
    }

    /// The record of a key, expired or not.
    #[must_use]
    pub fn get(&self, db: StrongDb, key: &[u8]) -> Option<Record<'_>> {
        self.record_of(db, self.key(key))
    }

    #[inline(always)]
    pub fn record_of(&self, db: StrongDb, key: Key<'_>) -> Option<Record<'_>> {
        self.database(db).find_encoded(key).map(|(_, current)| current.record())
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

    /// Returns the version of the last change that can have affected a key. `current` is the version of the key's
    /// record, or `None` if the key is absent.
    #[inline]
    #[must_use]
    pub fn last_change(&self, db: StrongDb, key: Key<'_>, current: Option<Version>) -> Version {
        let deleted = || {
            if planted(Mutant::AbsenceUncommitted) {
                Version::NONE
            } else {
                self.deletions.bound(key)
            }
        };
        current.unwrap_or_else(deleted).max(self.bindings[db.index()].replaced).min(self.version)
    }

    /// Whether a key has changed, or may have, since it was watched.
    #[must_use]
    pub fn has_changed(&self, db: StrongDb, key: Key<'_>, Watch { since, existed }: Watch) -> bool {
        let Binding { replaced, lost, .. } = self.bindings[db.index()];
        match self.find(db, key) {
            Some(found) => {
                let current = self.record(db, found).version;
                let version = self.quiet_edits.watched_version((db.number(), key), current);
                !existed || version.max(replaced) > since
            }
            None => existed || lost > since || self.deletions.is_since((db.number(), key), since),
        }
    }

    /// Records that the last change was an edit of this key that WATCH must not see. `from` is the version that the key
    /// had before.
    pub fn record_quiet_edit(&mut self, (db, key): (StrongDb, Key<'_>), from: Version) {
        self.quiet_edits.note((db.number(), key), (from, self.version));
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

    /// Returns the number of keys and bytes in all databases together, including the staging databases.
    #[must_use]
    pub const fn keys_and_bytes(&self) -> (u64, u64) {
        self.keys_and_bytes
    }

    /// Returns the bytes that the keys, the libraries and the search indexes count against the memory limit.
    #[inline(always)]
    #[must_use]
    pub const fn memory(&self) -> u64 {
        let (keys, bytes) = self.keys_and_bytes;
        bytes + keys * RECORD_COST as u64 + self.libraries.size() as u64 + self.indexes.memory()
    }

    /// Whether any key or field has an expiry time.
    #[must_use]
    pub fn has_expiring(&self) -> bool {
        let visible = &self.bindings[..StrongDb::COUNT];
        visible.iter().any(|binding| self.databases[binding.slab_key].counts.has_expiring())
    }

    /// Returns the number of bytes that undo, snapshots and paused searches hold.
    #[must_use]
    pub fn overhead(&self) -> usize {
        self.undo.size() + self.saved_size() + self.indexes.searches.memory()
    }

    /// Returns the number of bytes that snapshots hold.
    #[must_use]
    pub fn saved_size(&self) -> usize {
        self.snapshots.iter().map(|(_, snapshot)| snapshot.memory()).sum()
    }

    #[must_use]
    pub fn has_snapshots(&self) -> bool {
        !self.snapshots.is_empty()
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

    /// Maps 64 random bits to a record, which may have expired, and its slot. Each record is equally likely.
    pub fn draw(&self, db: StrongDb, bits: u64) -> Option<(u32, Record<'_>)> {
        self.database(db).draw(bits).map(|(slot, current)| (slot, current.record()))
    }

    /// Calls `visit` for each record of a slot from `cursor` on, while it returns true. Returns where to continue, or
    /// `None` at the end.
    pub fn page(
        &self,
        db: StrongDb,
        slot: u32,
        cursor: PageCursor,
        mut visit: impl FnMut(Record<'_>) -> bool,
    ) -> Option<PageCursor> {
        self.database(db).page(slot, cursor, |current| visit(current.record()))
    }

    /// All records, including the staged ones, in no particular order.
    pub fn records(&self) -> impl Iterator<Item = (StrongDb, Record<'_>)> {
        StrongDb::all_stored().flat_map(|db| self.records_of(db).map(move |record| (db, record)))
    }

    pub fn records_of(&self, db: StrongDb) -> impl Iterator<Item = Record<'_>> {
        self.database(db).records().map(Encoded::record)
    }

    /// Returns a digest that is equal for equal contents. Reads all the data.
    #[must_use]
    pub fn digest(&self) -> u128 {
        let of = |db: StrongDb| {
            self.database(db).records().map(move |current| {
                self.database(db).digest(current, db.number().into(), usize::MAX)
            })
        };
        let shard_state = self.shard_state().map(|shard_state| xxh3_128(&shard_state.encode()));
        let mut following = Vec::new();
        for (stream, value) in self.following.entries() {
            Change::Following { version: Version::NONE, stream, value }.encode(&mut following);
        }
        StrongDb::all_stored()
            .flat_map(of)
            .chain([self.users.digest()])
            .chain(shard_state)
            .chain((!following.is_empty()).then(|| xxh3_128(&following)))
            .chain(self.libraries.iter().map(|library| xxh3_128(&library.encode())))
            .chain([self.libraries.stamp.to_bits()])
            .fold(self.version.to_bits(), u128::wrapping_add)
    }

    /// Returns the digest of one slot, or `None` if that would cost more than `size_max` bytes of hashing. Also returns
    /// the cost so far, in bytes.
    #[must_use]
    pub fn digest_of(&self, db: StrongDb, slot: u32, size_max: usize) -> (Option<u128>, usize) {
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
            let cost = MISS_COST + database.digest_cost(current, ELEMENTS_MAX);
            if size + cost > size_max {
                sum = None;
                return false;
            }
            sum = sum.map(|sum| sum.wrapping_add(database.digest(current, 0, ELEMENTS_MAX)));
            size += cost;
            true
        });
        (sum, size)
    }

    /// # Panics
    /// If counts are wrong, or memory leaks.
    pub fn check(&self) {
        self.databases.iter().for_each(|(_, database)| database.check());
        assert_eq!(self.keys_and_bytes, self.count_all());
        let is_idle = self.snapshots.is_empty() && self.undo.size() == 0;
        assert!(
            !is_idle || self.databases.len() == StrongDb::STORED_COUNT,
            "a flushed database is kept"
        );
    }

    #[inline(always)]
    fn database(&self, db: StrongDb) -> &Database {
        &self.databases[self.bindings[db.index()].slab_key]
    }

    fn count_all(&self) -> (u64, u64) {
        StrongDb::all_stored()
            .map(|db| self.counts(db))
            .fold((0, 0), |(keys, bytes), one| (keys + one.keys, bytes + one.bytes))
    }
}

/// Hashes the contents, regardless of their positions in the tables.
impl Hash for Tables {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.digest(), self.undo.size(), self.snapshots.len()).hash(state);
    }
}
