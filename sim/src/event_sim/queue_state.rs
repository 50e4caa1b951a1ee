//! The state of the queue producers and consumers of a run, and what they have observed.

use std::collections::VecDeque;

use super::net::EndId;
use crate::{
    case::{Dialect, QueueOp},
    dialect,
    oracle::queue::Request,
};
use base::record::NodeId;
use raft::Term;

/// Prefix of the name of a consumer's own ACL user. The index of the connection follows it.
pub(super) const USER_PREFIX: &str = "consumer";

#[derive(Debug, Default)]
pub(super) struct Queues {
    pub(super) clients: Vec<QueueClient>,
    /// Indexes of the clients whose connection a node may still have.
    pub(super) connected: Vec<usize>,
    pub(super) requests: Vec<Request>,
    /// Number of elements sent so far.
    pub(super) elements: u64,
    /// The `Topology` of each node, as of its last turn.
    pub(super) topologies: Vec<Topology>,
    /// The times at which one of the `topologies` changed.
    pub(super) topology_changes_us: Vec<u64>,
}

/// A node's term, leader and peer links. These must stay the same for blocked clients to keep their order, and for a
/// leader to know all subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Topology {
    pub(super) term: Term,
    pub(super) leader: Option<NodeId>,
    pub(super) links_to_nodes: Vec<EndId>,
}

#[derive(Debug, Default)]
pub(super) struct QueueClient {
    pub(super) node: usize,
    /// The requests that have not been sent yet.
    pub(super) ops: VecDeque<QueueOp>,
    /// The client's end of the connection, while it is open.
    pub(super) end: Option<EndId>,
    pub(super) node_end: EndId,
    /// Number of outstanding replies to the login and SELECT. The client sends no request until it has them all.
    pub(super) greetings: usize,
    /// Whether the client logs in as a user of its own.
    pub(super) has_user: bool,
    /// Whether the client has sent a pipeline. In the final phase of a run it sends no further one.
    pub(super) has_asked: bool,
    /// Whether the client is leaving: it sends no new requests, and half-closes the connection after its last bytes.
    pub(super) has_left: bool,
    /// The unanswered requests: the index of each, and how many commands it consists of.
    pub(super) open: VecDeque<(usize, usize)>,
    pub(super) received: Vec<u8>,
    pub(super) unsent: Vec<u8>,
}

impl QueueClient {
    /// Creates the user of this connection, and logs in.
    pub(super) fn log_in(&mut self, connection: usize) {
        let user = &format!("{USER_PREFIX}{connection}");
        let create = ["ACL", "SETUSER", user, "on", "nopass", "~*", "+@all"];
        dialect::words(Dialect::Resp, &create, &mut self.unsent);
        dialect::words(Dialect::Resp, &["AUTH", user, "any"], &mut self.unsent);
        self.greetings += 2;
    }
}
