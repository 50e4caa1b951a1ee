//! What all shards have in common: users, scripts and the keyspace events (`docs/protocol.md#users-of-several-shards`).
//!
//! The first shard is their home. Its leader makes all changes, and logs the users in the plan. Each node gets that on
//! its link to this leader, and fetches the scripts there.
//!
//! | module | what it owns |
//! |---|---|
//! | `message` | what is said about them |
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
    /// No change is given up before this time.
    pub(super) fn postpone(&mut self, until: Instant) {
        self.home.postpone(until);
        self.branch.postpone(until);
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.home.next_timer().into_iter().chain(self.branch.next_timer()).min()
    }
}
