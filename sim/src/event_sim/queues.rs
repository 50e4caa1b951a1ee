//! The producers and consumers of a run, and what they have seen.

use std::collections::VecDeque;

use super::net::EndId;
use crate::{case::Ask, oracle::queue::Request};
use base::record::NodeId;
use raft::Term;

#[derive(Debug, Default)]
pub(super) struct Queues {
    /// The last reply said that a member is not known to be upgraded.
    pub(super) is_early: bool,
    pub(super) clients: Vec<QueueClient>,
    /// Those whose connection a node may still have.
    pub(super) connected: Vec<usize>,
    pub(super) requests: Vec<Request>,
    /// How many elements were sent.
    pub(super) elements: u64,
    /// By node, as of its last turn.
    pub(super) standings: Vec<Standing>,
    /// When one of these changed.
    pub(super) stirs_us: Vec<u64>,
}

/// What must stay the same for waits to keep their order, and for a leader to know all subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Standing {
    pub(super) term: Term,
    pub(super) leader: Option<NodeId>,
    pub(super) links_to_nodes: Vec<EndId>,
}

#[derive(Debug, Default)]
pub(super) struct QueueClient {
    pub(super) node: usize,
    /// What it has not sent yet.
    pub(super) asks: VecDeque<Ask>,
    /// Its own end, while it is open.
    pub(super) end: Option<EndId>,
    pub(super) node_end: EndId,
    pub(super) is_selected: bool,
    /// At the end of a run it sends no second pipeline.
    pub(super) has_asked: bool,
    /// It sends nothing more, and closes its side behind what it has sent.
    pub(super) has_left: bool,
    /// The requests without a reply, and how many commands each has.
    pub(super) open: VecDeque<(usize, usize)>,
    pub(super) received: Vec<u8>,
    pub(super) unsent: Vec<u8>,
}
