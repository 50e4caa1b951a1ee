//! The state of the Pub/Sub workload: subscribers, publishers and caching clients.

use std::collections::{BTreeSet, VecDeque};

use super::net::EndId;
use crate::{case::PubSubOp, dialect::values::Reply, oracle::messages::History};

#[derive(Debug, Default)]
pub(super) struct PubSubState {
    /// The clients, in the same order as the transcripts in `history`.
    pub(super) clients: Vec<Client>,
    pub(super) history: History,
}

#[derive(Debug, Default)]
pub(super) struct Client {
    /// The requests that have not been sent yet, each with the time at which it is due.
    pub(super) ops: VecDeque<(u64, PubSubOp)>,
    pub(super) leaves_us: Option<u64>,
    pub(super) has_begun: bool,
    /// The client's end of the connection, while it is open.
    pub(super) end: Option<EndId>,
    /// Number of outstanding replies to the commands that set up the connection. The client sends no request until it
    /// has them all.
    pub(super) greetings: usize,
    /// The unanswered requests: the number of each, and how many commands it consists of.
    pub(super) open: VecDeque<(usize, usize)>,
    /// The replies received so far for the first unanswered request.
    pub(super) replies: Vec<Reply>,
    /// The keys that the client has read.
    pub(super) keys: BTreeSet<u8>,
    pub(super) reactions: usize,
    pub(super) received: Vec<u8>,
    pub(super) unsent: Vec<u8>,
}
