//! The ports on which a node emulates Redis Sentinel and Redis Cluster, and the addresses that members advertise there.

pub(crate) mod cluster;
pub(crate) mod directory;
pub(crate) mod sentinel;
