//! The ACL users and cluster-wide settings in a backup (`--with-users`).
//!
//! They are records of the users database, as in a node's log, so a node that starts from the backup simply has them.
//! The record of `notify-keyspace-events` is always written, even if it is empty. It thus tells a backup of a cluster
//! without users from one that was taken without them.

use std::{collections::BTreeMap, io};

use base::{
    record::{
        Db, NodeId, Record, Version,
        fields::{Body, Fields},
    },
    shards::{Catalog, ShardId, USERS_KEY},
};
use client::{Connection, Value};
use data::acl::{DEFAULT_USER, following_password_file};
use log::Entry;
use node::backup::{EVENTS_KEY, RESET_KEY, Replay, is_user};

/// The name of the setting in CONFIG.
pub(crate) const EVENTS: &str = "notify-keyspace-events";

/// The users and settings, by the key of their record.
#[derive(Clone, Debug, Default)]
pub(crate) struct Accounts {
    records: BTreeMap<Box<[u8]>, Stored>,
}

#[derive(Clone, Debug)]
struct Stored {
    version: Version,
    /// `None` for a tombstone.
    value: Option<Box<[u8]>>,
}

impl Accounts {
    /// Asks a node. The default user is left out while it has no stored rules, and is marked while its password comes
    /// from `--password-file`. A release that does not report this has its default user saved.
    pub(super) fn fetch(connection: &mut Connection) -> io::Result<Self> {
        let (mut accounts, info) = (Self::default(), connection.call(&["INFO", "clients"])?);
        let stored = info.info_field("default_user_stored");
        for (name, rules) in listed_users(&connection.call_checked(&["ACL", "LIST"])?) {
            match stored.filter(|_| name == DEFAULT_USER) {
                Some("0") => {}
                Some("rules") => {
                    accounts.merge(name, Version::NONE, Some(&following_password_file(rules)))
                }
                Some(_) | None => accounts.merge(name, Version::NONE, Some(rules)),
            }
        }
        let setting = connection.call_checked(&["CONFIG", "GET", EVENTS])?;
        accounts.merge(EVENTS_KEY, Version::NONE, setting.field(EVENTS).and_then(Value::text));
        Ok(accounts)
    }

    /// Returns the users and settings of a directory with these records, whose Raft log was replayed into `strong`.
    pub(super) fn of_replay(&self, strong: &Replay) -> Self {
        match strong.sharded().filter(|state| state.me != ShardId::FIRST) {
            Some(state) => Self::of_catalog(&state.assignment.catalog),
            None => self.with_logged(&strong.users().catalog),
        }
    }

    /// Returns the encoded users of the Raft log with their stamp, if these accounts come from there.
    pub(super) fn logged(&self) -> Option<&[u8]> {
        self.records.get(USERS_KEY)?.value.as_deref()
    }

    /// Returns what a shard has received from the first shard.
    fn of_catalog(catalog: &Catalog) -> Self {
        let mut accounts = Self::default();
        for (key, entry) in &catalog.entries {
            accounts.merge(key, entry.version, entry.value.as_deref());
        }
        accounts
    }

    /// Returns the users and settings of a directory with these records, whose Raft log has the users `logged`. The
    /// copy of those in a record may be newer.
    fn with_logged(&self, logged: &Catalog) -> Self {
        let fields = |key| self.records.get(key)?.value.as_deref().map(Fields::of);
        let copy = fields(USERS_KEY).and_then(|mut fields| Catalog::decode(&mut fields));
        let newest = copy.as_ref().filter(|copy| copy.number > logged.number).unwrap_or(logged);
        if newest.number == 0 {
            return self.clone();
        }
        let (mut newest, mut encoded) = (newest.clone(), Vec::new());
        if fields(RESET_KEY).and_then(|mut fields| fields.version())
            == Some(newest.version(DEFAULT_USER))
        {
            newest.entries.remove(DEFAULT_USER);
        }
        let mut accounts = Self::of_catalog(&newest);
        newest.encode(Body::of(&mut encoded));
        accounts.records.insert(
            USERS_KEY.into(),
            Stored { version: Version::NONE, value: Some(encoded.into()) },
        );
        accounts.merge(EVENTS_KEY, Version::NONE, self.events());
        accounts
    }

