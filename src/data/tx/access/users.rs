//! The ACL users in the log, and the rights of the client whose requests run.

use std::sync::Arc;

use super::{Rights, Tx};
use crate::{
    acl::{Credentials, Review, Update},
    store::strong::{Change, Tables},
};
use base::{
    probe::{Mutant, planted},
    record::Version,
    shards::Catalog,
};

impl Tx<'_> {
    /// Returns the restrictions of the client's user, if it has any.
    pub(crate) fn rights(&self) -> Option<&dyn Rights> {
        self.review.rights(self.rights)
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

    /// Checks whether the user of the requests that run next has changed.
    #[inline]
    pub(crate) fn review(&mut self, credentials: &Credentials) {
        self.review = self.tables.review(credentials);
        if !matches!(self.review, Review::Unchanged) {
            self.scope.is_guarded = true;
            self.see_users();
        }
    }

    /// Changes some users, and returns the new stamp. `requested` says when and at which node that was asked for.
    pub fn update_users(&mut self, updates: &[Update<'_>], requested: Version) -> u64 {
        // The stamp follows the clock, so that a log which has lost its end does not repeat one.
        let stamp = self.wall_ms.max(self.users().number + 1);
        let edited = requested.with_tag(stamp);
        for (name, rules) in updates {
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

impl Review {
    /// Returns the rights of the changed user, or else the `earlier` ones.
    pub(crate) fn rights<'a>(&'a self, earlier: Option<&'a dyn Rights>) -> Option<&'a dyn Rights> {
        self.user().map_or(earlier, |user| Some(user))
    }
}

impl Tables {
    /// Returns what has happened to a client's user since its node checked its requests.
    #[inline]
    pub(crate) fn review(&self, credentials: &Credentials) -> Review {
        match self.users_after(credentials.stamp) {
            Some(users) if !planted(Mutant::TrustsOutdatedUsers) => credentials.review(users),
            Some(_) | None => Review::Unchanged,
        }
    }
}
