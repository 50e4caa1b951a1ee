//! The flags, variables and files that say how a subcommand logs in to a server.

mod cluster;
mod defaults;
mod flags;
mod source;

pub(super) use cluster::{Login, NOTE};
pub(super) use source::SourceLogin;
