//! The users of the cluster as this node knows them, and who its connections are.
//!
//! Each user is a record of its own database, whose value is the user's rules. So a change reaches all
//! nodes as a write in database 2 does, and of two changes of one user the later one wins.

use std::{collections::BTreeMap, net::IpAddr};

use xxhash_rust::xxh3::xxh3_128;

use crate::{
    Access, Found, LinkId, Proof,
    client::{
        admission::{Admission, Stage},
        connections::Connections,
        default_user::{self, Pending},
        state::{Client, LoginFacts},
        strangers::Strangers,
    },
    hlc_ms,
    peers::Peers,
};
use base::{
    record::{Db, Record, Version},
    time::{Instant, Millis, Now},
};
use data::{
    acl::{DEFAULT_USER, Login, PasswordHash, Passwords, User, Users},
    command::parameters::Settings,
    store::Store,
};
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
    pub(crate) strangers: Strangers,
    pub(super) access: Access,
    pub(super) pending: Pending,
    /// The start has found that any part of the disk may be lost.
    pub(super) is_damaged: bool,
    /// By stored user: a hash of its name and version.
    hashes: BTreeMap<Box<[u8]>, u128>,
    /// The exclusive or of them.
    digest: u128,
    quiet_until: Instant,
}

impl Accounts {
    pub(crate) fn new(admission: Admission, access: Access) -> Self {
        Self {
            users: Users::default(),
            passwords: Passwords::new([0; 32]),
            admission,
            access,
            pending: Pending::default(),
            strangers: Strangers::default(),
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

    /// The password of the file.
    pub(crate) fn set_password(&mut self, password: &[u8], store: &Store, settings: &mut Settings) {
        self.users.set_initial(Some(password));
        self.pending.password = Some(PasswordHash::of(password));
        if !default_user::is_stored(store) {
            self.users.remove(DEFAULT_USER);
            settings.has_password = true;
        }
    }

    pub(crate) const fn reset_default_user(&mut self) {
        self.pending.reset = true;
        self.admission.trust_disk();
    }

    /// The other side of a link has proved who it is.
    pub(crate) fn on_proved(&mut self, link: LinkId, proof: &Proof, table: &mut Connections) {
        table.change(link, |Client { connection, proof: known, client_info, .. }| {
            if let Proof::User(name) = proof {
                connection.set_login(self.first_login(Some(proof)));
                if *connection.login() == Login::Nobody && client_info.since >= self.quiet_until {
                    self.quiet_until = client_info.since + WARNING_PAUSE;
                    tracing::warn!(user = ?name, "certificate of an unknown or disabled user: the client needs AUTH");
                }
            }
            *known = Some(proof.clone());
        });
    }

    /// Whether a client comes from another host, and anybody could do everything.
    pub(super) fn is_unprotected(&self, client: &Client) -> bool {
        let is_user = |name: &str| self.users.proved(name.as_bytes()).is_some();
        !self.access.trusts_network
            && !is_local(client.client_info.addresses.from.ip())
            && !matches!(&client.proof, Some(Proof::User(name)) if is_user(name))
            && self.users.default_user().is_open()
    }

    /// Reads the rules of users that have changed, and applies them to open connections.
    pub(super) fn read_changed(
        &mut self,
        now: Now,
        names: impl IntoIterator<Item = Box<[u8]>>,
        store: &Store,
        peers: &Peers,
        table: &mut Connections,
    ) {
        let mut times = BTreeMap::new();
        for name in names {
            let record = store.get(Db::USERS, &name);
            // What a client of this node has changed is in the list of users already.
            if self.read(&name, record) {
                times.insert(name, record.map_or(0, |record| time_of(record.version, peers)));
            }
        }
        self.check_late_logins(now, &times, table);
        let mut gone = Vec::new();
        table.change_all(|link, Client { connection, .. }| {
            match self.users.renewed(connection.login()) {
                Some(login) => connection.set_login(login),
                None => gone.push(link),
            }
        });
        for link in gone {
            // Whoever has deleted itself gets its reply first.
            table.shut(link);
            if table.get(link).is_some_and(|client| client.connection.is_finished()) {
                table.close(link);
            }
        }
    }

    /// Whoever is logged in stays so when a password changes. That is not for those who came after the change,
    /// and were let in because this node had not heard of it. `times` tell when each user was changed.
    fn check_late_logins(
        &mut self,
        now: Now,
        times: &BTreeMap<Box<[u8]>, u64>,
        table: &mut Connections,
    ) {
        let (mut outdated, mut logged_out) = (Vec::new(), Vec::new());
        table.change_all(|link, Client { connection, client_info, proof, .. }| {
            let (login, facts) = (connection.login(), client_info.login);
            let name = match (login, &*proof) {
                (Login::Nobody, Some(Proof::User(name))) => name.as_bytes(),
                (Login::Nobody, _) => DEFAULT_USER,
                _ => login.name(),
            };
            let is_late = |changed_ms: &u64| facts.at_ms.is_none_or(|at_ms| at_ms > *changed_ms);
            if !times.get(name).is_some_and(is_late) || connection.serves_only_pages() {
                return;
            }
            if connection.last().is_none() && facts.password.is_none() {
                // It has done nothing yet, so it begins anew.
                let was_in = *login != Login::Nobody;
                connection.set_login(self.first_login(proof.as_ref()));
                client_info.is_let_in = false;
                logged_out.extend(was_in.then_some(link));
            } else if !self.still_admits(login, &facts, proof.as_ref()) {
                outdated.push(link);
            }
        });
        logged_out.into_iter().for_each(|link| self.strangers.expect_login(now, link, table));
        if !outdated.is_empty() {
            let clients = outdated.len();
            tracing::warn!(clients, "clients closed: they logged in by rules that were outdated");
        }
        outdated.into_iter().for_each(|link| table.close(link));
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

/// When a version was assigned, by this node's clock.
fn time_of(version: Version, peers: &Peers) -> u64 {
    let offset_ms = peers.clock.offset_ms(version.node()).unwrap_or(0);
    hlc_ms(version.hlc()).saturating_add_signed(offset_ms.saturating_neg())
}

/// Whether an address is this machine's own. Simulated clients have none.
pub(crate) fn is_local(from: IpAddr) -> bool {
    from.to_canonical().is_loopback() || from.is_unspecified()
}
