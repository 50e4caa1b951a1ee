//! The Raft log of this member: how it reaches the tables, the disk and followers that are far behind.
//!
//! | module | what it owns |
//! |---|---|
//! | `replicator` | the `Replicator`, which holds the other parts, and the links to the other members |
//! | `raft_log` | Raft, the next entry of a leader, and whether the tables match the log |
//! | `status` | how far this member and its followers have got |
//! | `applied` | which entries are applied to the tables, and a leader's undo information |
//! | `detached` | the entries on disk that damage has cut off from the log |
//! | `disk` | what the disk has, and the replay at startup |
//! | `writes` | log writes and checkpoints |
//! | `elections` | whether a majority is electing a leader, and for how long that has failed |
//! | `log_reader` | the search for entries on disk, for followers that are far behind |
//! | `read_pace` | how much of the log is read at a time for them |
//! | `merge` | the exchange of detached entries before a disaster recovery start |
//! | `snapshots` | snapshots for followers that are still further behind |
//! | `term_starts` | which followers have got the list by which they compare their logs with the leader's |

mod applied;
pub(crate) mod detached;
pub(crate) mod disk;
pub(crate) mod elections;
pub(crate) mod log_reader;
pub(crate) mod merge;
pub(crate) mod raft_log;
mod read_pace;
pub(crate) mod replicator;
pub(crate) mod snapshots;
pub(crate) mod status;
pub(crate) mod term_starts;
mod writes;

pub use applied::changes_between;
