//! Commands: the [`table`] that describes all of them, and the functions that run those on keys.
//!
//! A command on keys is executed by its function in `run` or `types`. In the weaker databases that function performs
//! operations on single keys ([`op`]). The server commands, which concern a connection or the node, have their
//! functions in the node.

pub mod about;
pub mod abridged;
pub mod client_memory;
pub mod draining;
pub mod eviction;
pub mod repeatable;

pub mod glob;
pub mod help;
pub mod lcs;
pub mod missing;
pub mod op;
pub mod parameters;
mod redis_names;
pub mod script;
pub mod spec;
pub mod table;
pub mod tuning;
pub mod usage;

mod error;

pub mod follow;
mod follow_group;
mod follow_slots;
mod lookup;
mod messages;
mod parse;
pub(crate) mod propagated;
mod request;
mod room;
pub(crate) mod run;
pub mod search;
mod set;
mod shards;
mod subcommands;
pub(crate) mod types;

pub use self::{
    error::CommandError,
    parse::server::{
        ScanOptions, check_flush, memory_usage_key, records_cursor, scan_options, snapshot_slots,
    },
    request::{Eval, Script, Subscribe},
    run::databases::Selected,
    set::CommandSet,
    spec::Spec,
    types::{
        hyperloglog::hyperloglog_registers,
        kinds::{check_module_value, value_of},
        streams::may_block,
    },
};

/// The helpers with which a command function parses its arguments.
pub mod args {
    pub use super::{
        op::errors::{NOT_A_FLOAT, NOT_AN_INTEGER},
        parse::{
            checked_key, ends_with, is_flush_mode, number, optional_word, too_many, word,
            wrong_count,
        },
    };
}
