//! Changes this node's records in the users database, which holds users, scripts and `notify-keyspace-events`.
//!
//! With one shard, the client's node makes the changes. With several, the leader of the first shard does
//! (`shards/catalog`), and the nodes of the other shards use the [`Catalog`] that it logs.

use std::{fmt, sync::Arc};

use super::{Accounts, events, is_user};
use crate::{capacity::disk::Fullness, connections::Connections, hlc_ms, numbering};
use base::{
    record::{
        Db, VALUE_SIZE_MAX, Version,
        fields::{Body, Fields},
    },
    shards::Catalog,
    time::Now,
};
use data::{
    acl::{DEFAULT_USER, User},
    command::{
        op::{Action, Answer, Op},
        parameters::Settings,
        script,
    },
    messages::Events,
};
use leaderless::Replica;

/// Key of a record in the first shard whose version is that of the last SCRIPT FLUSH.
pub(crate) const FLUSHED: &[u8] = b"\0flushed ";
/// Key of a record outside the first shard that holds the newest catalog that a member has received.
pub(crate) const CATALOG: &[u8] = b"\0roster ";

const LOCKS_OUT: &str = "ERR this would leave no user who can log in and run ACL SETUSER, and users outlive a \
    restart; first create one, as in ACL SETUSER admin on >password ~* +@all";
const NO_ROOM: &str = "ERR with several shards the rules of all users may take 1 MiB; delete some users, which \
    makes room once all members of shard 0 are up";

/// A cluster-wide change that a client can request.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    DeleteUsers(Vec<Box<[u8]>>),
    Events(Events),
    FlushScripts,
    LoadScript(Arc<[u8]>),
    SetUser {
        name: Box<[u8]>,
        rules: Vec<Box<[u8]>>,
    },
    /// Whether the numbers 1 and 2 are to name strong databases.
    StrongDatabases(bool),
}

/// Prints no fields, because ACL rules may contain passwords.
impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Change")
    }
}

impl Change {
    /// Returns the keys of the records that a catalog must contain before the change is confirmed. For SCRIPT LOAD that
    /// is `FLUSHED`, so that an earlier flush can't take effect after the load.
    pub(crate) fn keys(&self) -> Vec<&[u8]> {
        match self {
            Self::DeleteUsers(names) => names.iter().map(|name| &**name).collect(),
            Self::Events(_) => vec![events::KEY],
            Self::FlushScripts | Self::LoadScript(_) => vec![FLUSHED],
            Self::SetUser { name, .. } => vec![name],
            Self::StrongDatabases(_) => vec![numbering::SWITCHED_KEY],
        }
    }
}

/// The parts of a node that are needed to change the users database.
#[derive(Debug)]
pub(crate) struct CatalogWriter<'a> {
    pub(crate) now: Now,
    pub(crate) accounts: &'a mut Accounts,

    pub(crate) replica: &'a mut Replica,
    pub(crate) settings: &'a mut Settings,
    /// How full the disk is, which decides whether scripts are stored as records.
    pub(crate) fullness: Fullness,
}

/// Changes of users and keyspace events.
impl CatalogWriter<'_> {
    /// Makes a change, and sends the result to all members. The rules of a user may grow by `room` bytes.
    pub(crate) fn carry_out(&mut self, change: &Change, room: usize) -> Answer<'static> {
        match change {
            Change::DeleteUsers(names) => self.delete_users(names),
            Change::Events(events) => self.set_events(*events),
            Change::FlushScripts => match self.flush_scripts() {
                Answer::Ok => self.write(&Op::set(FLUSHED, b"")),
                refusal => refusal,
            },
            Change::LoadScript(text) => self.load_script(script::hash(text), text),
            Change::SetUser { name, rules } => self.set_user(name, rules, room),
            Change::StrongDatabases(all) => self.set_strong_databases(*all),
        }
    }

    pub(crate) fn write(&mut self, op: &Op<'_>) -> Answer<'static> {
        self.replica.perform(self.now, Db::USERS, op)
    }

    fn set_user(&mut self, name: &[u8], rules: &[Box<[u8]>], room: usize) -> Answer<'static> {
        let held = self.accounts.users.get(name);
        let size_before = held.map_or(0, |user| name.len() + user.rules().len());
        let mut user = held.map_or_else(|| User::new(name), |user| (**user).clone());
        if let Err(wrong) = user.apply(rules.iter().map(|rule| &**rule)) {
            return Answer::Error(format!("ERR {wrong}").into());
        }
        if let Some(refusal) = self.users_refusal(|other| other == name, Some(&user)) {
            return refusal;
        }
        let rules = user.rules();
        if (name.len() + rules.len()).saturating_sub(size_before) > room {
            return Answer::Error(NO_ROOM.into());
        }
        let answer = self.write(&Op::set(name, &rules));
        if matches!(answer, Answer::Ok) {
            // The next request of the connection may need the change.
            self.accounts.users.put(user);
            self.settings.has_password = self.accounts.has_password();
        }
        answer
    }

    fn delete_users(&mut self, names: &[Box<[u8]>]) -> Answer<'static> {
        let goes = |name: &[u8]| names.iter().any(|gone| **gone == *name);
        if goes(DEFAULT_USER) {
            return Answer::Error("ERR The 'default' user cannot be removed".into());
        }
        if let Some(refusal) = self.users_refusal(goes, None) {
            return refusal;
        }
        let mut deleted = 0;
        for name in names.iter().filter(|name| is_user(name)) {
            match self.write(&Op::new(name, Action::Delete)) {
                Answer::Integer(count) => {
                    self.accounts.users.remove(name);
                    deleted += count;
                }
                refusal => return refusal,
            }
        }
        Answer::Integer(deleted)
    }

    /// Returns an error if the users that `goes` selects may not be removed, or replaced by `new`.
    fn users_refusal(
        &self,
        goes: impl Fn(&[u8]) -> bool,
        new: Option<&User>,
    ) -> Option<Answer<'static>> {
        let (users, by_certificate) =
            (&self.accounts.users, self.accounts.access.asks_certificates);
        // If everybody is locked out already, a client that is still connected may make any change, so that it can
        // restore access.
        let locks_out = users.would_lock_out(goes, new, by_certificate)
            && !users.would_lock_out(|_| false, None, by_certificate);
        let refusal = self.accounts.change_refusal(self.replica);
        refusal.or_else(|| locks_out.then(|| Answer::Error(LOCKS_OUT.into())))
    }

    fn set_strong_databases(&mut self, all_are_strong: bool) -> Answer<'static> {
        let op = Op::set(numbering::SWITCHED_KEY, numbering::name(all_are_strong).as_bytes());
        self.accounts.change_refusal(self.replica).unwrap_or_else(|| self.write(&op))
    }

    pub(crate) fn set_events(&mut self, events: Events) -> Answer<'static> {
        let letters = events.to_string();
        let op = match events {
            Events::NONE => Op::new(events::KEY, Action::Delete),

            _ => Op::set(events::KEY, letters.as_bytes()),
        };
        match self.write(&op) {
            refusal @ Answer::Error(_) => refusal,
            _ => Answer::Ok,
        }
    }
}

