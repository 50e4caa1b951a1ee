//! Follows a source that forbids PSYNC, by copying each key again that a keyspace event names.
//!
//! `docs/internals/moving.md#keyspace-events` has the rules. `--follow` and `--cut-over` both run a [`Tracker`].
//!
//! | module | what it owns |
//! |---|---|
//! | `subscription` | the events of each primary |
//! | `counters` | the figures of INFO, which reveal the changes that have no event |
//! | `classes` | which command has which events |
//! | `listener` | those three together: what has changed, and what may have been missed |
//! | `backlog` | the changed keys that have to wait |
//! | `pass` | a scan for the keys that differ |
//! | `copier` | reading keys, and writing them to the target |
//! | `claim` | the positions that say which process writes to the target |

mod backlog;
pub(crate) mod claim;
mod classes;
mod copier;
mod counters;
mod listener;
mod pass;
mod permissions;
mod subscription;
mod tracker;

pub(crate) use tracker::{Connections, Tracker};

/// A database of the source, and the name of a key.
type Key = (u64, Vec<u8>);
