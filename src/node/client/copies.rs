//! What WAIT and REPLICAS consult to learn which members hold a write.

use crate::peers::Peers;
use base::{limits::Timing, members::Members, time::Now};
use leaderless::Replica;
use log::Batch;
use strong::Engine;

/// This node's replica, and what the node knows about the replicas of other members.
pub(crate) struct Copies<'a> {
    pub(crate) now: Now,
    pub(crate) members: &'a Members,
    pub(crate) replica: &'a mut Replica,
    pub(crate) peers: &'a mut Peers,
    pub(crate) strong: &'a mut Engine,
    /// Whether every batch of the log is synced, rather than only on demand.
    pub(crate) synced: bool,
    pub(crate) timing: &'a Timing,
    pub(crate) votes: bool,
    /// Whether the node is stopping, in which case nothing waits for other members.
    pub(crate) stops: bool,
}

impl Copies<'_> {
    pub(super) fn is_durable(&self, batch: Option<Batch>) -> bool {
        batch.is_none_or(|batch| self.replica.group_commit.is_durable(batch))
    }
}
