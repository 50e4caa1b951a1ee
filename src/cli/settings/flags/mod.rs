//! The flags of a node, one file for each heading of `--help`.

pub(super) mod cluster;
pub(super) mod network;
pub(super) mod node;
pub(super) mod parameters;
pub(crate) mod sentinel;
mod tls;
