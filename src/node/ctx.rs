//! The lowest parts of a node, as they are lent to the higher ones.
//!
//! Database 1 and recovery get a [`Ctx`], and leave their frames with the peers. Parts that write to links
//! themselves, or need the members, get an [`Exchange`]. Neither can close a link or reach a higher part:
//! a handler that needs that says so in its result.

use crate::{links::Links, peers::Peers, replica::Replica, setup::Setup, wire::Frame};
use base::{members::Members, record::NodeId, rng::Rng, time::Now};
use log::Batch;

/// What a handler may change besides the database that it belongs to.
#[derive(Debug)]
pub(crate) struct Ctx<'a> {
    pub(crate) now: Now,
    pub(crate) replica: &'a mut Replica,
    pub(crate) peers: &'a mut Peers,
    pub(crate) rng: &'a mut Rng,
}

impl Ctx<'_> {
    /// Asks a peer something on this node's link to it.
    pub(crate) fn ask(&mut self, to: NodeId, question: &Frame<'_>) {
        self.peers.get_mut(to).into_iter().for_each(|peer| peer.ask(question));
    }

    pub(crate) fn ask_all(&mut self, question: &Frame<'_>) {
        self.peers.iter_mut().for_each(|peer| peer.ask(question));
    }

    /// Answers a peer on its link to this node.
    pub(crate) fn say(&mut self, to: NodeId, answer: &Frame<'_>) {
        self.answer_when_durable(to, None, answer);
    }

    /// The same, once a batch is durable.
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

/// The same for an [`Exchange`].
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
