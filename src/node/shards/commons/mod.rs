//! State that all shards share: users, scripts and the keyspace event setting
//! (`docs/protocol.md#users-of-several-shards`).
//!
//! The first shard owns this state. Its leader makes all changes, and logs the users as part of the plan (the
//! *roster*). Each node receives the plan on its link to that leader, and fetches the scripts from it.
//!
//! | module | what it owns |
//! |---|---|
//! | `message` | the wire messages |
//! | `home` | at the leader of the first shard: the changes that are not confirmed yet |
//! | `branch` | at each node: the changes of its clients, and the comparison of its scripts |

mod branch;
mod home;
mod message;

pub(super) use message::{Query, Reply};

use base::time::Instant;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Commons {
    pub(super) home: home::Home,
    pub(super) branch: branch::Branch,
}

impl Commons {
    /// Moves the deadlines of pending changes to `until`.
    pub(super) fn postpone(&mut self, until: Instant) {
        self.home.postpone(until);
        self.branch.postpone(until);
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.home.next_timer().into_iter().chain(self.branch.next_timer()).min()
    }
}
