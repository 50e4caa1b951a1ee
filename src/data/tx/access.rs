//! The keys as a command sees them.
//!
//! A [`Tx`] applies each change at once, and appends its encoding to the entry that is being made. It notes the
//! newest change that it has seen, because the reply may leave only when that is committed (L3).

use smallvec::SmallVec;

use crate::{
    command::op::Held,
    store::{
        Key, PREFETCH_MAX,
        strong::{Change, Found, Savepoint, StrongDb, Tables},
    },
};
use base::{
    buffer::Shared,
    probe::{Flaw, flawed},
    record::{Db, Record, Version},
    rng::Rng,
};

/// Bytes of the changes of one request. The largest request that can be sent fits.
pub const CHANGES_SIZE_MAX: usize = 34 * 1024 * 1024;
/// A value of this size is sent from the table. Copying a shorter one takes less than the system call of its own that
/// it would need in a pipeline.
const SHARED_SIZE_MIN: usize = 48 * 1024;

/// Where a request runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// On this node's copy, whatever the leader has: a value that is over is absent.
    Copy,
    /// At a follower that has its read index. Only the leader can find that a value is over (L9).
    Follower,
    /// Anywhere, as long as it touches no key.
    Keyless,
    /// Its versions are above this one.
    Leader { floor: Version },
}

/// What the user of a request may do, as far as that depends on more than the request's words.
pub trait Rights {
    fn sees(&self, key: &[u8]) -> bool;
    fn may_use(&self, db: StrongDb) -> bool;
}

/// How many keys were found by reads, and how many were not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Lookups {
    pub hits: u32,
    pub misses: u32,
}

pub struct Tx<'a> {
    tables: &'a mut Tables,
    /// The entry that is being made.
    pub changes: &'a mut Vec<u8>,
    pub(crate) rng: &'a mut Rng,
    mode: Mode,
    pub(crate) wall_ms: u64,
    pub(crate) db: StrongDb,
    /// The numbers 1 and 2 name strong databases too.
    pub(crate) all_are_strong: bool,
    pub(crate) rights: Option<&'a dyn Rights>,
    /// The likely key of the request, hashed already.
    pub(super) hint: Option<Key<'a>>,
    saw: Version,
    pub lookups: Lookups,
    /// Keys that it has deleted because they were over.
    pub expired: u64,
    /// Keys and bytes that it has gone through.
    pub(super) work: (usize, usize),
    /// The request can't be carried out in this mode. Its reply means nothing.
    pub(super) needs_leader: bool,
    /// Whether a large value may stand for the whole reply, and that value.
    pub(super) may_share: bool,
    pub(super) shared: Option<Shared>,
}

impl<'a> Tx<'a> {
    pub fn new(
        tables: &'a mut Tables,
        changes: &'a mut Vec<u8>,
        rng: &'a mut Rng,
        mode: Mode,
        wall_ms: u64,
    ) -> Self {
        Self {
            tables,
            changes,
            rng,
            mode,
            wall_ms,
            db: StrongDb::FIRST,
            all_are_strong: false,
            rights: None,
            hint: None,
            saw: Version::NONE,
            lookups: Lookups::default(),
            expired: 0,
            work: (0, 0),
            needs_leader: false,
            may_share: false,
            shared: None,
        }
    }

    /// The newest change that it has made or seen.
    #[must_use]
    pub fn saw(&self) -> Version {
        self.saw.min(self.tables.version())
    }

    pub const fn select(&mut self, db: StrongDb) {
        self.db = db;
    }

