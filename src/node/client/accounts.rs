//! The users of the cluster as this node knows them, and who its connections are.
//!
//! Each user is a record of its own database, whose value is the user's rules. So a change reaches all
//! nodes as a write in database 2 does, and of two changes of one user the later one wins.

use std::{collections::BTreeMap, net::IpAddr};

use xxhash_rust::xxh3::xxh3_128;

use crate::{
    Found, LinkId, Node, Proof,
    client::state::Client,
    client::{
        admission::{Admission, Stage},
        state::LoginFacts,
    },
    hlc_ms,
};
use base::{
    record::{Db, Record, Version},
    time::{Instant, Millis, Now},
};
use data::acl::{DEFAULT_USER, Login, PasswordHash, Passwords, User, Users};
use log::Loss;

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
    pub(crate) admission: Admission,
    pub(super) pending: Pending,
    /// The start has found that any part of the disk may be lost.
    pub(super) is_damaged: bool,
    /// By stored user: a hash of its name and version.
    hashes: BTreeMap<Box<[u8]>, u128>,
    /// The exclusive or of them.
    digest: u128,
    quiet_until: Instant,
}

/// What [`super::default_user`] is to do once this node has the users of its cluster.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Pending {
    pub(super) reset: bool,
    /// The password of the file, which was not compared with the stored user yet.
    pub(super) password: Option<PasswordHash>,
}

impl Accounts {
    pub(crate) fn new(admission: Admission) -> Self {
        Self {
            users: Users::default(),
            passwords: Passwords::new([0; 32]),
            admission,
            pending: Pending::default(),
            is_damaged: false,

            hashes: BTreeMap::new(),
            digest: 0,
            quiet_until: Instant::ZERO,
        }
    }

    /// The same at members that have the same stored users; 0 without any.
    pub(super) const fn digest(&self) -> u128 {
        self.digest
    }

    /// What a start has found. `has_formed` is whether the log says that the cluster has formed.
    pub(crate) fn on_recovered(&mut self, found: &Found, has_formed: bool) {
        self.is_damaged = found.loss == Loss::More;
        if found.disaster || has_formed {
            self.admission.trust_disk();
        }
    }

    /// Those of a login that happens now.
    pub(crate) fn login_facts(&self, now: Now, password: Option<&[u8]>) -> LoginFacts {
        let at_ms = (self.admission.stage() == Stage::Current).then_some(now.wall_ms);
        LoginFacts { at_ms, password: password.map(PasswordHash::of) }
    }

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

    /// Takes a user's record. Returns whether the user is another one than before.
    fn read(&mut self, name: &[u8], record: Option<Record<'_>>) -> bool {
        let before = self.users.get(name).cloned();
        self.digest ^= self.hashes.remove(name).unwrap_or(0);
        if let Some(Record { version, value: Some(rules), .. }) = record {
            let hash = xxh3_128(&[name, &version.to_bits().to_le_bytes()].concat());
            self.hashes.insert(name.into(), hash);
            self.digest ^= hash;
            self.users.put(User::with_rules(name, rules).unwrap_or_else(|wrong| {
                let shown = String::from_utf8_lossy(name);
                tracing::error!(user = ?shown, "user turned off: this release does not know its rules: {wrong}");
                User::new(name)
            }));
        } else {
            self.users.remove(name);
        }
        self.users.get(name) != before.as_ref()
    }

    /// Whether a connection would be let in as its user today.
    fn still_admits(&self, login: &Login, facts: &LoginFacts, proof: Option<&Proof>) -> bool {
        match facts.password {
            Some(hash) => self.users.get(login.name()).is_some_and(|user| user.accepts_hash(&hash)),
            None => *login == Login::Nobody || self.first_login(proof).name() == login.name(),
        }
    }
}

impl Node {
    /// Sets the password that the default user has until the cluster gives it another one, and the seed
    /// of passwords for ACL GENPASS. This comes before the log is replayed.
    pub fn set_credentials(&mut self, password: Option<&[u8]>, seed: [u8; 32]) {
        self.clients.accounts.passwords = Passwords::new(seed);
        password.into_iter().for_each(|password| self.set_password(password));
    }

