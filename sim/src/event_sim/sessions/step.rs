//! What a session knows when its replies arrive, and what it can do next.

use base::record::NodeId;

/// The true state of the run, with which the oracles compare the replies.
#[derive(Clone, Debug)]
pub(in crate::event_sim) struct View {
    pub(in crate::event_sim) now_us: u64,
    pub(in crate::event_sim) nodes: Vec<NodeView>,
    /// Whether a disaster recovery start or a rescue may have lost committed writes.
    pub(in crate::event_sim) has_lost: bool,
    pub(in crate::event_sim) has_fault: bool,
    /// Whether a node speaks the protocol of the last release, or will when it first starts.
    pub(in crate::event_sim) has_old_node: bool,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::event_sim) struct NodeView {
    /// Whether clients may connect to the node.
    pub(in crate::event_sim) listens: bool,
    pub(in crate::event_sim) incarnation: u64,
    /// Whether the node has been a leader at some time.
    pub(in crate::event_sim) has_led: bool,
    /// Whether the node runs with `--follower-lease`.
    pub(in crate::event_sim) has_follower_leases: bool,
    /// Whether Raft says that the node leads now.
    pub(in crate::event_sim) leads: bool,
    /// The leader that serves the node's clients, and its term. `None` also if the node refuses all of their writes.
    pub(in crate::event_sim) led: Option<(NodeId, u64)>,
    /// Whether the node has applied an entry of its term, which the leader must have committed first.
    pub(in crate::event_sim) has_applied_term: bool,
    /// Whether the node runs without the record of STRONGDATABASES, although it has never lost data.
    pub(in crate::event_sim) lacks_switch: bool,
    /// Whether the node knows of other shards, and its own is in the newest assignment of any running node.
    pub(in crate::event_sim) is_in_listed_shard: bool,
}

pub(super) enum Next {
    Close,
    Send(Vec<String>),
    /// Sends commands on a new connection to this node.
    SendTo(usize, Vec<String>),
}