    #[inline(always)]
    #[must_use]
    pub fn key<'k>(&self, bytes: &'k [u8]) -> Key<'k> {
        self.hint.and_then(|hint| hint.of(bytes)).unwrap_or_else(|| self.tables.key(bytes))
    }

    /// The value of a key.
    #[inline(always)]
    pub fn get(&mut self, key: Key<'_>) -> Option<Held<'_>> {
        let found = self.find(key)?;
        Held::of(&self.tables.record(self.db, found), 0)
    }

    /// The same where Redis counts a hit or a miss.
    #[inline(always)]
    pub fn read(&mut self, key: Key<'_>) -> Option<Held<'_>> {
        let found = self.look_up(key)?;
        Held::of(&self.tables.record(self.db, found), 0)
    }

    /// The same for a value that is the whole reply. `Err` says that it is large and was taken as that, without a copy.
    #[inline(always)]
    pub(crate) fn read_as_reply(&mut self, key: Key<'_>) -> Result<Option<&[u8]>, ()> {
        let Some(found) = self.look_up(key) else { return Ok(None) };
        let value = self.tables.record(self.db, found).value;
        if self.may_share && value.is_some_and(|value| value.len() >= SHARED_SIZE_MIN) {
            self.shared = self.tables.share(self.db, found);
        }
        if self.shared.is_some() { Err(()) } else { Ok(value) }
    }

    /// All keys at once.
    pub(crate) fn tables(&mut self) -> &Tables {
        self.needs_leader |= self.mode == Mode::Keyless;
        self.saw = self.tables.version();
        self.tables
    }

    /// A command has gone through so many keys.
    pub(crate) const fn charge(&mut self, keys: usize) {
        self.work.0 += keys;
    }

    #[inline(always)]
    pub fn put(&mut self, key: Key<'_>, value: &[u8], expires_at_ms: Option<u64>) {
        let Some(version) = self.next_version() else { return };
        self.work.1 += value.len();
        let record =
            Record { db: Db::STRONG, key: key.bytes, version, expires_at_ms, value: Some(value) };
        Change::encode_put(self.db, self.tables.put(self.db, key, &record), self.changes);
    }

    /// Returns whether the key existed.
    pub fn delete(&mut self, key: Key<'_>) -> bool {
        let existed = self.find(key).is_some();
        if existed {
            self.remove(key);
        }
        existed
    }

    /// The key must exist.
    pub(crate) fn set_expiry(&mut self, key: Key<'_>, at_ms: Option<u64>) {
        self.change(Some(key), |db, version| Change::Expire { db, version, key: key.bytes, at_ms });
    }

    /// Overwrites a part of a value that was just looked up. The part must end within the limit for values.
    pub(crate) fn splice(&mut self, key: Key<'_>, offset: usize, bytes: &[u8]) {
        self.work.1 += bytes.len();
        self.change(Some(key), |db, version| Change::Splice {
            db,
            version,
            key: key.bytes,
            offset: offset as u32,
            bytes,
        });
    }

    pub(crate) fn flush(&mut self, db: StrongDb) {
        if self.tables().counts(db).keys > 0 {
            self.change(None, |_, version| Change::Flush { db, version });
        }
    }

    pub(crate) fn swap(&mut self, db: StrongDb, other: StrongDb) {
        self.change(None, |_, version| Change::Swap { db, version, other });
    }

    pub(crate) fn may_use(&self, db: StrongDb) -> bool {
        self.rights.is_none_or(|rights| rights.may_use(db))
    }

    pub(super) const fn leads(&self) -> bool {
        matches!(self.mode, Mode::Leader { .. })
    }

    #[inline]
    pub(super) const fn savepoint(&self) -> (Savepoint, usize) {
        (self.tables.savepoint(), self.changes.len())
    }

    /// Takes back the changes since then.
    #[cold]
    pub(super) fn undo_to(&mut self, (savepoint, size): (Savepoint, usize)) {
        self.tables.undo_to(savepoint);
        self.changes.truncate(size);
    }

    pub(crate) fn prefetch<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> SmallVec<[Key<'k>; PREFETCH_MAX]> {
        self.tables.prefetch(keys.map(|key| (self.db, key)))
    }

    #[inline(always)]
    fn look_up(&mut self, key: Key<'_>) -> Option<Found> {
        let found = self.find(key);
        *if found.is_some() { &mut self.lookups.hits } else { &mut self.lookups.misses } += 1;
        found
    }

    #[inline(always)]
    fn find(&mut self, key: Key<'_>) -> Option<Found> {
        let found = self.tables.find(self.db, key);
        let record = found.map(|found| self.tables.record(self.db, found));
        self.saw = self.saw.max(self.tables.last_change(
            self.db,
            key,
            record.map(|record| record.version),
        ));
        self.work = (
            self.work.0 + 1,
            self.work.1 + record.and_then(|record| record.value).map_or(0, <[u8]>::len),
        );
        self.needs_leader |= self.mode == Mode::Keyless;
        if record?.expires_at_ms.is_some_and(|end| end <= self.wall_ms) {
            self.expire(key);
            return None;
        }
        found
    }

    /// A key expires by a deletion that the leader logs, so that no member shows it afterwards (L9).
    #[cold]
    fn expire(&mut self, key: Key<'_>) {
        if self.mode != Mode::Copy && !flawed(Flaw::ExpiresUnlogged) {
            self.expired += u64::from(self.leads());
            self.remove(key);
        }
    }

    fn remove(&mut self, key: Key<'_>) {
        self.change(Some(key), |db, version| Change::Delete { db, version, key: key.bytes });
    }

    fn change<'c>(
        &mut self,
        key: Option<Key<'_>>,
        make: impl FnOnce(StrongDb, Version) -> Change<'c>,
    ) {
        if let Some(version) = self.next_version() {
            let change = make(self.db, version);
            self.tables.apply_at(change, key);
            change.encode(self.changes);
        }
    }

    #[inline(always)]
    fn next_version(&mut self) -> Option<Version> {
        let Mode::Leader { floor } = self.mode else {
            self.needs_leader = true;
            return None;
        };
        self.work.0 += 1;
        self.saw = Version::from_bits(self.tables.version().max(floor).to_bits() + 1);
        Some(self.saw)
    }
}
