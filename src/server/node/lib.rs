//! One member of a cluster. It owns the client connections, the links to peers, the databases, the membership, and the
//! handling of operator requests. It knows nothing of the operating system: it has no socket, file or thread, and reads
//! the time only through its driver.
//!
//! A driver replays the log ([`Replaying`], `recovered`), then reports events (`handle_*`) in turns.
//! [`turn::finish_turn`] ends each turn: it collects bytes for links, batches for the log and [`Action`]s. The same
//! inputs in the same order always give the same outputs.
//!
//! A [`Node`] consists of components that own their state. Three folders work on all of them and own nothing:
//! `commands` executes the requests of clients, `handlers` passes all other events between the components, and `admin`
//! writes the reports for operators.
//!
//! | component | owns |
//! |---|---|
//! | `setup` | the settings, and the limits that follow from them |
//! | [`connections`] | the connections of clients |
//! | `client` | the requests of clients that wait outside the databases, such as WAIT |
//! | `accounts` | users and stored scripts, and whether this node knows them well enough to admit clients |
//! | `pubsub`, `tracking` | subscribers, and the clients that cache keys |
//! | `replicas` | the Redis replicas that follow this node, and their stream of commands |
//! | the crate [`net`], `peers` | the links between members, and what each member has reported on them |
//! | the crate [`strong`] | the strong databases, on Raft |
//! | the crate [`leaderless`] | the weaker databases, the tables of all databases, and the batches of the log |
//! | the crate [`cluster`] | the members, the identity of the cluster, and whether this node votes |
//! | `checkpoint` | the checkpoint that is queued or in progress |
//! | `damage` | the damage that was found in the files, and whether a checkpoint must replace them |
//! | `dump` | the RDB file in progress, and when the next one is due |
//! | `membership` | the pending requests to change the membership |
//! | `placement`, `preference` | the members' zones and priorities; when the leader hands over because of them |
//! | `failover` | an operator's pending request to transfer the leadership |
//! | `shards` | the links to the leaders of all shards, and the requests that are sent there |
//! | `numbering` | whether the database numbers 1 and 2 are open |
//! | `standby` | the work of the feeder, and the problems that follow from the standing |
//! | `capacity` | memory and disk limits |
//! | `ports` | the ports that emulate Redis Sentinel and Redis Cluster, and how clients reach the members |
//! | `audit` | the flushes and administrative commands that wait for their line in the audit trail |
//! | `monitoring` | counters, latencies, the slow log and MONITOR |
//!
//! [`backup`] merges the data of a cluster's nodes into a backup, and [`lineage`] records what it was restored from.

pub use crate::{
    accounts::acl_file::AclTask,
    busy::{Busy, Interrupt, Task},
    capacity::{
        disk::{Fullness, Space},
        loading::Overflow,
        members::Usage as MemoryUsage,
    },
    checkpoint::CheckpointPart,
    claims::Claims,
    commands::Loading,
    connections::state::Connected,
    driver::{
        Access, Action, Addresses, Append, ClusterOptions, Found, LinkId, NodeConfig, Origin,
        Proof, Refusals, SentinelOptions, UnixSocketOptions,
    },
    dump::{DumpPart, DumpTargets, Dumped},
    handlers::{loading::Replaying, spill::SpillOptions},
    monitoring::{
        expiry::{CertificateEnds, expiry_warning},
        histogram::Histogram,
        history::{ArchiveFailure, ArchiveState, History},
        load::Measured,
    },
    node::Node,
    standby::{FeederFailures, FeederTask, FeederWork},
};
pub use admin::{
    cluster_problems::cluster_problems,
    diagnosis::{OwnStatus, own_status},
};
pub use cluster::{Advice, Remedy, discovery};
pub use strong::{LogRead, OriginId, RequestId, RequestWatcher, Sender};

pub mod backup;
pub mod connections;
pub mod lineage;
pub mod turn;
pub mod wire;

mod accounts;
mod admin;
mod audit;
mod busy;
mod capacity;
mod checkpoint;
mod claims;
mod client;
mod commands;
mod damage;
mod driver;
mod dump;
mod failover;
mod handlers;
mod membership;
mod monitoring;
mod node;
mod numbering;
mod pace;
mod peers;
mod placement;
mod ports;
mod preference;
mod pubsub;
mod replicas;
mod tracking;

mod refusal;

mod reply_to;
mod setup;
mod shards;
mod standby;
