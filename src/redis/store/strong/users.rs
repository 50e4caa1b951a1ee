//! The ACL users as the log has them (`docs/internals/users.md`). They are replicated like keys, but belong to no
//! database and no slot.

use std::{ops::Bound, sync::Arc};

use xxhash_rust::xxh3::xxh3_128;

use super::change::Change;
use base::{
    record::{Version, fields::Body},
    shards::{Catalog, CatalogEntry},
};

#[derive(Clone, Debug, Default)]
pub struct LoggedUsers {
    /// The users. The number is their stamp, and 0 as long as the log has no users.
    pub catalog: Arc<Catalog>,
    /// The version of the last change.
    pub changed: Version,
}

impl LoggedUsers {
    /// Applies a [`Change::User`], and ignores other changes.
    pub fn apply(&mut self, change: Change<'_>) {
        let Change::User { version, edited, name, rules } = change else { return };
        self.changed = version;
        let catalog = Arc::make_mut(&mut self.catalog);
        if name.is_empty() {
            catalog.number = edited.tag();
        } else if rules.is_empty() {
            catalog.entries.remove(name);
        } else {
            let entry = CatalogEntry { version: edited, value: Some(rules.into()) };
            catalog.entries.insert(name.into(), entry);
        }
    }

    /// Returns what the users add to the digest of the tables.
    #[must_use]
    pub fn digest(&self) -> u128 {
        if self.catalog.number == 0 {
            return 0;
        }
        let mut bytes = Vec::new();
        self.catalog.encode(Body::of(&mut bytes));
        xxh3_128(&bytes)
    }

    /// Returns the change that gives a user its current state, or the stamp if `name` is empty.
    pub(super) fn change_for<'a>(&'a self, name: &'a [u8]) -> Change<'a> {
        let edited = if name.is_empty() {
            Version::NONE.with_tag(self.catalog.number)
        } else {
            self.catalog.version(name)
        };
        let rules = self.catalog.value(name).unwrap_or_default();
        Change::User { version: self.changed, edited, name, rules }
    }
}

/// The users that a snapshot has yet to emit.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreadUsers {
    users: Option<LoggedUsers>,
    last_name: Box<[u8]>,
}

impl UnreadUsers {
    pub(super) fn new(users: &LoggedUsers) -> Self {
        Self { users: (users.catalog.number > 0).then(|| users.clone()), ..Self::default() }
    }

    /// Emits about `budget` bytes of users. Returns whether all have been emitted. The stamp comes last, so that nobody
    /// takes a part of the users for all of them.
    pub(super) fn read(&mut self, mut budget: usize, mut show: impl FnMut(Change<'_>)) -> bool {
        let Some(users) = &self.users else { return true };
        let unread = (Bound::Excluded(self.last_name.clone()), Bound::Unbounded);
        for (name, entry) in users.catalog.entries.range(unread) {
            show(users.change_for(name));
            budget = budget.saturating_sub(entry.size(name));
            if budget == 0 {
                self.last_name.clone_from(name);
                return false;
            }
        }
        show(users.change_for(&[]));
        self.users = None;
        true
    }
}
