//! The users of the cluster as this node knows them, and who its connections are.
//!
//! Each user is a record of its own database, whose value is the user's rules. So a change reaches all
//! nodes as a write in database 2 does, and of two changes of one user the later one wins.

use std::net::IpAddr;

use crate::{
    acl::{Login, Passwords, User, Users},
    node::{LinkId, Node, Proof, links::End},
    record::Db,
    time::{Instant, Millis, Now},
};

/// How long the answer to a wrong password takes. A connection has one at a time.
pub(crate) const GUESS_PAUSE: Millis = Millis(250);
/// The least time between two warnings about certificates.
const WARNING_PAUSE: Millis = Millis(60_000);

/// For a client on another host, if the default user needs no password.
pub(crate) const NOT_PROTECTED: &str = "DENIED this node takes clients from other hosts only when the user default \
    has a password: set one on the node's own machine with CONFIG SET requirepass, or start the node with \
    --password-file";

#[derive(Clone, Debug, Hash)]
pub(crate) struct Accounts {
    pub(crate) users: Users,
    pub(crate) passwords: Passwords,
    quiet_until: Instant,
}

impl Default for Accounts {
    fn default() -> Self {
        Self {
            users: Users::default(),
            passwords: Passwords::new([0; 32]),
            quiet_until: Instant::ZERO,
        }
    }
}

impl Accounts {
    /// Who a connection is at its beginning, and after RESET. One with a certificate is never the
    /// default user by default.
    pub(crate) fn first_login(&self, proof: Option<&Proof>) -> Login {
        match proof {
            Some(Proof::User(name)) => self.users.proved(name.as_bytes()).unwrap_or(Login::Nobody),
            Some(Proof::Member) | None => self.users.before_login(),
        }
    }

    /// Whether the default user has a password.
    pub(crate) fn has_password(&self) -> bool {
        !self.users.default_user().takes_any_password()
    }
}

impl Node {
    /// Sets the password that the default user has until the cluster gives it another one, and the seed
    /// of passwords for ACL GENPASS. This comes before the log is replayed.
    pub fn set_credentials(&mut self, password: Option<&[u8]>, seed: [u8; 32]) {
        self.accounts = Accounts {
            users: Users::new(password),
            passwords: Passwords::new(seed),
            ..Accounts::default()
        };
        self.observer.settings.has_password = self.accounts.has_password();
    }

    /// Reads the rules of users that have changed, and applies them to open connections.
    pub(crate) fn read_changed_users(&mut self, now: Now) {
        let mut changed = std::mem::take(&mut self.replica.changed_users);
        changed.retain(|key| !self.scripts.on_changed(&self.replica.store, key));
        if changed.is_empty() {
            return;
        }
        for name in changed {
            let record = self.replica.store.get(Db::USERS, &name);
            let Some(rules) = record.and_then(|record| record.value) else {
                self.accounts.users.remove(&name);
                continue;
            };
            let user = User::with_rules(&name, rules).unwrap_or_else(|wrong| {
                let name = String::from_utf8_lossy(&name).into_owned();
                tracing::error!(user = ?name, "user turned off: this release does not know its rules: {wrong}");
                User::new(name.as_bytes())
            });
            self.accounts.users.put(user);
        }
        self.observer.settings.has_password = self.accounts.has_password();
        let mut gone = Vec::new();
        for (link, end) in self.links.iter_mut() {
            let End::Client { connection, .. } = end else { continue };
            match self.accounts.users.renewed(connection.login()) {
                Some(login) => connection.set_login(login),
                None => gone.push(link),
            }
        }
        for link in gone {
            // Whoever has deleted itself gets its reply first.
            self.shut_client(link);
            if self.links.end(link).is_some_and(End::has_nothing_to_send) {
                self.close(now, link);
            }
        }
    }

    /// The rules of all users, as ACL LIST shows them.
    pub fn users(&self) -> Vec<Vec<u8>> {
        self.accounts.users.lines().collect()
    }

    /// Whether a link speaks as a member's.
    pub fn takes_for_member(&self, link: LinkId) -> bool {
        matches!(self.links.end(link), Some(End::Peer(_)))
    }

    /// The other side of an accepted link has proved who it is. This comes before its first byte.
    pub fn handle_proved(&mut self, link: LinkId, proof: &Proof) {
        let Some(End::Client { connection, proof: known, client_info, .. }) =
            self.links.end_mut(link)
        else {
            return;
        };
        if let Proof::User(name) = proof {
            connection.set_login(self.accounts.first_login(Some(proof)));
            if *connection.login() == Login::Nobody
                && client_info.since >= self.accounts.quiet_until
            {
                self.accounts.quiet_until = client_info.since + WARNING_PAUSE;
                tracing::warn!(user = ?name, "certificate of an unknown or disabled user: the client needs AUTH");
            }
        }
        *known = Some(proof.clone());
    }

    /// Whether a client is refused because it comes from another host, and anybody could do everything.
    pub(crate) fn is_unprotected(&self, from: IpAddr, proof: Option<&Proof>) -> bool {
        let is_user = |name: &str| self.accounts.users.proved(name.as_bytes()).is_some();
        !self.access.trusts_network
            && !is_local(from)
            && !matches!(proof, Some(Proof::User(name)) if is_user(name))
            && self.accounts.users.default_user().is_open()
    }
}

/// Whether an address is this machine's own. Simulated clients have none.
pub(crate) fn is_local(from: IpAddr) -> bool {
    from.to_canonical().is_loopback() || from.is_unspecified()
}
