//! What concerns more than single keys: flushing and swapping databases, the libraries of functions, the following
//! state, and the ACL users.

use std::sync::Arc;

use super::{Mode, Tx, options::lift_of};
use crate::audit::{Flush, FlushKind};
use crate::messages::Events;
use crate::store::{
    PageCursor,
    strong::{Change, Following, Indexes, Libraries, Library, StrongDb, Tables, unfold},
};
use crate::tx::removal::IndexDrop;
use base::{
    meter::Exceeded,
    meter::Meter,
    probe::{Mutant, planted},
    record::Version,
    shards::{Catalog, ShardId, SlotSet, creation_key, is_user},
};

/// A flush deletes key by key if the database has at most this many bytes per slot. The undo of a real flush would keep
/// the tables of all slots, which take ten times as much memory.
const DELETED_PER_SLOT: u64 = 4;
/// Number of slots whose tables can be set up in the time of one key lookup.
const SLOTS_PER_KEY: usize = 32;
/// Approximate size in bytes of the change that deletes a key.
const DELETION_SIZE: usize = 32;
/// By how much the high half of a copy's versions exceeds that of its source. That covers what the source may do
/// unseen: elections, disaster recovery starts, and a new shard with another base.
const VERSION_MARGIN: u64 = 1 << 33;

