//! The links between nodes, and the messages on them. This crate knows the layout of a message, but not what it means.
//! It does no I/O: a driver moves the bytes, and the time is an argument.
//!
//! | item | what it owns |
//! |---|---|
//! | [`Link`] | one connection between members or shards: buffers, framing and signs of life |
//! | [`Dialer`], [`Target`] | the attempts to connect to a member or a shard |
//! | [`Table`] | open links by their ids, and which of them have output |
//! | [`Links`] | the links between members, and their handshakes |
//! | [`LinkPair`] | the two links with one member: when to dial and ping, and the frames queued for them |
//! | [`wire`] | the frames between members, and the versions of the protocol |
//! | [`messages!`], [`codec!`] | the tables from which the type and the codec of every message are derived |
//! | [`encoding`] | the encodings of fields |
//! | [`golden`] | the test that keeps the bytes of a message from changing |
//!
//! Members ping each other with every heartbeat. When to ping a shard is left to the owner of that link: a node has one
//! to each shard, so it pings the idle ones rarely.

pub use dial::{Backoff, DialStep, Dialer, Target};
pub use link::{Input, Link, Priority};
pub use members::{Links, PeerLink, Side};
pub use pair::LinkPair;
pub use table::{LinkId, Table};

pub mod encoding;
pub mod golden;
#[macro_use]
pub mod wire;

mod congestion;
mod dial;
mod frame_error;
mod link;
mod macros;
mod members;
mod pair;
mod table;
