//! Commands: from the arguments of a request ([`base::proto::Args`]) to a [`Command`].
//!
//! The [`table`] has the name, help and parser of each command. A command borrows its arguments, and parsing allocates
//! nothing on the common paths. In the strong databases a command is executed by its function in `run`. In databases 1
//! and 2 it is translated into operations ([`op`]), which the node executes. `node::conn` answers the commands that
//! concern only the connection.

pub mod about;
pub mod client_memory;
pub mod cluster;
pub mod eviction;
pub mod facts;
pub mod glob;
pub mod help;
pub mod lcs;
pub mod op;
pub mod parameters;
pub mod script;
pub mod spec;
pub mod table;
pub mod tuning;

mod error;
mod failover;
mod lookup;
mod messages;
mod parse;
mod request;
mod room;
pub(crate) mod run;
mod shards;
mod subcommands;
pub(crate) mod time_limit;
pub(crate) mod types;

pub use self::{
    error::{CommandError, ForPeople},
    failover::Failover,
    parse::server::{ScanOptions, records_cursor, scan_options, snapshot_slots},
    request::{
        AclAsk, Ask, ClientAsk, ClientKind, Command, CommandAsk, Eval, Fact, Kill, List, Script,
        ScriptAsk, Subscribe, Track, TrackingMode,
    },
    run::databases::Selected,
    spec::Spec,
    types::dump::convert::value_of,
};

#[cfg(test)]
mod tests;
