//! Redis as a pure library: keys, and what commands do to them.
//!
//! | module | what it owns |
//! |---|---|
//! | [`command`] | the table of commands, their arguments, and their effect on a key |
//! | [`tx`] | requests in the strong databases: their changes, and their undo |
//! | [`messages`] | Pub/Sub and keyspace notifications |
//! | [`acl`] | users and their permissions |
//! | [`audit`] | the note on who has flushed a database |
//! | [`lua`] | scripts |
//! | [`crossings`] | the count of cross-slot requests, which a second shard would refuse |
//! | [`propagation`] | committed changes as the commands for a Redis replica |
//! | [`export`] | the keys of the tables as an RDB file |
//! | [`check`] | whether a history of commands is linearizable, for `quorate check` and the simulator |
//!
//! This crate knows nothing of nodes, connections or logs. It does no I/O: the caller supplies time, randomness and
//! readers.

pub mod acl;
pub mod audit;
pub mod check;
pub mod command;
pub mod crossings;
pub mod export;
pub mod lua;
pub mod messages;
pub mod propagation;
pub mod tx;

pub use rdb;
pub use search;
pub use store;
