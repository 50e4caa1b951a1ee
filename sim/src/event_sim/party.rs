//! The state of subscribers, publishers and clients that cache keys.

use std::collections::{BTreeSet, VecDeque};

use super::net::EndId;
use crate::{case::Deed, dialect::values::Reply, oracle::messages::History};

#[derive(Debug, Default)]
pub(super) struct Parties {
    /// In the order of the transcripts.
    pub(super) clients: Vec<Client>,
    pub(super) history: History,
}

#[derive(Debug, Default)]
pub(super) struct Client {
    /// What it has not sent yet, and when that is due.
    pub(super) deeds: VecDeque<(u64, Deed)>,
    pub(super) leaves_us: Option<u64>,
    pub(super) has_begun: bool,
    /// Its own end, while it is open.
    pub(super) end: Option<EndId>,
    /// How many replies to its first commands are missing. It sends no request before it has all.
    pub(super) greetings: usize,
    /// The requests without an answer, and how many commands each has.
    pub(super) open: VecDeque<(usize, usize)>,
    /// Those that the first open request has so far.
    pub(super) replies: Vec<Reply>,
    /// The keys that it has read.
    pub(super) keys: BTreeSet<u8>,
    pub(super) reactions: usize,
    pub(super) received: Vec<u8>,
    pub(super) unsent: Vec<u8>,
}
