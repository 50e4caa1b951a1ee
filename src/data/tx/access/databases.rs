//! What concerns more than single keys: flushing and swapping databases, the libraries of functions, and the ACL
//! users.

use std::sync::Arc;

use super::{Mode, Rights, Tx};
use crate::audit::{Flush, FlushKind};
use crate::store::{
    PageCursor,
    strong::{Change, Libraries, Library, StrongDb},
};
use base::{
    record::Version,
    shards::{Catalog, SlotSet, creation_key},
};

/// A flush deletes key by key if the database has at most this many bytes per slot. The undo of a real flush would keep
/// the tables of all slots, which take ten times as much memory.
const DELETED_PER_SLOT: u64 = 4;
/// Number of slots whose tables can be set up in the time of one key lookup.
const SLOTS_PER_KEY: usize = 32;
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
            asked.iter().for_each(|slot| _ = self.clear_slot_of(db, slot, None, &mut budget));
        }
        self.db = own;
    }

    fn flush_whole(&mut self, db: StrongDb) {
        let (counts, slots) = (self.tables().counts(db), self.tables.slots());
        if counts.keys == 0 {
            return;
        }
        // A slot move in progress must be able to tell a flush from other deletions.
        if counts.bytes > u64::from(slots) * DELETED_PER_SLOT || self.scope.is_sharded {
            self.charge(slots as usize / SLOTS_PER_KEY, 0);
            self.on_change_of_all(db);
            return self.change(None, |_, version| Change::Flush { db, version });
        }
        let keys: Vec<_> = self.tables.records_of(db).map(|record| record.key.to_vec()).collect();
        self.charge(keys.len(), 0);
        let own = std::mem::replace(&mut self.db, db);
        keys.iter().for_each(|key| self.remove(self.key(key)));
        self.db = own;
    }

    /// Logs who has sent the flush or swap whose changes follow.
    pub(crate) fn sign(&mut self, kind: FlushKind) {
        if let Some(signature) = self.author.filter(|_| self.leads()) {
            Flush { kind, wall_ms: self.wall_ms, author: signature.author() }.encode(self.changes);
            self.has_signed = true;
        }
    }

    pub(crate) fn swap(&mut self, db: StrongDb, other: StrongDb) {
        self.change(None, |_, version| Change::Swap { db, version, other });
        [db, other].into_iter().for_each(|db| self.on_change_of_all(db));
    }

    fn on_change_of_all(&mut self, db: StrongDb) {
        self.waiters.iter_mut().for_each(|waiters| waiters.on_change_of_all(db));
    }
}

/// Methods for libraries.
impl Tx<'_> {
    /// Returns the libraries. The reply then depends on their last change (L3).
    pub fn libraries(&mut self) -> &Libraries {
        self.needs_leader |= self.mode == Mode::Keyless;
        self.saw = self.saw.max(self.tables.libraries().changed());
        self.tables.libraries()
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
        if self.tables.libraries().stamp != wanted.stamp {
            self.change_library(stamp, &[], &[]);
        }
    }

    /// Logs a [`Change::Library`]. Without a `stamp`, it raises the current one.
    fn change_library(&mut self, stamp: Option<Version>, name: &[u8], bytes: &[u8]) {
        let next = Version::from_bits(self.tables.libraries().stamp.to_bits().saturating_add(1));
        self.charge(0, bytes.len());
        self.change(None, |_, version| {
            let stamp = stamp.unwrap_or_else(|| next.max(version));
            Change::Library { version, stamp, name, bytes }
        });
    }
}

/// Methods for ACL users.
impl Tx<'_> {
    /// Returns the restrictions of the client's user, if it has any.
    pub(crate) fn rights(&self) -> Option<&dyn Rights> {
        self.newer_rights.as_deref().or(self.rights)
    }

    /// Makes the replies wait for the commit of the users that this shard goes by (L3).
    pub(crate) fn see_users(&mut self) {
        let shard_state = self.tables.logged_shard_state().map(|(version, _)| *version);
        self.saw = self.saw.max(self.tables.users().changed).max(shard_state.unwrap_or_default());
    }

    #[must_use]
    pub fn users(&self) -> &Arc<Catalog> {
        &self.tables.users().catalog
    }

    /// Returns the users that this shard goes by, if they have changed after `stamp`.
    #[inline]
    pub(crate) fn users_after(&self, stamp: u64) -> Option<&Catalog> {
        self.tables.users_after(stamp)
    }

    /// Sets the rules of some users or deletes them, and returns the new stamp. `requested` says when and at which node
    /// that was asked for.
    pub fn update_users(
        &mut self,
        updates: &[(&[u8], Option<Vec<u8>>)],
        requested: Version,
    ) -> u64 {
        // The stamp follows the clock, so that a log which has lost its end does not repeat one.
        let stamp = self.wall_ms.max(self.users().number + 1);
        let edited = requested.with_tag(stamp);
        for (name, rules) in updates {
            match (self.users().value(name), rules) {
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
        self.charge(0, rules.len());
        self.change(None, |_, version| Change::User { version, edited, name, rules });
    }
}
