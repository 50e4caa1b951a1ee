//! The following state and the staging databases, as the subcommands of FOLLOW change them
//! (`docs/internals/following-state.md`).

use std::collections::BTreeSet;

use super::Tx;
use crate::{
    messages::Events,
    store::{
        PageCursor,
        strong::{Change, Following, StrongDb},
    },
};
use base::{protocol::Feature, record::Version};

/// The settings that FOLLOW STAGE turns off until the end of its batch.
#[derive(Clone, Copy)]
pub(in crate::tx) struct BeforeBatch {
    events: Events,
    propagates: bool,
}

/// Methods for following a source.
impl Tx<'_> {
    /// Returns the following state. The reply then depends on every change so far (L3).
    pub(crate) fn following(&mut self) -> &Following {
        self.tables().following()
    }

    /// Whether the shard follows a source, so that the running command must not write.
    #[inline]
    pub(in crate::tx) const fn refuses_writes(&self) -> bool {
        self.tables.following().is_on() && !self.scope.is_in_batch
    }

    pub(crate) fn start_following(&mut self, source: &str) {
        self.set_position(&[], source.as_bytes());
        self.scope.is_guarded = true;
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

    /// Sets a field of [`Following`], or deletes it if `value` is empty. Logs nothing if it has that value.
    pub(crate) fn set_following_field(&mut self, name: &[u8], value: &[u8]) {
        if self.following().field(name) != value {
            self.set_position(name, value);
        }
    }

    /// Logs a [`Change::Following`].
    pub(in crate::tx) fn set_position(&mut self, stream: &[u8], value: &[u8]) {
        self.change(None, |_, version| Change::Following { version, stream, value });
    }

    /// Prepares for the commands of the source. They start in database 0, and no expiry time has passed for them: the
    /// source has decided by its own clock that their keys exist.
    pub(in crate::tx) const fn begin_batch(&mut self) -> BeforeBatch {
        (self.scope.is_in_batch, self.due_ms, self.db) = (true, 0, StrongDb::FIRST);
        BeforeBatch { events: self.events, propagates: self.propagates }
    }

    pub(in crate::tx) const fn end_batch(&mut self, before: BeforeBatch) {
        (self.events, self.propagates) = (before.events, before.propagates);
        (self.scope.is_in_batch, self.due_ms) = (false, self.wall_ms);
    }
}

/// Methods for replacing the copy of the source.
impl Tx<'_> {
    /// Whether all members have [`Feature::Staging`].
    pub(crate) fn can_stage(&mut self) -> bool {
        self.info().is_none_or(|info| info.all_have(Feature::Staging))
    }

    /// Selects the first staging database. The rest of the batch logs nothing for subscribers and Redis replicas.
    pub(in crate::tx) fn stage(&mut self) {
        self.set_following_field(Following::STAGING, &[1]);
        (self.db, self.events, self.propagates) = (StrongDb::FIRST.staging(), Events::NONE, false);
    }

    /// Replaces databases by their staging databases, and empties all staging databases.
    pub(in crate::tx) fn switch(&mut self, databases: BTreeSet<StrongDb>) {
        for db in databases {
            if self.tables.counts(db).keys + self.tables.counts(db.staging()).keys > 0 {
                self.set_following_field(Following::STAGING, &[1]);
                self.swap(db, db.staging());
            }
        }
        self.discard_staged();
    }

    pub(in crate::tx) fn discard_staged(&mut self) {
        for db in StrongDb::all().map(StrongDb::staging) {
            if self.tables.counts(db).keys > 0 {
                self.change(None, |_, version| Change::Flush { db, version });
            }
        }
    }

    pub(in crate::tx) fn set_mark(&mut self) {
        self.set_following_field(Following::MARK, &self.tables.version().to_bits().to_le_bytes());
    }

    /// Deletes the keys of a slot that have not been written after `mark`.
    pub(in crate::tx) fn sweep(&mut self, slot: u32, mark: Version) {
        let mut keys = Vec::new();
        self.tables.page(self.db, slot, PageCursor::default(), |record| {
            if record.version <= mark {
                keys.push(record.key.to_vec());
            }
            true
        });
        self.charge(self.tables.slot(self.db, slot).0, 0);
        for key in &keys {
            let key = self.tables.key(key);
            self.remove(key);
            self.notify((Events::GENERIC, "del"), key);
        }
    }
}
