//! Both ends of [`crate::relays`].

use crate::{
    Node,
    client::local,
    paxos::request::ReplyTo,
    peers::{Peer, inbound::Hangup},
    relays::{FIRST_ID, Relay},
    wire::Frame,
};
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
            .is_some_and(|since| since + self.timing.request <= now.mono)
        {
            self.give_up_relay(now);
        }
        if !self.votes() {
            self.send_relays();
        } else if !self.peers.relays.has_sent() {
            while let Some(Relay { origin, op, .. }) = self.peers.relays.take_oldest() {
                let op = Op::decode(&op).expect("encoded by ourselves");
                self.execute_here(now, origin, Db::EVENTUAL, &op);
            }
        }
        self.update_service();
    }

    fn send_relays(&mut self) {
        let is_fit = |peer: &&Peer| peer.is_candidate && peer.votes_in_reach() && !peer.leaving;
        let fit = self.peers.iter().filter(is_fit).map(|peer| peer.id);
        let to = fit.max_by_key(|id| Some(*id) == self.peers.relays.to);
        if self.peers.relays.has_sent() && to != self.peers.relays.to {
            return;
        }
        self.peers.relays.to = to;
        let Some(to) = to else { return };
        let mut frames = Vec::new();
        while let Some((id, Relay { op, .. })) = self.peers.relays.send(|| self.rng.bits()) {
            Frame::Relay { id, db: Db::EVENTUAL, op }.encode(&mut frames);
        }
        self.peers.get_mut(to).into_iter().for_each(|peer| peer.asks.append(&mut frames));
    }

    fn give_up_relay(&mut self, now: Now) {
        let Some(Relay { origin, is_read, .. }) = self.peers.relays.take_oldest() else { return };
        let refusal = self.paxos.refusal(&self.peers, "no member answered in time");
        self.deliver_answer(now, origin, refusal.reply(is_read));
    }

    /// The link to a peer is gone: it will not answer.
    pub(crate) fn on_relay_lost(&mut self, now: Now, peer: NodeId) {
        while self.peers.relays.to == Some(peer) && self.peers.relays.has_sent() {
            self.give_up_relay(now);
        }
    }

    /// The answer to a request that was relayed or forwarded.
    pub(crate) fn on_answered(&mut self, now: Now, from: NodeId, id: u64, bytes: &[u8]) {
        if let Some(relay) = self.peers.relays.take(id) {
            return self.on_fetched(now, from, &relay, bytes);
        }
        // A record that comes too late could pass for a refusal there.
        if id < FIRST_ID {
            let (paxos, mut ctx) = self.paxos(now);
            paxos.on_forward_answered(&mut ctx, from, id, bytes);
        }
    }

    fn on_fetched(&mut self, now: Now, from: NodeId, relay: &Relay, record: &[u8]) {
        if !record.is_empty() && self.replica.merge_fetched(now, from, record).is_err() {
            let refusal = self.paxos.refusal(&self.peers, "a member sent a bad record");
            return self.deliver_answer(now, relay.origin, refusal.reply(relay.is_read));
        }
        let op = Op::decode(&relay.op).expect("encoded by ourselves");
        self.execute_here(now, relay.origin, Db::EVENTUAL, &op);
    }

    pub(crate) fn on_relay(
        &mut self,
        now: Now,
        (node, id): (NodeId, u64),
        db: Db,
        op: &[u8],
    ) -> Result<(), Hangup> {
        let op = Op::decode(op)
            .filter(|op| !op.is_conditional() && matches!(db, Db::QUORUM | Db::EVENTUAL));
        let op = op.ok_or(Hangup::Unexpected)?;
        // Only learners of earlier releases pass on operations of database 1.
        if db == Db::QUORUM {
            self.execute_here(now, ReplyTo::Peer { node, id }, db, &op);
        } else if let Some(peer) = self.peers.get_mut(node) {
            let answer = self.replica.store.encoded(db, op.key).unwrap_or_default();
            // Not only for this key, or answers would overtake each other.
            let wait = self.replica.group_commit.wait_for_all();
            peer.answer_when_durable(wait, &Frame::Answer { id, answer });
        }
        Ok(())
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
