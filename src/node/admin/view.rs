//! The read-only view of a node from which INFO, STATUS, metrics, pages and problems are written.

use super::{observer::Observer, stats::Stats};
use crate::{
    capacity::Capacity,
    client::{admission::Admission, listeners::Listeners},
    conn::Role,
    numbering::Numbering,
    peers::Peers,
    replica::{Replica, checkpoint::Checkpoint, removal::Removal},
    setup::Setup,
    shards::Shards,
};
use base::{members::Members, record::NodeId, time::Now};
use cluster::Cluster;
use net::Links;
use strong::Engine;

/// The parts of a node at one moment.
pub(crate) struct View<'a> {
    pub(crate) now: Now,
    pub(crate) setup: &'a Setup,
    pub(crate) members: &'a Members,
    pub(crate) links: &'a Links,
    pub(crate) peers: &'a Peers,
    pub(crate) replica: &'a Replica,
    pub(crate) strong: &'a Engine,
    pub(crate) cluster: &'a Cluster,
    pub(crate) removal: &'a Removal,
    pub(crate) checkpoint: &'a Checkpoint,
    pub(crate) capacity: &'a Capacity,
    pub(crate) stats: &'a Stats,
    pub(crate) observer: &'a Observer,
    pub(crate) admission: &'a Admission,
    pub(crate) numbering: &'a Numbering,
    pub(crate) clients: ClientCounts,
    pub(crate) listeners: &'a Listeners,
    pub(crate) scripts: usize,
    /// For INFO: the role that this node shows on the port of the requesting client. `speaks_cluster` is whether that
    /// is the cluster port.
    pub(crate) role: Role,
    pub(crate) speaks_cluster: bool,
    /// `None` if the cluster was never given a shard. Also `None` for INFO, which relies on the log alone.
    pub(crate) shards: Option<&'a Shards>,
    /// The number of operations in progress, and their bytes.
    pub(crate) in_progress: (usize, usize),
}

/// Figures about the connections of clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientCounts {
    pub(crate) open: usize,
    /// Number of clients that are blocked on a key or in WAIT.
    pub(crate) blocked: usize,
    /// Bytes in the buffers of all clients.
    pub(crate) buffered: usize,
}

impl View<'_> {
    /// Returns the current leader, which may be this node. A leader that is not yet in this node's configuration has no
    /// name, and is returned as `None`.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.strong.raft().leader().filter(|leader| self.members.ids().any(|id| id == *leader))
    }

    /// Returns the number of slots that a member leads, for tools that count slots. The leader leads all slots of its
    /// shard.
    pub(super) fn slots_led(&self, member: NodeId) -> u32 {
        if self.leader() == Some(member) { self.own_slots() } else { 0 }
    }

    pub(super) fn slots_vacant(&self) -> u32 {
        if self.leader().is_none() { self.own_slots() } else { 0 }
    }

    fn own_slots(&self) -> u32 {
        let layout = self.strong.committed_layout();
        layout.map_or(self.setup.slots, |layout| layout.holding.owners.slots_of(layout.me).len())
    }
}
