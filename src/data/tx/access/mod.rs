//! The keys as a command sees them.
//!
//! A [`Tx`] applies each change at once, and appends its encoding to the entry that is being made. It notes the
//! newest change that it has seen, because the reply may leave only when that is committed (L3).

use super::{
    excerpt::Excerpt,
    waiters::{Wait, Waiters},
};
use crate::{
    command::{CommandError, op::Held},
    messages::{Audience, Events, Topics},
    store::{
        Key,
        sequence::Steps,
        strong::{Change, Found, Kind, Prefetched, Savepoint, StrongDb, Tables},
    },
};
use base::{
    buffer::Shared,
    limits::RequestLimits,
    probe::{Flaw, flawed},
    record::{Db, Record, Version},
    rng::Rng,
    time::{Clock, Deadline},
};

mod collections;
mod databases;
mod publishing;
mod shards;

mod terms;

pub(super) use terms::ShardScope;
pub use terms::{Lookups, Mode, NEEDS_UPGRADE, Rights};

/// A value of this size is sent from the table. Copying a shorter one takes less than the system call of its own that
/// it would need in a pipeline.
const SHARED_SIZE_MIN: usize = 48 * 1024;
/// So many slots are passed in the time of one lookup.
pub(crate) const SLOTS_PER_KEY: usize = 32;
/// Going through this many keys, or bytes, takes some milliseconds. A few bytes of a request can ask for that much
/// work, and neither its reply nor its changes would show it.
pub(super) const TURN_KEYS: usize = 75_000;
const TURN_BYTES: usize = 32 * 1024 * 1024;
const WRONG_TYPE: CommandError<'static> =
    CommandError::Fixed("WRONGTYPE Operation against a key holding the wrong kind of value");

const NEW: (Events, &str) = (Events::NEW, "new");

/// A string, or nothing. The error is for a collection.
type Looked<'t> = Result<Option<Held<'t>>, CommandError<'static>>;

/// Where a key is in its table, until the next change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    found: Option<Found>,
    is_over: bool,
}

/// A state to which a request can go back.
#[derive(Clone, Copy, Debug)]
pub(super) struct Before {
    tables: Savepoint,
    /// Bytes of the entry.
    pub(super) changes: usize,
    expired: u64,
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
    pub limits: RequestLimits,
    pub clock: Option<Clock>,
    /// The deadline of the running request. A single command gets one when it first asks for it.
    pub(super) deadline: Option<Deadline>,
    /// The running request has passed its deadline. It is undone, and its reply is replaced by an error.
    pub(super) is_overdue: bool,
    /// Keys and bytes that it has gone through.
    pub(super) work: (usize, usize),

    /// The request can't be carried out in this mode. Its reply means nothing.
    pub(super) needs_leader: bool,

    /// Whether a blocking command may wait, what it waits for, and what it noted when it began to.
    pub may_wait: bool,
    pub wait: Option<Wait>,
    pub memo: Option<&'a [u8]>,
    /// No member runs a release that knows only strings.
    pub has_types: bool,
    /// No member runs a release without shards.
    pub knows_shards: bool,
    pub(crate) scope: ShardScope<'a>,
    /// Those who wait for keys, if there are any.
    pub waiters: Option<&'a mut Waiters>,
    /// The subscribers of the cluster, at the leader, and whether a reply tells of them.
    pub audience: Option<&'a Audience>,
    pub has_seen_audience: bool,
    /// What the transaction in progress has added to their counts.
    pub(super) subscribed: Option<Box<Topics<i64>>>,
    pub events: Events,
    /// While events are on: the deletions of keys that were over, since the last command.
    expiries: Vec<Version>,
    /// Whether a large value may stand for the whole reply, and that value.
    pub(super) may_share: bool,
    pub(super) shared: Option<Shared>,
    /// Elements of more bytes become an excerpt, if the command can do that.
    pub whole_size_max: usize,
    /// Those of the reply that is being written, each with the size that the reply had before it.
    pub(super) excerpts: Vec<(usize, Excerpt)>,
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
            mode: mode.under(tables.layout()),
            // What a request may do depends on the layout, so its reply waits until that is committed (S1).
            saw: tables.logged_layout().map_or(Version::NONE, |(version, _)| *version),
            scope: ShardScope::new(tables.sharded().is_some()),
            knows_shards: false,
            tables,
            changes,
            rng,
            wall_ms,
            db: StrongDb::FIRST,
            all_are_strong: false,
            rights: None,
            hint: None,
            lookups: Lookups::default(),
            expired: 0,
            limits: RequestLimits::DEFAULT,
            clock: None,
            deadline: None,
            is_overdue: false,
            work: (0, 0),

