//! The default user and the password file: what the operator of a machine can do without a login.
//!
//! The file counts while the cluster has no record of that user. So the way back from a lost password or from
//! wrong rules is to delete the record.

use crate::{Node, client::local};
use base::{record::Db, time::Now};
use data::acl::{DEFAULT_USER, PasswordHash};

impl Node {
    /// Sets the password that the default user has until the cluster gives it rules of its own. If these
    /// don't have the password, the log warns.
    pub fn set_password(&mut self, password: &[u8]) {
        self.clients.accounts.users.set_initial(Some(password));
        self.clients.accounts.pending.password = Some(PasswordHash::of(password));
        if !self.has_stored_default_user() {
            self.clients.accounts.users.remove(DEFAULT_USER);
            self.admin.observer.settings.has_password = true;
        }
    }

    /// Makes the default user of the whole cluster as it was at first: it may do everything, with the
    /// password of each node's file.
    pub const fn reset_default_user(&mut self) {
        self.clients.accounts.pending.reset = true;
        self.clients.accounts.admission.trust_disk();
    }

    /// It waits for the users, or the deletion could be older than the record that it is meant for.
    pub(super) fn maybe_reset_default_user(&mut self, now: Now) {
        let admission = &self.clients.accounts.admission;
        if !self.clients.accounts.pending.reset
            || admission.holds()
            || admission.refuses()
            || self.peers.refusal().is_some()
        {
            return;
        }
        self.clients.accounts.pending.reset = false;
        if !local::delete(now, (&mut self.replica, &mut self.peers), Db::USERS, DEFAULT_USER) {
            return tracing::warn!(
                "--reset-default-user has no effect: no command has changed that user, as far as this node knows"
            );
        }
        self.read_changed_users(now);
        tracing::warn!(
            "the user default was reset at all nodes: it may do everything, with the password of \
             --password-file, or without one if a node has no such file; start without --reset-default-user \
             from now on"
        );
    }

    pub(super) fn maybe_check_password_file(&mut self) {
        let admission = &self.clients.accounts.admission;
        let is_due =
            !admission.holds() && !admission.refuses() && !self.clients.accounts.pending.reset;
        let Some(password) = self.clients.accounts.pending.password.take_if(|_| is_due) else {
            return;
        };
        let user = self.clients.accounts.users.default_user();
        // A user that is off was not meant to have a password.
        if user.is_on() && (user.takes_any_password() || !user.accepts_hash(&password)) {
            tracing::warn!(
                "the password of --password-file has no effect, because a command has changed the user default; \
                 set it with CONFIG SET requirepass, or start one node once with --reset-default-user"
            );
        }
    }

    /// Whether a command has changed the default user, so that the password file does not count.
    pub fn has_stored_default_user(&self) -> bool {
        self.replica.store.get(Db::USERS, DEFAULT_USER).is_some_and(|rules| rules.value.is_some())
    }
}
