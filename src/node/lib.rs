//! One member of a cluster. It owns the connections of clients, the links to peers, databases 0, 1 and 2,
//! the members, and what operators ask. It knows nothing of the operating system: it has no socket, file,
//! clock or thread.
//!
//! A driver replays the log (`recover`, `recovered`), then reports what happens (`handle_*`) in turns.
//! [`turn::finish_turn`] ends each turn: it takes bytes for links, batches for the log and [`Action`]s. The
//! same inputs in the same order always give the same outputs.
//!
//! Bytes of a client go through [`conn`] to `client`. Frames of a peer ([`wire`]) go through `dispatch` to
//! `peers`, `strong` (the strong databases) or `quorum` (database 1). All of them read and write the `replica`, this
//! node's copy of the data. `timers` has the timers, `durable` the disk, `deliver` the end of a turn, `voting`
//! and `recovery` the way to a vote, `membership` changes of the members, `capacity` the limits of memory and disk,
//! and `admin` what the node tells about itself. `events` tells these parts what concerns several of them.
//! [`backup`] merges what the nodes of a cluster show.

pub use crate::{
    admin::{
        expiry::{CertificateEnds, expiry_warning},
        histogram::Histogram,
        load::Measured,
    },
    capacity::disk::{Fullness, Space},
    claims::Claims,
    client::state::Connected,
    driver::{Access, Action, Addresses, LinkId, NodeConfig, Origin, Proof},
    durable::{Append, Found},
    node::Node,
    replica::{checkpoint::ImagePart, hlc_ms},
};

pub mod backup;
pub mod conn;
pub mod turn;
pub mod wire;

mod admin;
mod capacity;
mod chains;
mod claims;
mod client;

mod consensus;
mod ctx;
mod deliver;
mod dispatch;
mod driver;
mod durable;
mod events;
mod inflight;
mod links;
mod loss;
mod membership;
mod node;
mod peers;
mod quorum;
mod recovery;
mod relays;
mod replica;
mod reply_to;
mod serving;
mod setup;
mod strong;
mod timers;
mod voting;
