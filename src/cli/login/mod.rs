//! The flags, variables and files that say how a subcommand logs in to a server.

mod cluster;
mod defaults;
mod flags;
mod port;
mod source;

pub(super) use cluster::{Login, NOTE};
pub(super) use port::with_own_node;
pub(super) use source::SourceLogin;
