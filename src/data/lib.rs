//! Redis as a pure library: keys, and what commands do to them.
//!
//! | module | what it owns |
//! |---|---|
//! | [`store`] | the tables in memory |
//! | [`command`] | the table of commands, their arguments, and their effect on a key |
//! | [`tx`] | requests in the strong databases: their changes, and their undo |
//! | [`messages`] | publish and subscribe, and keyspace events |
//! | [`acl`] | users, and what each may do |
//! | [`lua`] | scripts |
//! | [`crossings`] | the count of requests that a second shard would refuse |
//! | [`rdb`] | the files of Redis, and the payloads of DUMP |
//! | [`check`] | whether a history of commands is linearizable, for `quorate check` and the simulator |
//!
//! It knows no node, connection or log. It does no I/O: time, randomness and readers are handed in.

pub mod acl;
pub mod check;
pub mod command;
pub mod crossings;
pub mod lua;
pub mod messages;
pub mod rdb;
pub mod store;
pub mod tx;
