//! The producers and consumers of a run, and what they have seen.

use std::collections::VecDeque;

use super::net::EndId;
use crate::{
    case::{Ask, Dialect},
    dialect,
    oracle::queue::Request,
};
use base::record::NodeId;
use raft::Term;

/// The name of a consumer's own user begins with this, and ends with the number of its visit.
pub(super) const USER_PREFIX: &str = "consumer";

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
    /// Number of replies to the login and SELECT that are missing. The client sends no request before it has all.
    pub(super) greetings: usize,
    /// Whether the client logs in as a user of its own.
    pub(super) has_user: bool,
    /// At the end of a run it sends no second pipeline.
    pub(super) has_asked: bool,
    /// It sends nothing more, and closes its side behind what it has sent.
    pub(super) has_left: bool,
    /// The requests without a reply, and how many commands each has.
    pub(super) open: VecDeque<(usize, usize)>,
    pub(super) received: Vec<u8>,
    pub(super) unsent: Vec<u8>,
}

impl QueueClient {
    /// Creates the user of this visit, and logs in.
    pub(super) fn log_in(&mut self, visit: usize) {
        let user = &format!("{USER_PREFIX}{visit}");
        let create = ["ACL", "SETUSER", user, "on", "nopass", "~*", "+@all"];
        dialect::words(Dialect::Resp, &create, &mut self.unsent);
        dialect::words(Dialect::Resp, &["AUTH", user, "any"], &mut self.unsent);
        self.greetings += 2;
    }
}