impl Tx<'_> {
    pub(crate) fn flush(&mut self, db: StrongDb) {
        let asked = self.caller.asked.filter(|_| !planted(Mutant::FlushesUnasked));
        match asked.zip(self.tables.metadata.shard_state()) {
            Some((asked, shard_state)) => {
                self.flush_share(db, asked, &shard_state.served().without(asked))
            }
            None => self.flush_whole(db),
        }
        if db == StrongDb::FIRST {
            self.drop_indexes();
        }
    }

    /// Flushes the slots `asked`, but not `spared`. Slots are spared if this shard has gained them since the client's
    /// node divided the flush among the shards, or if that node asks only for the rest of the flush. Another share of
    /// the flush covers them, and no slot may be flushed twice. Uses whichever way logs less: deleting the keys of
    /// `asked`, or flushing everything and putting the spared keys back.
    fn flush_share(&mut self, db: StrongDb, asked: &SlotSet, spared: &SlotSet) {
        let tables = self.tables();
        let count: usize = asked.iter().map(|slot| tables.keys.slot(db, slot).0).sum();
        let mut kept = Vec::new();
        let is_whole = spared.iter().all(|slot| {
            let rest = tables.keys.page_records(db, slot, PageCursor::default(), |record| {
                unfold(&tables.keys, db, record, |change| change.encode(&mut kept));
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
            asked.iter().for_each(|slot| _ = self.clear_slot_of(db, slot, None, &mut budget));
        }
        self.db = own;
    }

    fn flush_whole(&mut self, db: StrongDb) {
        let (counts, slots) = (self.tables().keys.counts(db), self.tables.keys.slots());
        if counts.keys == 0 {
            return;
        }
        // A slot move in progress must be able to tell a flush from other deletions.
        if counts.stored_bytes > u64::from(slots) * DELETED_PER_SLOT || self.is_sharded {
            self.outcome.charge(slots as usize / SLOTS_PER_KEY, 0);
            self.on_change_of_all(db);
            return self.change(None, |_, version| Change::Flush { db, version });
        }
        let keys: Vec<_> =
            self.tables.keys.headers_of(db).map(|header| header.key().to_vec()).collect();
        self.outcome.charge(keys.len(), 0);
        let own = std::mem::replace(&mut self.db, db);
        keys.iter().for_each(|key| self.remove(self.key(key)));
        self.db = own;
    }

    /// Logs who has sent the flush or swap whose changes follow.
    pub(crate) fn sign(&mut self, kind: FlushKind) {
        if let Some(signature) = self.caller.author.filter(|_| self.options.leads()) {
            Flush { kind, wall_ms: self.options.wall_ms, author: signature.author() }
                .encode(self.changes);
            self.outcome.has_signed = true;
        }
    }

    pub(crate) fn swap(&mut self, db: StrongDb, other: StrongDb) {
        self.change(None, |_, version| Change::Swap { db, version, other });
        [db, other].into_iter().for_each(|db| self.on_change_of_all(db));
    }

    fn on_change_of_all(&mut self, db: StrongDb) {
        self.options.waiters.iter_mut().for_each(|waiters| waiters.on_change_of_all(db));
    }
}

/// Methods for following a source.
impl Tx<'_> {
    /// Returns the following state. The reply then depends on every change so far (L3).
    pub(crate) fn following(&mut self) -> &Following {
        self.tables().metadata.following()
    }

    pub(crate) fn start_following(&mut self, source: &str) {
        self.set_position(&[], source.as_bytes());
        self.is_guarded = true;
    }

    pub fn stop_following(&mut self) {
        let following = self.following().clone();
        following.positions().for_each(|(stream, _)| self.set_position(stream, &[]));
        self.discard_staged();
        for name in [Following::MARK, Following::STAGING, Following::SYNCED] {
            self.set_following_field(name, &[]);
        }
        if following.is_on() {
            self.set_position(&[], &[]);
        }
    }

    /// Makes all later versions higher than those that the source will have assigned when this cluster takes over.
    pub(in crate::tx) fn raise_versions(&mut self, of_source: Version) {
        let Mode::Leader { floor } = self.options.mode else { return };
        let own = floor.max(self.tables().version());
        let needed = of_source.hlc().saturating_add(VERSION_MARGIN);
        let Some(short) = needed.checked_sub(own.hlc()) else { return };
        // The second margin spares a change after each election of the source.
        let more = short.saturating_add(VERSION_MARGIN);
        let lift = lift_of(self.tables).saturating_add(more);
        self.options.mode = Mode::Leader { floor: own }.lifted(more);
        self.set_position(Following::LIFT, &lift.to_le_bytes());
        self.options.mode = Mode::Leader { floor };
        if let Some(shard_state) = self.tables.metadata.shard_state().cloned() {
            self.set_shard_state(&shard_state);
        }
    }

    /// Sets a field of [`Following`], or deletes it if `value` is empty. Logs nothing if it has that value.
    pub(crate) fn set_following_field(&mut self, name: &[u8], value: &[u8]) {
        if self.following().field(name) != value {
            self.set_position(name, value);
        }
    }

    /// Logs a [`Change::Following`].
    pub(crate) fn set_position(&mut self, stream: &[u8], value: &[u8]) {
        self.change(None, |_, version| Change::Following { version, stream, value });
    }

    pub(in crate::tx) fn discard_staged(&mut self) {
        for db in StrongDb::all().map(StrongDb::staging) {
            if self.tables.keys.counts(db).keys > 0 {
                self.change(None, |_, version| Change::Flush { db, version });
            }
        }
    }

    /// Deletes the keys of a slot that have not been written after `mark`.
    pub(in crate::tx) fn sweep(&mut self, slot: u32, mark: Version) {
        let mut keys = Vec::new();
        self.tables.keys.page(self.db, slot, PageCursor::default(), |header| {
            if header.version() <= mark {
                keys.push(header.key().to_vec());
            }
            true
        });
        self.outcome.charge(self.tables.keys.slot(self.db, slot).0, 0);
        for key in &keys {
            let key = self.tables.keys.key(key);
            self.remove(key);
            self.notify((Events::GENERIC, "del"), key);
        }
    }
}

/// Methods for libraries.
impl Tx<'_> {
    /// Returns the libraries. The reply then depends on their last change (L3).
    pub fn libraries(&mut self) -> &Libraries {
        if self.options.mode.is_keyless() {
            self.stop();
        }
        self.outcome.see(self.tables.metadata.libraries().changed());
        self.tables.metadata.libraries()
    }

    /// Stores a library, in place of the one of the same name. The caller must have checked the size limits, and that
    /// at the end of the request no two libraries have a function of the same name.
    pub fn put_library(&mut self, library: &Library) {
        self.change_library(None, &library.name, &library.encode());
    }

    pub fn delete_library(&mut self, name: &[u8]) {
        self.change_library(None, name, &[]);
    }

    /// Makes the libraries and their stamp equal to `wanted`. Logs only what differs.
    pub fn set_libraries(&mut self, wanted: &Libraries) {
        let (current, stamp) = (self.libraries().clone(), Some(wanted.stamp));
        for library in current.iter().filter(|library| wanted.get(&library.name).is_none()) {
            self.change_library(stamp, &library.name, &[]);
        }
        for library in wanted.iter().filter(|library| current.get(&library.name) != Some(library)) {
            self.change_library(stamp, &library.name, &library.encode());
        }
        if self.tables.metadata.libraries().stamp != wanted.stamp {
            self.change_library(stamp, &[], &[]);
        }
    }

    /// Logs a [`Change::Library`]. Without a `stamp`, it raises the current one.
    fn change_library(&mut self, stamp: Option<Version>, name: &[u8], bytes: &[u8]) {
        let next =
            Version::from_bits(self.tables.metadata.libraries().stamp.to_bits().saturating_add(1));
        self.outcome.charge(0, bytes.len());
        self.change(None, |_, version| {
            let stamp = stamp.unwrap_or_else(|| next.max(version));
            Change::Library { version, stamp, name, bytes }
        });
    }
}