    /// Applies an entry of a log or a backup, if it is about a user or a setting.
    pub(super) fn take(&mut self, entry: Entry<'_>) {
        match entry {
            Entry::Record(Record { db: Db::USERS, key, version, value, .. }) => {
                self.merge(key, version, value);
            }
            Entry::Drop { db: Db::USERS, key, version }
                if self.records.get(key).is_some_and(|stored| stored.version == version) =>
            {
                self.records.remove(key);
            }
            _ => {}
        }
    }

    fn merge(&mut self, key: &[u8], version: Version, value: Option<&[u8]>) {
        let is_newer = self.records.get(key).is_none_or(|stored| stored.version < version);
        if is_newer && (is_user(key) || [EVENTS_KEY, RESET_KEY, USERS_KEY].contains(&key)) {
            self.records.insert(key.into(), Stored { version, value: value.map(Box::from) });
        }
    }

    /// Returns the entries for a backup that began at this time.
    pub(super) fn entries(&self, begun_ms: u64) -> impl Iterator<Item = Entry<'_>> {
        let events = (EVENTS_KEY, self.events().unwrap_or_default());
        self.users().chain([events]).map(move |(key, value)| account_entry(key, value, begun_ms))
    }

    /// Returns the name and the rules of each user, in the order of the names.
    pub(crate) fn users(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let users = self.records.iter().filter(|(key, _)| is_user(key));
        users.filter_map(|(name, stored)| Some((&**name, stored.value.as_deref()?)))
    }

    /// Returns the letters of `notify-keyspace-events`.
    pub(crate) fn events(&self) -> Option<&[u8]> {
        self.records.get(EVENTS_KEY)?.value.as_deref()
    }

    /// Whether the backup was taken without `--with-users`.
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }
}

/// Returns a record of the users database for a backup that began at this time. Its version has the milliseconds
/// unshifted, which is far in the past for a node's clock. So the later of two backups wins, and every change after the
/// restore wins too, even if the clock of the machine that took the backup was ahead.
pub(crate) fn account_entry<'a>(key: &'a [u8], value: &'a [u8], begun_ms: u64) -> Entry<'a> {
    Entry::Record(Record {
        db: Db::USERS,
        key,
        version: Version::at(begun_ms, NodeId(0), 0),
        expires_at_ms: None,
        value: Some(value),
        is_collection: false,
    })
}

/// Returns the name and the rules of each user in a reply to ACL LIST.
pub(crate) fn listed_users(reply: &Value) -> impl Iterator<Item = (&[u8], &[u8])> {
    let lines = if let Value::Array(lines) = reply { lines.as_slice() } else { &[] };
    lines.iter().filter_map(|line| {
        let mut words = line.text()?.splitn(3, |byte| *byte == b' ').skip(1);
        Some((words.next()?, words.next().unwrap_or_default()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_omits_only_the_default_user_that_was_reset() {
        let (reset, later) = (Version::NONE.with_tag(1), Version::NONE.with_tag(2));
        let names = |accounts: Accounts| {
            let names = accounts.users().map(|(name, _)| String::from_utf8_lossy(name));
            names.collect::<Vec<_>>().join(" ")
        };
        let mut logged = Catalog { number: 1, ..Catalog::default() };
        logged.merge(DEFAULT_USER, reset, Some(b"off"));
        logged.merge(b"joe", reset, Some(b"on"));
        let mut records = Accounts::default();
        assert_eq!(names(records.with_logged(&logged)), "default joe");

        records.take(account_entry(RESET_KEY, &reset.to_bits().to_le_bytes(), 1));
        assert_eq!(names(records.with_logged(&logged)), "joe", "the users of the log");

        let mut copy = Vec::new();
        logged.encode(Body::of(&mut copy));
        records.take(account_entry(USERS_KEY, &copy, 1));
        assert_eq!(names(records.with_logged(&Catalog::default())), "joe", "the users of the copy");

        logged.number = 2;
        logged.merge(DEFAULT_USER, later, Some(b"on"));
        assert_eq!(names(records.with_logged(&logged)), "default joe", "a change after the reset");
    }
}