    /// Reads the rules of users that have changed, and applies them to open connections.
    pub(crate) fn read_changed_users(&mut self, now: Now) {
        let mut changed = std::mem::take(&mut self.replica.changed_users);
        changed.retain(|key| !self.clients.scripts.on_changed(&self.replica.store, key));
        if changed.is_empty() {
            return;
        }
        let mut times = BTreeMap::new();
        for name in changed {
            let record = self.replica.store.get(Db::USERS, &name);
            // What a client of this node has changed is in the list of users already.
            if self.clients.accounts.read(&name, record) {
                times.insert(name, record.map_or(0, |record| self.time_of(record.version)));
            }
        }
        self.admin.observer.settings.has_password = self.clients.accounts.has_password();
        self.check_late_logins(now, &times);
        let mut gone = Vec::new();
        for (link, Client { connection, .. }) in self.clients.table.iter_mut() {
            match self.clients.accounts.users.renewed(connection.login()) {
                Some(login) => connection.set_login(login),
                None => gone.push(link),
            }
        }
        for link in gone {
            // Whoever has deleted itself gets its reply first.
            self.shut_client(link);
            if self.clients.table.get(link).is_some_and(|client| client.connection.is_finished()) {
                self.close_client(link);
            }
        }
    }

    /// When a version was assigned, by this node's clock.
    fn time_of(&self, version: Version) -> u64 {
        let offset_ms = self.peers.clock.offset_ms(version.node()).unwrap_or(0);
        hlc_ms(version.hlc()).saturating_add_signed(offset_ms.saturating_neg())
    }

    /// Whoever is logged in stays so when a password changes. That is not for those who came after the change,
    /// and were let in because this node had not heard of it. `times` tell when each user was changed.
    fn check_late_logins(&mut self, now: Now, times: &BTreeMap<Box<[u8]>, u64>) {
        let (mut outdated, mut logged_out) = (Vec::new(), Vec::new());
        for (link, Client { connection, client_info, proof, .. }) in self.clients.table.iter_mut() {
            let (login, facts) = (connection.login(), client_info.login);
            let name = match (login, &*proof) {
                (Login::Nobody, Some(Proof::User(name))) => name.as_bytes(),
                (Login::Nobody, _) => DEFAULT_USER,
                _ => login.name(),
            };
            let is_late = |changed_ms: &u64| facts.at_ms.is_none_or(|at_ms| at_ms > *changed_ms);
            if !times.get(name).is_some_and(is_late) || connection.serves_only_pages() {
                continue;
            }
            if connection.last().is_none() && facts.password.is_none() {
                // It has done nothing yet, so it begins anew.
                let was_in = *login != Login::Nobody;
                connection.set_login(self.clients.accounts.first_login(proof.as_ref()));
                client_info.is_let_in = false;
                logged_out.extend(was_in.then_some(link));
            } else if !self.clients.accounts.still_admits(login, &facts, proof.as_ref()) {
                outdated.push(link);
            }
        }
        logged_out.into_iter().for_each(|link| self.expect_login(now, link));
        if !outdated.is_empty() {
            let clients = outdated.len();
            tracing::warn!(clients, "clients closed: they logged in by rules that were outdated");
        }
        outdated.into_iter().for_each(|link| self.close_client(link));
    }

    /// The rules of all users, as ACL LIST shows them.
    pub fn users(&self) -> Vec<Vec<u8>> {
        self.clients.accounts.users.lines().collect()
    }

    /// Whether a link speaks as a member's.
    pub fn takes_for_member(&self, link: LinkId) -> bool {
        self.links.peer(link).is_some()
    }

    /// The other side of an accepted link has proved who it is. This comes before its first byte.
    pub fn handle_proved(&mut self, link: LinkId, proof: &Proof) {
        let Some(Client { connection, proof: known, client_info, .. }) =
            self.clients.table.get_mut(link)
        else {
            return;
        };
        if let Proof::User(name) = proof {
            connection.set_login(self.clients.accounts.first_login(Some(proof)));
            if *connection.login() == Login::Nobody
                && client_info.since >= self.clients.accounts.quiet_until
            {
                self.clients.accounts.quiet_until = client_info.since + WARNING_PAUSE;
                tracing::warn!(user = ?name, "certificate of an unknown or disabled user: the client needs AUTH");
            }
        }
        *known = Some(proof.clone());
    }

    /// Whether a client is refused because it comes from another host, and anybody could do everything.
    pub(crate) fn is_unprotected(&self, from: IpAddr, proof: Option<&Proof>) -> bool {
        let is_user = |name: &str| self.clients.accounts.users.proved(name.as_bytes()).is_some();
        !self.setup.access.trusts_network
            && !is_local(from)
            && !matches!(proof, Some(Proof::User(name)) if is_user(name))
            && self.clients.accounts.users.default_user().is_open()
    }
}

/// Whether an address is this machine's own. Simulated clients have none.
pub(crate) fn is_local(from: IpAddr) -> bool {
    from.to_canonical().is_loopback() || from.is_unspecified()
}
