//! Borrowed views of a node's lowest-level components, which are passed to the higher-level ones.
//!
//! Database 1 gets a [`Ctx`], and queues its frames in the state of each peer. Components that write to
//! links directly, or need the member list, get an [`Exchange`]. Neither view can close a link or reach a higher-level
//! component: a handler that needs this asks for it in its return value.

use crate::{peers::Peers, replica::Replica, setup::Setup, wire::Frame};
use base::{members::Members, record::NodeId, rng::Rng, time::Now};
use log::Batch;
use net::Links;

/// What a handler may change besides the database that it belongs to.
#[derive(Debug)]
pub(crate) struct Ctx<'a> {
    pub(crate) now: Now,
    pub(crate) replica: &'a mut Replica,
    pub(crate) peers: &'a mut Peers,
    pub(crate) rng: &'a mut Rng,
}

impl Ctx<'_> {
    /// Queues a request to a peer, for the link that this node has dialed.
    pub(crate) fn ask(&mut self, to: NodeId, question: &Frame<'_>) {
        self.peers.get_mut(to).into_iter().for_each(|peer| peer.ask(question));
    }

    /// Queues a response to a peer, for the link that the peer has dialed.
    pub(crate) fn say(&mut self, to: NodeId, answer: &Frame<'_>) {
        self.answer_when_durable(to, None, answer);
    }

    /// Queues a response to a peer that is sent once the batch `wait`, if any, is durable.
    pub(crate) fn answer_when_durable(
        &mut self,
        to: NodeId,
        wait: Option<Batch>,
        answer: &Frame<'_>,
    ) {
        self.peers.get_mut(to).into_iter().for_each(|peer| peer.answer_when_durable(wait, answer));
    }
}

/// This node's replica, and the links and sessions over which it exchanges records with its peers.
#[derive(Debug)]
pub(crate) struct Exchange<'a> {
    pub(crate) now: Now,
    pub(crate) setup: &'a Setup,
    pub(crate) members: &'a Members,
    pub(crate) links: &'a mut Links,
    pub(crate) peers: &'a mut Peers,
    pub(crate) replica: &'a mut Replica,
    pub(crate) rng: &'a mut Rng,
}

impl Exchange<'_> {
    pub(crate) const fn narrow(&mut self) -> Ctx<'_> {
        Ctx { now: self.now, replica: self.replica, peers: self.peers, rng: self.rng }
    }
}

/// Borrows a [`Ctx`] from a node. Unlike a method, this leaves the node's other fields free.
macro_rules! ctx {
    ($node:ident, $now:expr) => {
        $crate::ctx::Ctx {
            now: $now,
            replica: &mut $node.replica,
            peers: &mut $node.peers,
            rng: &mut $node.rng,
        }
    };
}

/// Borrows an [`Exchange`] from a node, leaving the node's other fields free.
macro_rules! exchange {
    ($node:ident, $now:expr) => {
        $crate::ctx::Exchange {
            now: $now,
            setup: &$node.setup,
            members: &$node.members,
            links: &mut $node.links,
            peers: &mut $node.peers,
            replica: &mut $node.replica,
            rng: &mut $node.rng,
        }
    };
}

pub(crate) use {ctx, exchange};
