//! The flags, variables and files that say which server a subcommand talks to, and how it logs in.

mod address;
mod cluster;
mod defaults;
mod flags;
mod source;

pub(super) use cluster::{CommonFlags, Login, NOTE};
pub(super) use source::{MigrationFlags, SourceLogin};