            needs_leader: false,

            may_wait: true,
            wait: None,
            memo: None,
            has_types: true,
            waiters: None,
            audience: None,
            has_seen_audience: false,
            subscribed: None,
            events: Events::NONE,
            expiries: Vec::new(),
            may_share: false,
            shared: None,
            whole_size_max: usize::MAX,
            excerpts: Vec::new(),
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

    /// The type of a key, where none is a string, and the rest of its record. The value of a collection is empty.
    #[inline(always)]
    pub fn meet(&mut self, key: Key<'_>) -> Option<(Option<Kind>, Held<'_>)> {
        let found = self.find(key)?;
        self.any(found)
    }

    /// The same where Redis counts a hit or a miss.
    #[inline(always)]
    pub(crate) fn read_any(&mut self, key: Key<'_>) -> Option<(Option<Kind>, Held<'_>)> {
        let found = self.look_up(key)?;
        self.any(found)
    }

    /// The string of a key.
    #[inline(always)]
    pub(crate) fn get(&mut self, key: Key<'_>) -> Looked<'_> {
        let found = self.find(key);
        self.string(found, true)
    }

    /// The same where Redis counts a hit or a miss.
    #[inline(always)]
    pub(crate) fn read(&mut self, key: Key<'_>) -> Looked<'_> {
        let found = self.look_up(key);
        self.string(found, true)
    }

    /// [`Tx::get`] for a command whose work does not grow with the value.
    #[inline(always)]
    pub(crate) fn get_part(&mut self, key: Key<'_>) -> Looked<'_> {
        let found = self.find(key);
        self.string(found, false)
    }

    /// The same for [`Tx::read`].
    #[inline(always)]
    pub(crate) fn read_part(&mut self, key: Key<'_>) -> Looked<'_> {
        let found = self.look_up(key);
        self.string(found, false)
    }

    /// [`Tx::get`] or [`Tx::read`] before [`Tx::put_at`].
    #[inline(always)]
    pub(crate) fn get_to_put(&mut self, key: Key<'_>, is_read: bool) -> (Looked<'_>, Place) {
        let place = self.place(key);
        let found = place.found.filter(|_| !place.is_over);
        if is_read {
            self.count_lookup(key, found);
        }
        (self.string(found, true), place)
    }

    /// Shows what [`Tx::read`] finds, for a value that is the whole reply. A large one is taken as that instead,
    /// without a copy.
    #[inline(always)]
    pub(crate) fn read_as_reply(
        &mut self,
        key: Key<'_>,
        show: impl FnOnce(Option<&[u8]>),
    ) -> Result<(), CommandError<'static>> {
        let usual = self.tables.record_of(self.db, key).filter(|record| {
            record.expires_at_ms.is_none_or(|end| end > self.wall_ms)
                && record.encoded_size() < SHARED_SIZE_MIN
        });
        let Some(Record { version, value: Some(value), is_collection: false, .. }) = usual else {
            return self.read_rare_reply(key, show);
        };
        self.saw = self.saw.max(self.tables.last_change(self.db, key, Some(version)));
        self.needs_leader |= self.mode == Mode::Keyless;
        (self.work, self.lookups.hits) =
            ((self.work.0 + 1, self.work.1 + value.len()), self.lookups.hits + 1);
        show(Some(value));
        Ok(())
    }

    fn read_rare_reply(
        &mut self,
        key: Key<'_>,
        show: impl FnOnce(Option<&[u8]>),
    ) -> Result<(), CommandError<'static>> {
        let found = self.look_up(key);
        let is_large =
            self.string(found, true)?.is_some_and(|held| held.value.len() >= SHARED_SIZE_MIN);
        self.shared = found
            .filter(|_| is_large && self.may_share)
            .and_then(|found| self.tables.share(self.db, found));
        if self.shared.is_none() {
            show(self.string(found, false)?.map(|held| held.value));
        }
        Ok(())
    }

    pub(super) const fn slots(&self) -> u32 {
        self.tables.slots()
    }

    /// All keys at once.
    pub(crate) fn tables(&mut self) -> &Tables {
        self.needs_leader |= self.mode == Mode::Keyless;
        self.saw = self.tables.version();
        self.tables
    }

    /// A command has gone through so many keys and bytes.
    pub(crate) const fn charge(&mut self, keys: usize, bytes: usize) {
        self.work = (self.work.0.saturating_add(keys), self.work.1.saturating_add(bytes));
    }

    /// The deadline of the running request, for work whose time does not follow from the size of the data, such as
    /// matching patterns. A command that stops at the deadline must call [`Tx::check_time`].
    pub(crate) fn deadline(&mut self) -> Deadline {
        *self.deadline.get_or_insert_with(|| Deadline::after(self.clock, self.limits.time_max))
    }

    /// Reads the clock. Returns false if the request has passed its deadline: it is then undone, and answered with an
    /// error in place of whatever the command writes.
    pub(crate) fn check_time(&mut self) -> bool {
        self.is_overdue |= self.deadline().has_passed();
        !self.is_overdue
    }

    /// Whether the requests so far have done enough work for one turn.
    #[inline]
    #[must_use]
    pub const fn has_done_enough(&self) -> bool {
        self.work.0 > TURN_KEYS || self.work.1 > TURN_BYTES
    }

    /// Whether the changes from byte `start` of the entry on are more than one request may make.
    #[inline]
    pub(super) const fn has_too_many_changes(&self, start: usize) -> bool {
        self.changes.len() - start > self.limits.changes_size_max
    }

    #[inline(always)]
    pub fn put(&mut self, key: Key<'_>, value: &[u8], expires_at_ms: Option<u64>) {
        let place = Place { found: self.tables.find(self.db, key), is_over: false };
        self.put_at((key, place), value, expires_at_ms);
    }

    /// The same without a lookup. Nothing may have changed since the key was found at that place.
    #[inline(always)]
    pub(crate) fn put_at(
        &mut self,
        (key, place): (Key<'_>, Place),
        value: &[u8],
        expires_at_ms: Option<u64>,
    ) {
        self.put_record((key, place.found), (value, false), expires_at_ms);
    }

    #[inline(always)]
    fn put_record(
        &mut self,
        (key, found): (Key<'_>, Option<Found>),
        (value, is_collection): (&[u8], bool),
        expires_at_ms: Option<u64>,
    ) {
        let Some(version) = self.next_version() else { return };
        self.work.1 += value.len();
        let record = Record {
            db: Db::STRONG,
            key: key.bytes,
            version,
            expires_at_ms,
            value: Some(value),
            is_collection,
        };
        Change::encode_put(self.db, self.tables.put_at(self.db, key, found, &record), self.changes);
        self.on_change(key);
        if found.is_none() {
            self.notify(NEW, key);
        }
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
        match self.tables.edited(self.db, key) {
            Some(held) => self.edit_at((key, held), at_ms, Steps::default()),
            None => self.change(Some(key), |db, version| Change::Expire {
                db,
                version,
                key: key.bytes,
                at_ms,
            }),
        }
    }

    /// Overwrites a part of a value that was just looked up, and has `size` bytes. The part must end within the limit
    /// for values.
    pub(crate) fn splice(&mut self, (key, size): (Key<'_>, usize), offset: usize, bytes: &[u8]) {
        self.work.1 += offset.saturating_sub(size) + bytes.len();
        self.notify_if_new(key);
        self.change(Some(key), |db, version| Change::Splice {
            db,
            version,
            key: key.bytes,
            offset: offset as u32,
            bytes,
        });
    }

    pub(crate) fn may_use(&self, db: StrongDb) -> bool {
        self.rights.is_none_or(|rights| rights.may_use(db))
    }

    pub(super) const fn is_on_copy(&self) -> bool {
        matches!(self.mode, Mode::Copy)
    }

    pub(super) const fn can_forward(&self) -> bool {
        matches!(self.mode, Mode::Follower)
    }

    pub(super) const fn leads(&self) -> bool {
        matches!(self.mode, Mode::Leader { .. })
    }

    #[inline]
    pub(super) const fn savepoint(&self) -> Before {
        Before {
            tables: self.tables.savepoint(),
            changes: self.changes.len(),
            expired: self.expired,
        }
    }

    /// Takes back the changes since then.
    #[cold]
    pub(super) fn undo_to(&mut self, before: Before) {
        self.tables.undo_to(before.tables);
        self.changes.truncate(before.changes);
        self.expired = before.expired;
    }

    /// The same, but keys that were found to be over stay deleted, for the reply may have shown their absence (L9).
    #[cold]
    pub(super) fn undo_all_but_expiries(&mut self, before: Before) {
        let has_expired = self.expired > before.expired;
        let undone = if has_expired { self.changes.split_off(before.changes) } else { Vec::new() };
        self.undo_to(before);
        // By number: where the keys of a database were before the swaps so far.
        let (own, mut origins) = (self.db, Vec::from_iter(StrongDb::all()));
        for change in Change::all(&undone).flatten() {
            match change {
                Change::Delete { db, key, .. } => {
                    self.db = origins[usize::from(db.number())];
                    self.find(self.key(key));
                }
                Change::Swap { db, other, .. } => {
                    origins.swap(db.number().into(), other.number().into())
                }
                _ => {}
            }
        }
        self.db = own;
    }

    /// Has the processor load the records of the first of these keys, and puts them into `hashed`.
    #[inline]
    pub(crate) fn prefetch<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]>,
        hashed: &mut Prefetched<'k>,
    ) {
        hashed.clear();
        self.tables.prefetch_in(self.db, keys, hashed);
    }

    /// Whether a key has changed that somebody waits for.
    #[inline(always)]
    pub(super) fn has_ready(&self) -> bool {
        self.waiters.as_ref().is_some_and(|waiters| waiters.has_ready())
    }

    /// Has the needs of those who wait for a key checked after this request.
    #[inline(always)]
    pub(crate) fn on_change(&mut self, key: Key<'_>) {
        if let Some(waiters) = &mut self.waiters {
            waiters.on_change(self.db, key);
        }
    }

    #[inline(always)]
    fn any(&self, found: Found) -> Option<(Option<Kind>, Held<'_>)> {
        let record = self.tables.record(self.db, found);
        let value = if record.is_collection { Some(&[][..]) } else { record.value };
        Some((Kind::of(&record), Held::of(&Record { value, ..record }, 0)?))
    }

    /// With `is_whole` the command goes through all of it.
    #[inline(always)]
    fn string(&mut self, found: Option<Found>, is_whole: bool) -> Looked<'_> {
        let Some(record) = found.map(|found| self.tables.record(self.db, found)) else {
            return Ok(None);
        };
        self.work.1 += record.value.filter(|_| is_whole).map_or(0, <[u8]>::len);
        if record.is_collection { Err(WRONG_TYPE) } else { Ok(Held::of(&record, 0)) }
    }

    #[inline(always)]
    fn look_up(&mut self, key: Key<'_>) -> Option<Found> {
        let found = self.find(key);
        self.count_lookup(key, found);
        found
    }

    #[inline(always)]
    fn count_lookup(&mut self, key: Key<'_>, found: Option<Found>) {
        if found.is_some() {
            self.lookups.hits += 1;
        } else {
            self.lookups.misses += 1;
            self.notify((Events::MISS, "keymiss"), key);
        }
    }

    #[inline(always)]
    fn find(&mut self, key: Key<'_>) -> Option<Found> {
        let place = self.place(key);
        place.found.filter(|_| !place.is_over)
    }

    #[inline(always)]
    fn place(&mut self, key: Key<'_>) -> Place {
        let found = self.tables.find(self.db, key);
        let record = found.map(|found| self.tables.record(self.db, found));
        let version = record.map(|record| record.version);
        self.saw = self.saw.max(self.tables.last_change(self.db, key, version));
        self.work.0 += 1;
        self.needs_leader |= self.mode == Mode::Keyless;
        if record.and_then(|record| record.expires_at_ms).is_some_and(|end| end <= self.wall_ms) {
            return self.expire(key);
        }
        Place { found, is_over: false }
    }

    /// A key expires by a deletion that the leader logs, so that no member shows it afterwards (L9).
    #[cold]
    fn expire(&mut self, key: Key<'_>) -> Place {
        if self.mode != Mode::Copy && !flawed(Flaw::ExpiresUnlogged) {
            self.expired += u64::from(self.leads());
            self.remove(key);
            self.expiries.extend(self.events.is_on().then_some(self.saw));
            self.notify((Events::EXPIRED, "expired"), key);
        }
        Place { found: self.tables.find(self.db, key), is_over: true }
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
            key.into_iter().for_each(|key| self.on_change(key));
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
