//! What database 1 and recovery act on: time, chance, this replica and the other members.

use crate::{peers::Peers, replica::Replica, wire::Frame};
use base::{record::NodeId, rng::Rng, time::Now};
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
