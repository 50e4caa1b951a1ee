//! The frame with which a driver reports that its node is in a long turn
//! (`docs/internals/peer-connections.md#busy-nodes`).

use base::record::NodeId;
use strong::RequestId;

/// A frame which says that its sender is alive, and in the middle of a long turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Busy {
    /// The hash of the founding members of the sender's shard.
    pub cluster: u64,
    pub member: NodeId,
    pub incarnation: u64,
    /// The id with which the sender dials other shards, or 0 if it knows of no other shard.
    pub origin_id: u64,
    /// The request of another node that the sender has been running for at least a heartbeat.
    pub request: Option<RequestId>,
}
