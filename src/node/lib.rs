//! One member of a cluster. It owns the connections of clients, the links to peers, databases 0, 1 and 2,
//! the members, and what operators ask. It knows nothing of the operating system: it has no socket, file
//! or thread, and reads the time only through its driver.
//!
//! A driver replays the log (`recover`, `recovered`), then reports what happens (`handle_*`) in turns.
//! [`turn::finish_turn`] ends each turn: it takes bytes for links, batches for the log and [`Action`]s. The
//! same inputs in the same order always give the same outputs.
//!
//! A [`Node`] holds parts that own their state. It only routes between them, in these files:
//!
//! | file | routes |
//! |---|---|
//! | `node` | the inputs and outputs of a driver |
//! | `serving` | the bytes of clients |
//! | `busy` | long turns, of this node and of others |
//! | `postponing` | the deadlines that those turns delay |
//! | `discovery` | the questions of clients that look for a node |
//! | `leadership` | the requests of operators to move the leadership |
//! | `dispatch` | the frames of peers ([`wire`]) |
//! | `heartbeats` | their heartbeats, and the health that they report |
//! | `events` | what concerns several parts: a lost link, a new map, the loss of the vote |
//! | `sharding` | the links to other shards |
//! | `sharing` | the users and scripts that all shards have in common |
//! | `sharded_levels` | databases 1 and 2 with several shards |
//! | `renumbering` | what the numbers 1 and 2 name |
//! | `steps` | timers, and the end of a turn |
//! | `durable` | a start, the log and checkpoints |
//!
//! | part | owns |
//! |---|---|
//! | `client` | the connections of clients ([`conn`]), their users, and their requests outside the databases |
//! | `links`, `congestion`, `peers` | the links between members, and what this node knows of each member |
//! | `replica` | this node's copy of the data, and its way to the log |
//! | `strong` | the strong databases, on Raft |
//! | `quorum` | the operations of database 1 |
//! | `deadlines` | how long the requests of both wait for a majority and for progress |
//! | `voting`, `recovery` | whether this node votes, and the way there |
//! | `membership` | changes of the members |
//! | `failover` | an operator's request to move the leadership, until it is over |
//! | `shards` | the links to the leaders of all shards, and the requests that go there |
//! | `numbering` | whether databases 1 and 2 are strong |
//! | `capacity` | the limits of memory and disk |
//! | `directory` | how clients reach the members |
//! | `sentinel` | the port at which clients ask which node to use |
//! | `cluster` | the port that looks like Redis Cluster |
//! | `admin` | what the node counts and tells about itself |
//!
//! [`backup`] merges what the nodes of a cluster show.

pub use crate::{
    admin::{
        expiry::{CertificateEnds, expiry_warning},
        histogram::Histogram,
        load::Measured,
    },
    busy::Busy,
    capacity::disk::{Fullness, Space},
    claims::Claims,
    client::state::Connected,
    driver::{
        Access, Action, Addresses, Append, ClusterOptions, Found, LinkId, LogRead, NodeConfig,
        Origin, Proof, SentinelOptions,
    },
    node::Node,
    numbering::StrongDatabases,
    replica::{checkpoint::ImagePart, hlc_ms},
    strong::{RequestId, RequestWatcher},
};

pub mod backup;
pub mod conn;
pub mod turn;
pub mod wire;

mod admin;
mod busy;
mod capacity;
mod chains;
mod claims;
mod client;
mod cluster;
mod congestion;
mod ctx;
mod deadlines;
mod directory;
mod discovery;
mod dispatch;
mod driver;
mod durable;
mod events;
mod failover;
mod heartbeats;
mod inflight;
mod leadership;
mod links;
mod loss;
mod membership;
mod node;
mod numbering;
mod peers;
mod postponing;
mod quorum;
mod recovery;
mod relays;
mod renumbering;
mod replica;
mod reply_to;
mod sentinel;
mod serving;
mod setup;
mod sharded_levels;
mod sharding;
mod shards;
mod sharing;
mod steps;
mod strong;
mod voting;