/// Methods for nodes of the first shard.
impl CatalogWriter<'_> {
    pub(crate) fn version(&self, key: &[u8]) -> Version {
        self.replica.store.get(Db::USERS, key).map_or(Version::NONE, |record| record.version)
    }

    /// Returns the keys of the catalog entries that are newer than this node's records.
    fn lacking<'r>(&self, catalog: &'r Catalog) -> impl Iterator<Item = &'r [u8]> {
        let lacks = |key: &&[u8]| match self.replica.store.get(Db::USERS, key) {
            Some(record) => record.version < catalog.version(key),
            None => {
                catalog.value(key).is_some()
                    && !self.replica.watermarks().is_dead(catalog.version(key))
            }
        };
        catalog.entries.keys().map(|key| &**key).filter(lacks)
    }

    pub(crate) fn has_all_of(&self, catalog: &Catalog) -> bool {
        self.lacking(catalog).next().is_none()
    }

    /// On the leader: repeats the changes that an earlier leader has logged in `catalog`, and that this node's records
    /// lack.
    pub(crate) fn redo(&mut self, catalog: &Catalog) {
        for key in Vec::from_iter(self.lacking(catalog)) {
            if self.replica.is_clean()
                && self.replica.witness(self.now, catalog.version(key)).is_ok()
            {
                self.write(&match catalog.value(key) {
                    Some(value) => Op::set(key, value),
                    None => Op::new(key, Action::Delete),
                });
            }
        }
    }

    /// On the leader: returns the last catalog with this node's records merged in. The result keeps the number of
    /// `last`.
    pub(crate) fn catalog_after(&self, last: &Catalog) -> Catalog {
        let mut next = last.clone();
        next.initial = self.accounts.users.initial().rules().into();
        next.entries.retain(|key, entry| !self.replica.is_dead(Db::USERS, key, entry.version));
        for record in self.replica.store.records(Db::USERS) {
            let is_setting = [events::KEY, FLUSHED].contains(&record.key)
                || numbering::KEYS.contains(&record.key);
            if is_user(record.key) || is_setting {
                next.merge(record.key, record.version, record.value);
            }
        }
        next
    }
}

/// Methods for nodes outside the first shard.
impl CatalogWriter<'_> {
    /// Switches to `catalog`: applies its users, its keyspace events and its last SCRIPT FLUSH.
    pub(crate) fn follow(&mut self, catalog: &Arc<Catalog>, table: &mut Connections) {
        let (before, flushed) = (self.accounts.catalog().cloned(), catalog.version(FLUSHED));
        self.accounts.follow(self.now, catalog, table);
        self.settings.has_password = self.accounts.has_password();
        self.settings.events = events::current(self.accounts, &self.replica.store);
        if before.is_some_and(|before| before.version(FLUSHED) < flushed) {
            self.flush_scripts_of(hlc_ms(flushed.hlc()));
        }
    }

    pub(crate) fn stored_catalog(&self) -> Option<Catalog> {
        Catalog::decode(&mut Fields::of(self.replica.store.get(Db::USERS, CATALOG)?.value?))
    }

    /// Writes the current catalog to its record, unless the record is up to date. Members that start or join thus get
    /// it with the users. If the write is not possible now, [`Accounts::is_dirty`] stays set.
    pub(crate) fn store_catalog(&mut self) {
        let Some(catalog) = self.accounts.catalog().cloned() else { return };
        let mut bytes = Vec::new();
        catalog.encode(Body::of(&mut bytes));
        let stored = self.replica.store.get(Db::USERS, CATALOG).and_then(|record| record.value);
        let is_due = stored != Some(&bytes) && bytes.len() <= VALUE_SIZE_MAX;
        self.accounts.is_dirty = is_due && self.write(&Op::set(CATALOG, &bytes)) != Answer::Ok;
    }
}
