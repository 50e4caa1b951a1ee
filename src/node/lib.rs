//! One member of a cluster. It owns the client connections, the links to peers, the databases, the membership, and the
//! handling of operator requests. It knows nothing of the operating system: it has no socket, file or thread, and reads
//! the time only through its driver.
//!
//! A driver replays the log (`recover`, `recovered`), then reports events (`handle_*`) in turns. [`turn::finish_turn`]
//! ends each turn: it collects bytes for links, batches for the log and [`Action`]s. The same inputs in the same order
//! always give the same outputs.
//!
//! A [`Node`] consists of components that own their state. The folder `commands` executes the requests of
//! clients, and the folder `handlers` passes all other events between the components.
//!
//! | component | owns |
//! |---|---|
//! | `client` | client connections ([`conn`]), their users, and their requests that wait outside the databases |
//! | [`net`], `peers` | the links between members, and what this node knows of each member |
//! | `replica` | this node's copy of the data, and the logging of its changes |
//! | `strong` | the strong databases, on Raft |
//! | `quorum` | the operations of database 1 |
//! | the crate `cluster` | the members, the identity of the cluster, and whether this node votes |
//! | `membership` | the pending requests to change the membership |
//! | `failover` | an operator's pending request to transfer the leadership |
//! | `shards` | the links to the leaders of all shards, and the requests that are sent there |
//! | `numbering` | whether databases 1 and 2 are strong |
//! | `capacity` | memory and disk limits |
//! | `ports` | the ports that emulate Redis Sentinel and Redis Cluster, and how clients reach the members |
//! | `admin` | the node's statistics and status reports |
//!
//! [`backup`] merges the data of a cluster's nodes into a backup.

pub use crate::{
    busy::Busy,
    capacity::disk::{Fullness, Space},
    checkpoint::CheckpointPart,
    claims::Claims,
    commands::Loading,
    connections::state::Connected,
    driver::{
        Access, Action, Addresses, Append, ClusterOptions, Found, LinkId, NodeConfig, Origin,
        Proof, SentinelOptions,
    },
    monitoring::{
        expiry::{CertificateEnds, expiry_warning},
        histogram::Histogram,
        load::Measured,
    },
    node::Node,
    numbering::StrongDatabases,
};
pub use leaderless::hlc_ms;
pub use strong::{LogRead, OriginId, RequestId, RequestWatcher, Sender};

pub mod backup;
pub mod conn;
pub mod turn;
pub mod wire;

mod accounts;
mod admin;
mod busy;
mod capacity;
mod checkpoint;
mod claims;
mod client;
mod commands;
mod connections;
mod driver;
mod failover;
mod handlers;
mod membership;
mod monitoring;
mod node;
mod numbering;
mod peers;
mod ports;
mod pubsub;
mod tracking;

mod refusal;

mod reply_to;
mod setup;
mod shards;
