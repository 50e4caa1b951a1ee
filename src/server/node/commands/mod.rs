//! Executes the requests that a [connection](crate::connections) has parsed.
//!
//! [`dispatch`] finds the command of a request, and sends the request one of three ways:
//!
//! | request | goes to |
//! |---|---|
//! | about keys in a strong database, or PUBLISH | [`strong`], which queues it for the Raft leader |
//! | about keys in a weaker database | [`leaderless`] |
//! | about the connection, the node or the cluster | the function in its row of [`table`] |
//!
//! Between MULTI and EXEC, [`transaction`] queues the request instead. [`access`] checks every request against the
//! user's ACL rules and the limits on memory and disk, and [`audit`] enters some requests into the audit trail.
//!
//! To add a server command, describe it in the command table of the `data` crate, which gives it its arity, flags and
//! help. Then write a function in the file of its family, and name the function in [`table`].

mod access;
mod audit;
mod call;
mod closed_numbers;
mod dispatch;
mod last_line;
mod leaderless;
mod loading;
mod outages;
mod pages;
mod strong;
mod table;
mod transaction;

// The families of server commands.
mod acl;
mod client;
mod cluster;
mod config;
mod connection;
mod debug;
mod history;
mod hot_keys;
mod introspection;
mod monitoring;
mod multi;
mod pause;
mod persistence;
mod pubsub;
mod replication;
mod scripting;
mod topology;

pub(crate) use call::Call;
pub(crate) use config::{NOT_ALONE, finish_set as finish_config_set};
pub(crate) use leaderless::finish as finish_fan_out;
pub use loading::Loading;
pub(crate) use replication::master_at;

#[cfg(test)]
mod tests;
