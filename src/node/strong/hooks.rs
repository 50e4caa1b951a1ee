//! What a driver provides for long requests: a clock, and a function that learns which request is running.

use base::{record::NodeId, time::Clock};

/// Names a batch of requests that one node has sent to a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestId {
    /// The member that has forwarded the batch, or `NodeId(u16::MAX)` for a node of another shard.
    pub member: NodeId,
    /// The incarnation of that member, or the name of the node of another shard.
    pub origin: u64,
    /// Never 0.
    pub number: u64,
}

/// Is called before a leader runs requests of another node, and with `None` afterwards.
pub type RequestWatcher = fn(Option<RequestId>);

/// The hooks are no part of the node's state.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Hooks {
    pub(crate) clock: Option<Clock>,
    pub(crate) watcher: Option<RequestWatcher>,
}

impl std::hash::Hash for Hooks {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}
