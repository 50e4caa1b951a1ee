//! The default user and the password file: what the operator of a machine can do without a login.
//!
//! The file counts while the cluster has no record of that user. So the way back from a lost password or from
//! wrong rules is to delete the record.

use crate::{
    client::{admission::Admission, local},
    peers::Peers,
    replica::Replica,
};
use base::{record::Db, time::Now};
use data::{
    acl::{DEFAULT_USER, PasswordHash, Users},
    store::Store,
};

/// What is to be done once this node has the users of its cluster.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Pending {
    pub(super) reset: bool,
    /// The password of the file, which was not compared with the stored user yet.
    pub(super) password: Option<PasswordHash>,
}

impl Pending {
    /// Returns whether the record is deleted now. It waits for the users, or the deletion could be older than the
    /// record that it is meant for.
    pub(super) fn maybe_reset(
        &mut self,
        now: Now,
        admission: &Admission,
        replica: &mut Replica,
        peers: &mut Peers,
    ) -> bool {
        if !self.reset || !admission.serves() || peers.refusal().is_some() {
            return false;
        }
        self.reset = false;
        let is_deleted = local::delete(now, (replica, peers), Db::USERS, DEFAULT_USER);
        if is_deleted {
            tracing::warn!(
                "the user default was reset at all nodes: it may do everything, with the password of \
                 --password-file, or without one if a node has no such file; start without --reset-default-user \
                 from now on"
            );
        } else {
            tracing::warn!(
                "--reset-default-user has no effect: no command has changed that user, as far as this node knows"
            );
        }
        is_deleted
    }

    /// Outside the first shard neither has an effect.
    pub(super) fn give_up(&mut self, users: &Users) {
        if std::mem::take(&mut self.reset) {
            tracing::warn!(
                "--reset-default-user has no effect: shard 0 keeps the users; start one of its nodes with that flag"
            );
        }
        let user = users.default_user();
        if self
            .password
            .take()
            .is_some_and(|it| user.takes_any_password() || !user.accepts_hash(&it))
        {
            tracing::warn!(
                "the password of --password-file has no effect: the user default is that of shard 0, and has another"
            );
        }
    }

    pub(super) fn maybe_check_password(&mut self, admission: &Admission, users: &Users) {
        let Some(password) = self.password.take_if(|_| admission.serves() && !self.reset) else {
            return;
        };
        let user = users.default_user();
        // A user that is off was not meant to have a password.
        if user.is_on() && (user.takes_any_password() || !user.accepts_hash(&password)) {
            tracing::warn!(
                "the password of --password-file has no effect, because a command has changed the user default; \
                 set it with CONFIG SET requirepass, or start one node once with --reset-default-user"
            );
        }
    }
}

/// Whether a command has changed the default user.
pub(crate) fn is_stored(store: &Store) -> bool {
    store.get(Db::USERS, DEFAULT_USER).is_some_and(|rules| rules.value.is_some())
}
