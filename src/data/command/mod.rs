//! Commands: from the arguments of a request ([`base::proto::Args`]) to a [`Command`].
//!
//! The [`table`] has the name, help and parser of each command. A command borrows its arguments, and
//! parsing allocates nothing on the common paths. Nothing is carried out here, except what one key
//! ([`op`]) or an atomic batch ([`batch`]) comes to, which is pure: `node::conn` answers what concerns a
//! connection alone, the node the rest.

pub mod about;
pub mod batch;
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
mod parse;
mod request;
pub(crate) mod run;
mod subcommands;

pub use self::{
    error::{CommandError, ForPeople},
    request::{
        AclAsk, Ask, ClientAsk, Command, CommandAsk, Eval, Fact, Kill, List, Script, ScriptAsk,
    },
    run::databases::Selected,
    spec::Spec,
};

#[cfg(test)]
mod tests;
