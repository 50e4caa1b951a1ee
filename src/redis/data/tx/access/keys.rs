//! Single keys as a command sees them: lookups, strings, expiry and deletion.

use super::{Expired, Mode, NEW, RecordAccess, Tx};
use crate::{
    command::{
        CommandError,
        op::{Action, Expiry, Held},
    },
    messages::Events,
    store::{
        Key,
        sequence::Steps,
        strong::{Change, Found, KeyHeader, Kind, record},
    },
    tx::removal::Removal,
};
use base::record::Record;

/// A value of at least this size is sent straight from the table. Copying a shorter one is cheaper than the separate
/// system call that it would need in a pipeline.
const SHARED_SIZE_MIN: usize = 48 * 1024;
pub(super) const WRONG_TYPE: CommandError<'static> =
    CommandError::Fixed("WRONGTYPE Operation against a key holding the wrong kind of value");

/// The result of looking up a string: `None` if the key is absent, and an error if it holds a collection.
type Looked<'t> = Checked<Option<Held<'t>>>;
pub(super) type Checked<T> = Result<T, CommandError<'static>>;

/// Where a key is in its table, and whether it has expired (`is_over`). Valid only until the next change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(super) found: Option<Found>,
    pub(super) is_over: bool,
}

/// Methods that read keys.
impl Tx<'_> {
    #[inline(always)]
    #[must_use]
    pub fn key<'k>(&self, bytes: &'k [u8]) -> Key<'k> {
        match self.request.hint.and_then(|hint| hint.of(bytes)) {
            Some(key) => key,
            // The replica of a weaker database hashes the key itself, and the tables are empty then.
            None if self.records.is_some() => Key::unhashed(bytes),
            None => self.tables.keys.key(bytes),
        }
    }

    /// Looks up a key of any type.
    #[inline(always)]
    pub fn meet(&mut self, key: Key<'_>) -> Option<KeyHeader<'_>> {
        self.find(key).map(|found| self.tables.keys.header(self.db, found))
    }

    /// Like `meet`, but counts a keyspace hit or miss. For the commands for which Redis does.
    #[inline(always)]
    pub(crate) fn read_any(&mut self, key: Key<'_>) -> Option<KeyHeader<'_>> {
        self.look_up(key).map(|found| self.tables.keys.header(self.db, found))
    }

    /// Like `meet`, or `read_any` if `is_read` is true, but returns the type and the value, which for a collection is
    /// empty.
    #[inline(always)]
    pub(crate) fn get_any(
        &mut self,
        key: Key<'_>,
        is_read: bool,
    ) -> Option<(Option<Kind>, Held<'_>)> {
        let found = if is_read { self.look_up(key) } else { self.find(key) }?;
        let (kind, record) = self.tables.keys.string(self.db, found);
        Some((kind, Held::of(&record, 0)?))
    }

    /// Whether a key exists. Counts a keyspace hit or miss.
    #[inline(always)]
    pub(crate) fn exists(&mut self, key: Key<'_>) -> bool {
        if self.is_leaderless() {
            return self.records().test(key.bytes, Action::Exists);
        }
        self.look_up(key).is_some()
    }

    /// Looks up the string of a key.
    #[inline(always)]
    pub(crate) fn get(&mut self, key: Key<'_>) -> Looked<'_> {
        let found = self.find(key);
        self.string(found, true)
    }

    /// Like `get`, but counts a keyspace hit or miss. For the commands for which Redis does.
    #[inline(always)]
    pub(crate) fn read(&mut self, key: Key<'_>) -> Looked<'_> {
        if self.is_leaderless() {
            return Ok(self.records().read(key.bytes));
        }
        let found = self.look_up(key);
        self.string(found, true)
    }

    /// Like [`Tx::get`], for a command whose work does not grow with the size of the value.
    #[inline(always)]
    pub(crate) fn get_part(&mut self, key: Key<'_>) -> Looked<'_> {
        let found = self.find(key);
        self.string(found, false)
    }

    /// Like [`Tx::read`], for a command whose work does not grow with the size of the value.
    #[inline(always)]
    pub(crate) fn read_part(&mut self, key: Key<'_>) -> Looked<'_> {
        let found = self.look_up(key);
        self.string(found, false)
    }

    /// Like [`Tx::get`], or [`Tx::read`] if `is_read` is true, but also returns the key's place for [`Tx::put_at`].
    #[inline(always)]
    pub(crate) fn get_to_put(&mut self, key: Key<'_>, is_read: bool) -> (Looked<'_>, Place) {
        let place = self.place(key);
        let found = place.found.filter(|_| !place.is_over);
        if is_read {
            self.count_lookup(key, found);
        }
        (self.string(found, true), place)
    }

    /// Looks up a string like [`Tx::read`] and passes it to `show`, for a command whose whole reply is that value. A
    /// large value may instead become the reply without a copy, and then `show` is not called.
    #[inline(always)]
    pub(crate) fn read_as_reply(
        &mut self,
        key: Key<'_>,
        show: impl FnOnce(Option<&[u8]>),
    ) -> Checked<()> {
        let usual = self.tables.keys.record_of(self.db, key).filter(|record| {
            !self.is_restricted
                && record.expires_at_ms.is_none_or(|end| end > self.due_ms)
                && record.encoded_size() < SHARED_SIZE_MIN
        });
        let Some(Record { version, value: Some(value), is_collection: false, .. }) = usual else {
            return self.read_rare_reply(key, show);
        };
        self.outcome.see(self.tables.last_change(self.db, key, Some(version)));
        self.outcome.work.keys += 1;
        self.outcome.work.bytes += value.len();
        self.outcome.lookups.hits += 1;
        show(Some(value));
        Ok(())
    }

    fn read_rare_reply(&mut self, key: Key<'_>, show: impl FnOnce(Option<&[u8]>)) -> Checked<()> {
        if self.is_leaderless() {
            show(self.records().read(key.bytes).map(|held| held.value));
            return Ok(());
        }
        let found = self.look_up(key);
        self.reply_at(found, show)
    }

    /// Like [`Tx::read_as_reply`], for a key that this command has already looked up.
    pub(crate) fn peek_as_reply(
        &mut self,
        key: Key<'_>,
        show: impl FnOnce(Option<&[u8]>),
    ) -> Checked<()> {
        self.reply_at(self.tables.keys.find(self.db, key), show)
    }

    fn reply_at(&mut self, found: Option<Found>, show: impl FnOnce(Option<&[u8]>)) -> Checked<()> {
        let is_large =
            self.string(found, true)?.is_some_and(|held| held.value.len() >= SHARED_SIZE_MIN);
        let is_shared = is_large && self.caller.may_share && self.request.nesting.is_none();
        self.request.shared =
            found.filter(|_| is_shared).and_then(|it| self.tables.keys.share(self.db, it));
        if self.request.shared.is_none() {
            show(self.string(found, false)?.map(|held| held.value));
        }
        Ok(())
    }

    /// Looks up a string like [`Tx::read`], and returns the number of elements that `estimate` finds in it. The result
    /// is cached until the key changes.
    pub(crate) fn read_count(
        &mut self,
        key: Key<'_>,
        estimate: fn(&[u8]) -> Checked<i64>,
    ) -> Checked<i64> {
        let Some(found) = self.look_up(key) else { return Ok(0) };
        let Record { version, value: Some(value), is_collection: false, .. } =
            self.tables.keys.record(self.db, found)
        else {
            return Err(WRONG_TYPE);
        };
        if let Some(count) = self.tables.estimates.get(key, version) {
            return Ok(count);
        }
        let count = estimate(value)?;
        self.tables.estimates.insert(key, version, count);
        Ok(count)
    }

    /// Returns the string at `found`. If `is_whole` is true, the command processes the whole value, which counts as
    /// work.
    #[inline(always)]
    fn string(&mut self, found: Option<Found>, is_whole: bool) -> Looked<'_> {
        let Some(found) = found else { return Ok(None) };
        let record = self.tables.keys.record(self.db, found);
        self.outcome.work.bytes += record.value.filter(|_| is_whole).map_or(0, <[u8]>::len);
        if record.is_collection { Err(WRONG_TYPE) } else { Ok(Held::of(&record, 0)) }
    }

    #[inline(always)]
    pub(super) fn look_up(&mut self, key: Key<'_>) -> Option<Found> {
        let found = self.find(key);
        self.count_lookup(key, found);
        found
    }

    #[inline(always)]
    fn count_lookup(&mut self, key: Key<'_>, found: Option<Found>) {
        if found.is_some() {
            self.outcome.lookups.hits += 1;
        } else {
            self.outcome.lookups.misses += 1;
            self.notify((Events::MISS, "keymiss"), key);
        }
    }

    #[inline(always)]
    pub(super) fn find(&mut self, key: Key<'_>) -> Option<Found> {
        let place = self.place(key);
        place.found.filter(|_| !place.is_over)
    }

    #[inline(always)]
    fn place(&mut self, key: Key<'_>) -> Place {
        self.outcome.work.keys += 1;
        self.tables.keys.release_pages();
        self.check_readable(key);
        let Some((found, header)) = self.tables.keys.find_header(self.db, key) else {
            self.outcome.see(self.tables.last_change(self.db, key, None));
            return Place { found: None, is_over: false };
        };
        self.outcome.see(self.tables.last_change(self.db, key, Some(header.version())));
        if header.expires_at_ms().is_some_and(|end| end <= self.due_ms) {
            return self.expire(key);
        }
        if header.deadline().is_some_and(|deadline| deadline <= self.due_ms) {
            return self.expire_fields(key, found);
        }
        Place { found: Some(found), is_over: false }
    }

    /// Handles a key that has expired. The leader logs a deletion, so that no member shows the key afterwards (L9).
    #[cold]
    fn expire(&mut self, key: Key<'_>) -> Place {
        if !self.only_hides() {
            self.outcome.expired += Expired { keys: self.options.leads().into(), fields: 0 };
            self.remove_unasked(key, Removal::Expired);
            self.expiries.extend(self.options.events.is_on().then_some(self.outcome.saw));
            self.notify((Events::EXPIRED, "expired"), key);
        }
        Place { found: self.tables.keys.find(self.db, key), is_over: true }
    }

    /// Whether keys and fields whose time has passed count as absent, but stay. While the shard follows a source, only
    /// that source deletes them.
    pub(super) fn only_hides(&self) -> bool {
        self.options.mode == Mode::Copy || self.tables.metadata.following().is_on()
    }
}

/// Methods that change keys.
impl Tx<'_> {
    /// Sets a string that does not expire, whatever the key holds.
    #[inline(always)]
    pub(crate) fn overwrite(&mut self, key: Key<'_>, value: &[u8]) {
        if self.is_leaderless() {
            return self.records().set(key.bytes, value, Expiry::Never);
        }
        self.notify_if_overwritten(key, None);
        self.put(key, value, None);
    }

    #[inline(always)]
    pub fn put(&mut self, key: Key<'_>, value: &[u8], expires_at_ms: Option<u64>) {
        let place = Place { found: self.tables.keys.find(self.db, key), is_over: false };
        self.put_at((key, place), value, expires_at_ms);
    }

    /// Like `put`, without a lookup. Nothing may have changed since the key was found at `place`.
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
    pub(super) fn put_record(
        &mut self,
        (key, found): (Key<'_>, Option<Found>),
        (value, is_collection): (&[u8], bool),
        expires_at_ms: Option<u64>,
    ) {
        let Some(version) = self.next_version() else { return };
        self.outcome.work.bytes += value.len();
        let record = record(key, (version, expires_at_ms), value, is_collection);
        Change::encode_put(self.db, self.tables.put_at(self.db, key, found, &record), self.changes);
        self.on_change(key);
        if found.is_none() {
            self.notify(NEW, key);
        }
    }

    /// Deletes a key. Returns whether it existed.
    pub fn delete(&mut self, key: Key<'_>) -> bool {
        if self.is_leaderless() {
            return self.records().test(key.bytes, Action::Delete);
        }
        let Some(found) = self.find(key) else { return false };
        if self.tables.keys.header(self.db, found).kind().is_some() {
            self.note_loss_if_large(found);
        }
        self.remove(key);
        true
    }

    /// Evicts a key of a strong database, and returns whether it existed.
    pub fn evict(&mut self, key: Key<'_>) -> bool {
        let existed = self.find(key).is_some();
        if existed {
            self.remove_unasked(key, Removal::Evicted);
            self.notify((Events::EVICTED, "evicted"), key);
        }
        existed
    }

    /// Sets or clears the expiry time of a key, which must exist.
    pub(crate) fn set_expiry(&mut self, key: Key<'_>, at_ms: Option<u64>) {
        match self.tables.edited(self.db, key) {
            Some(held) => self.edit_at((key, held), at_ms, Steps::default()),
            None if !self.may_move(key) => {}
            None => self.change(Some(key), |db, version| Change::Expire {
                db,
                version,
                key: key.bytes,
                at_ms,
            }),
        }
    }

    /// Checks that there is memory for a copy of a string. A member makes one for any change of it, if a reply or a
    /// snapshot there still has the old one. On false the caller must skip its change, and the request is undone.
    pub(super) fn may_move(&self, key: Key<'_>) -> bool {
        if self.tables.memory() as usize <= self.meter.size_left() {
            return true;
        }
        let header = self.tables.keys.find_header(self.db, key);
        self.meter.check_size(header.map_or(0, |(_, header)| header.value_size())).is_ok()
    }

    /// Overwrites a part of a string that was just looked up and has `size` bytes. The part must end within the size
    /// limit for values.
    pub(crate) fn splice(&mut self, (key, size): (Key<'_>, usize), offset: usize, bytes: &[u8]) {
        // See `Tx::may_move`.
        let is_refused =
            self.request.lack_of_room.is_some() || self.meter.check_size(size).is_err();
        if is_refused || (offset > size && !self.may_allocate(offset - size, 0)) {
            return;
        }
        self.outcome.work.bytes += offset.saturating_sub(size) + bytes.len();
        self.notify_if_new(key);
        self.change(Some(key), |db, version| Change::Splice {
            db,
            version,
            key: key.bytes,
            offset: offset as u32,
            bytes,
        });
    }

    pub(super) fn remove_unasked(&mut self, key: Key<'_>, why: Removal) {
        if self.options.leads() {
            why.encode(self.changes);
        }
        self.remove(key);
    }

    pub(super) fn remove(&mut self, key: Key<'_>) {
        self.change(Some(key), |db, version| Change::Delete { db, version, key: key.bytes });
    }
}

/// Commands on a weaker database.
impl<'a> Tx<'a> {
    /// Whether the command runs on a weaker database.
    #[inline(always)]
    pub(crate) const fn is_leaderless(&self) -> bool {
        self.records.is_some()
    }

    /// # Panics
    /// If the command runs on a strong database.
    #[inline(always)]
    pub(crate) const fn records(&mut self) -> &mut RecordAccess<'a> {
        self.records.as_mut().expect("the command runs on a weaker database")
    }
}
