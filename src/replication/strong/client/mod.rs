//! The requests of this node's clients, from their submission to their replies.
//!
//! | module | what it owns |
//! |---|---|
//! | `submission` | a request as the node submits it |
//! | `session` | the queue of one client: its batches, and the attempt to run the first of them |
//! | `sessions` | the sessions of all clients, listed by the state of their attempt |
//! | `plan` | where the next attempt runs |
//! | `follower` | a follower's attempts: reads under a lease, and the replies that it finds in the log |
//! | `forwarding` | attempts that go to the leader, or to the router of a cluster with shards |
//! | `attempts` | when an attempt has succeeded, is retried, or fails |
//! | `reads`, `export` | attempts that read this node's tables; those for a backup |
//! | `postponed` | reads that wait for the memory of their replies |
//! | `leased` | the unapplied changes that a follower's reads under a lease must avoid |
//! | `spread` | how many members hold a write that another shard has acknowledged |

pub(crate) mod attempts;
pub(crate) mod export;
pub(crate) mod follower;
pub(crate) mod forwarding;
pub(crate) mod leased;
pub(crate) mod plan;
pub(crate) mod postponed;
pub(crate) mod reads;
pub(crate) mod session;
pub(crate) mod sessions;
pub(crate) mod spread;
pub(crate) mod submission;