/// Methods for search indexes.
impl Tx<'_> {
    /// Lets `update` change the contents of the indexes. The reply then depends on every change so far (L3).
    pub(crate) fn update_indexes<T>(
        &mut self,
        update: impl FnOnce(&Tables, &mut Indexes) -> T,
    ) -> T {
        if !planted(Mutant::SearchesUncommitted) {
            self.tables();
        }
        self.outcome.is_unrepeatable = true;
        self.tables.update_indexes(update)
    }

    /// Begins and drops indexes, so that they match their definitions.
    #[inline]
    pub(crate) fn follow_definitions(&mut self) {
        if self.tables.indexes.is_outdated() {
            self.tables.update_indexes(|_, _| {});
        }
    }

    /// Makes the running request fail with `error`, and undoes it.
    pub(crate) fn refuse(&mut self, error: &'static str) -> Exceeded {
        self.request.lack_of_room = Some(error);
        self.meter.exceed(self.meter.too_large())
    }

    /// Returns the tables without making the reply depend on them. Keys may be read from them only after
    /// [`Tx::update_indexes`] or [`Tx::tables`].
    #[inline]
    pub(crate) const fn peek_tables(&self) -> &Tables {
        self.tables
    }

    pub(crate) const fn cursors(&mut self) -> (&mut search::Cursors, &Meter) {
        (&mut self.tables.cursors, &self.meter)
    }

    /// Deletes these documents, and after the last ones their index, unless this shard was asked only for its share.
    pub(crate) fn drop_index(&mut self, name: &[u8], documents: &[Vec<u8>], are_last: bool) {
        let is_whole = are_last && self.caller.asked.is_none();
        // A source drops an index whenever it changes one, which is nothing to undo.
        let has_effect = is_whole || !documents.is_empty();
        let is_noted = has_effect && self.options.leads() && !self.following().is_on();
        if is_noted {
            IndexDrop::Begin(name).encode(self.changes);
        }
        for key in documents {
            self.delete(self.key(key));
        }
        if is_whole {
            self.delete_library(&Library::name_for_index(name));
        }
        if is_noted {
            IndexDrop::End.encode(self.changes);
        }
    }

    /// Drops all indexes. The other shards copy that from the first (S12).
    pub(crate) fn drop_indexes(&mut self) {
        if self.tables.metadata.shard_state().is_none_or(|own| own.me == ShardId::FIRST) {
            let all = Vec::from_iter(self.libraries().indexes().cloned());
            all.iter().for_each(|library| self.delete_library(&library.name));
        }
    }
}

/// Methods for ACL users.
impl Tx<'_> {
    /// Makes the replies wait for the commit of the users that this shard goes by (L3).
    pub(crate) fn see_users(&mut self) {
        let metadata = &self.tables.metadata;
        self.outcome.see(metadata.users().changed.max(metadata.shard_state_version()));
    }

    #[must_use]
    pub fn users(&self) -> &Arc<Catalog> {
        &self.tables.metadata.users().catalog
    }

    /// Sets the rules of some users or deletes them, and returns the new stamp. `requested` says when and at which node
    /// that was asked for.
    pub fn update_users(
        &mut self,
        updates: &[(&[u8], Option<Vec<u8>>)],
        requested: Version,
    ) -> u64 {
        // The stamp follows the clock, so that a log which has lost its end does not repeat one.
        let stamp = self.options.wall_ms.max(self.users().number + 1);
        let edited = requested.with_tag(stamp);
        for (name, rules) in updates {
            match (self.users().value(name), rules) {
                _ if !is_user(name) => {}
                (None, Some(_)) => self.change_user(edited, &creation_key(name), b"created"),
                (Some(_), None) => self.change_user(edited, &creation_key(name), &[]),
                (None, None) | (Some(_), Some(_)) => {}
            }
            self.change_user(edited, name, rules.as_deref().unwrap_or_default());
        }
        self.change_user(edited, &[], &[]);
        stamp
    }

    /// Makes the users and their stamp equal to `wanted`. Logs only what differs.
    pub fn set_users(&mut self, wanted: &Catalog) {
        let current = Arc::clone(self.users());
        for name in current.differences(wanted) {
            self.change_user(wanted.version(name), name, wanted.value(name).unwrap_or_default());
        }
        self.change_user(Version::NONE.with_tag(wanted.number), &[], &[]);
    }

    fn change_user(&mut self, edited: Version, name: &[u8], rules: &[u8]) {
        self.outcome.charge(0, rules.len());
        self.change(None, |_, version| Change::User { version, edited, name, rules });
    }
}
