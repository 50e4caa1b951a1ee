//! What databases 0 and 1 act on: time, chance, this replica and the other members.

use crate::{peers::Peers, replica::Replica, wire::Frame};
use base::{
    record::{Db, NodeId},
    rng::Rng,
    time::Now,
};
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

    /// The digest of a slot of database 0.
    pub(crate) fn digest(&self, slot: u32) -> u128 {
        self.replica.store.digest(Db::STRONG, slot, 1)
    }

    /// The digests of slots of database 0, encoded.
    pub(crate) fn digests(&self, slots: impl IntoIterator<Item = u32>) -> Vec<u8> {
        let mut digests = Vec::new();
        for slot in slots {
            digests.extend_from_slice(&self.digest(slot).to_le_bytes());
        }
        digests
    }
}
