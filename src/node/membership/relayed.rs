//! Both ends of [`crate::relays`].

use crate::{Node, client::local, peers::Peer, relays::Relay, reply_to::ReplyTo, wire::Frame};
use base::{
    record::{Db, NodeId},
    time::Now,
};
use data::command::op::Op;

impl Node {
    pub(crate) fn run_relays(&mut self, now: Now) {
        while self
            .peers
            .relays
            .oldest()
            .is_some_and(|since| since + self.setup.timing.request <= now.mono)
        {
            self.give_up_relay(now);
        }
        if !self.votes() {
            self.send_relays();
        } else if !self.peers.relays.has_sent() {
            while let Some(Relay { origin, op, .. }) = self.peers.relays.take_oldest() {
                self.execute_here(now, origin, Db::EVENTUAL, &op.op());
            }
        }
        self.update_service();
    }

    fn send_relays(&mut self) {
        let is_fit = |peer: &&Peer| peer.is_candidate && peer.votes_in_reach();
        let fit = self.peers.iter().filter(is_fit).map(|peer| peer.id);
        let to = fit.max_by_key(|id| Some(*id) == self.peers.relays.to);
        if self.peers.relays.has_sent() && to != self.peers.relays.to {
            return;
        }
        self.peers.relays.to = to;
        let Some(to) = to else { return };
        let mut frames = Vec::new();
        while let Some((id, Relay { op, .. })) = self.peers.relays.send(|| self.rng.bits()) {
            Frame::Relay { id, key: op.op().key }.encode(&mut frames);
        }
        self.peers.get_mut(to).into_iter().for_each(|peer| peer.asks.append(&mut frames));
    }

    fn give_up_relay(&mut self, now: Now) {
        let Some(Relay { origin, is_read, .. }) = self.peers.relays.take_oldest() else { return };
        let refusal = self.voting.recovery.refusal(&self.peers, "no member answered in time");
        self.deliver_answer(now, origin, refusal.reply(is_read));
    }

    /// The link to a peer is gone: it will not answer.
    pub(crate) fn on_relay_lost(&mut self, now: Now, peer: NodeId) {
        while self.peers.relays.to == Some(peer) && self.peers.relays.has_sent() {
            self.give_up_relay(now);
        }
    }

    pub(crate) fn on_answered(&mut self, now: Now, from: NodeId, id: u64, record: &[u8]) {
        if let Some(relay) = self.peers.relays.take(id) {
            self.on_fetched(now, from, &relay, record);
        }
    }

    fn on_fetched(&mut self, now: Now, from: NodeId, relay: &Relay, record: &[u8]) {
        if !record.is_empty() && self.replica.merge_fetched(now, from, record).is_err() {
            let refusal = self.voting.recovery.refusal(&self.peers, "a member sent a bad record");
            return self.deliver_answer(now, relay.origin, refusal.reply(relay.is_read));
        }
        self.execute_here(now, relay.origin, Db::EVENTUAL, &relay.op.op());
    }

    pub(crate) fn on_relay(&mut self, from: NodeId, id: u64, key: &[u8]) {
        let answer = self.replica.store.encoded(Db::EVENTUAL, key).unwrap_or_default();
        // Not only for this key, or answers would overtake each other.
        let wait = self.replica.group_commit.wait_for_all();
        self.peers
            .get_mut(from)
            .into_iter()
            .for_each(|peer| peer.answer_when_durable(wait, &Frame::Answer { id, answer }));
    }

    /// Carries out an operation of database 1 or 2 at this node.
    pub(crate) fn execute_here(&mut self, now: Now, origin: ReplyTo, db: Db, op: &Op<'_>) {
        if db == Db::QUORUM {
            let (quorum, mut ctx) = self.quorum(now);
            return quorum.submit(&mut ctx, origin, op);
        }
        let key = self.replica.store.key(op.key);
        let answer = local::carry_out(now, (&mut self.replica, &mut self.peers), db, key, op);
        match self.replica.group_commit.wait_for_key(db, op.key) {
            Some(batch) => self.peers.relays.owed.push_back((batch, origin, answer)),
            None => self.deliver_answer(now, origin, answer),
        }
    }

    pub(crate) fn release_relayed(&mut self, now: Now) {
        while let Some((_, origin, answer)) = self
            .peers
            .relays
            .owed
            .pop_front_if(|(batch, ..)| self.replica.group_commit.is_durable(*batch))
        {
            self.deliver_answer(now, origin, answer);
        }
    }
}
