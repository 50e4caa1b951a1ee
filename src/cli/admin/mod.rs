//! The subcommands that show or change a running cluster, and those that create its secret and certificates.

pub(crate) mod can_stop;
pub(crate) mod certificates;
pub(crate) mod failover;
pub(crate) mod members;
pub(crate) mod request;
pub(crate) mod shards;
pub(crate) mod status;
pub(crate) mod top;
mod wait;
