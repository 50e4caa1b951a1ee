//! Which keyspace events the cluster publishes.
//!
//! That is a record in the database of users, under a key that is no user's name. So it is logged, sent to all members
//! and repaired as they are. Its value has the letters of `notify-keyspace-events`.

use crate::client::executor::Executor;
use base::record::Db;
use data::{
    command::op::{Action, Answer, Op},
    messages::Events,
    store::Store,
    tx::NEEDS_UPGRADE,
};

pub(in crate::client) const KEY: &[u8] = b"\0events ";

pub(in crate::client) fn stored(store: &Store) -> Events {
    let letters = store.get(Db::USERS, KEY).and_then(|record| record.value);
    letters.and_then(Events::parse).unwrap_or_default()
}

impl Executor<'_> {
    /// # Errors
    /// If this node can't write now.
    pub(in crate::client) fn store_events(&mut self, events: Events) -> Result<(), String> {
        let letters = events.to_string();
        let op = match events {
            Events::NONE => Op::new(KEY, Action::Delete),
            _ if !self.peers.all_are_upgraded => return Err(NEEDS_UPGRADE.to_owned()),
            _ => Op::set(KEY, letters.as_bytes()),
        };
        match self.local(Db::USERS, &op) {
            Answer::Error(error) => Err(error.into_owned()),
            _ => Ok(()),
        }
    }
}
