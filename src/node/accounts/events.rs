//! Which keyspace events the cluster publishes.
//!
//! The setting is a record in the users database, under a key that can't be a user name. So it is logged, sent to all
//! members and repaired like a script. Its value holds the letters of `notify-keyspace-events`.

use super::Accounts;
use base::record::Db;
use data::{messages::Events, store::Store};

/// The key of the setting's record.
pub const KEY: &[u8] = b"\0events ";

pub(crate) fn current(accounts: &Accounts, store: &Store) -> Events {
    let letters = match accounts.catalog() {
        Some(catalog) => catalog.value(KEY),
        None => store.get(Db::USERS, KEY).and_then(|record| record.value),
    };
    letters.and_then(Events::parse).unwrap_or_default()
}
