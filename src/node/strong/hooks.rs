//! What a driver provides for long requests: a clock, and a callback that is told which request is running.

use base::{record::NodeId, time::Clock};

/// Identifies a batch of requests that one node has sent to a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestId {
    /// The member that has forwarded the batch, or `NodeId(u16::MAX)` for a node of another shard.
    pub member: NodeId,
    /// The incarnation of `member`, or the random id of the node of another shard.
    pub origin: u64,
    /// The sender's sequence number for the batch. Never 0.
    pub number: u64,
}

/// A callback that is called before a leader runs the requests of another node, and with `None` afterwards.
pub type RequestWatcher = fn(Option<RequestId>);

/// The driver's clock and callback. They are not part of the node's state, so they are not hashed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Hooks {
    pub(crate) clock: Option<Clock>,
    pub(crate) watcher: Option<RequestWatcher>,
}

impl std::hash::Hash for Hooks {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}
