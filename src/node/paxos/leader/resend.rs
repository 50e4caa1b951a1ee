//! Writes to send a peer again, because its stream started anew or a link was lost.

use std::collections::VecDeque;

use crate::{
    ctx::Ctx,
    inflight::Number,
    paxos::leader::{Leader, write::Write},
    wire::STREAM_OVERHEAD,
};
use base::{
    members::Quorums,
    record::{Db, NodeId},
    slot::SlotSet,
};

/// What one peer gets again, as its outbox has room.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Resends {
    /// These go first, in their order: see [`Leader::send_batches`].
    pub(super) batches: VecDeque<Number>,
    others: VecDeque<Number>,
}

impl Leader {
    /// A peer's session resumes at a position on a new link. Without a position a new session
    /// begins, or the peer starts to vote. It gets everything again that it has not voted for.
    pub(crate) fn on_session(&mut self, ctx: &mut Ctx<'_>, peer: NodeId, resumed: Option<u64>) {
        let again = match resumed {
            Some(pos) => self.inflight.on_resumed(peer, pos),
            None => self.inflight.on_restarted(peer),
        };
        // In a new session `again` has everything. In a resumed one, what still waits from before
        // comes after it.
        let waiting = self.resends.remove(&peer).filter(|_| resumed.is_some());
        let mut waiting = waiting.unwrap_or_default();
        for number in again.into_iter().rev() {
            self.queue(&mut waiting, number).push_front(number);
        }
        self.resends.insert(peer, waiting);
        self.send_again(ctx);
    }

    /// There is a new map: all peers vote again for what is in progress (M3).
    pub(crate) fn set_quorums(&mut self, me: NodeId, quorums: Quorums) {
        self.quorums = quorums;
        self.resends.clear();
        self.reads.restart_rounds(me);
        for (number, write) in self.inflight.set_quorums(quorums) {
            self.commit(number, write);
        }
        self.release_reads();
    }

    pub(super) fn send_later(&mut self, peer: NodeId, number: Number) {
        let mut waiting = self.resends.remove(&peer).unwrap_or_default();
        self.queue(&mut waiting, number).push_back(number);
        self.resends.insert(peer, waiting);
    }

    fn queue<'a>(&self, again: &'a mut Resends, number: Number) -> &'a mut VecDeque<Number> {
        let batch = self.inflight.get(number).is_some_and(|write| write.atomic_batch.is_some());
        if batch { &mut again.batches } else { &mut again.others }
    }

    /// A peer has, durably and accepted, what this node had in these slots at sequence number
    /// `seq`. That is its vote, also for writes that it has not acknowledged or is yet to get
    /// again. It may never acknowledge them: a tombstone that all members have is removed and no
    /// longer sent.
    pub(crate) fn on_held(&mut self, peer: NodeId, slots: &SlotSet, seq: u64) {
        let inflight = &self.inflight;
        let held = |write: &Write| write.is_within(slots) && write.version.seq() <= seq;
        let held = inflight.numbers().filter(|number| inflight.get(*number).is_some_and(held));
        let held: Vec<Number> = held.collect();
        for number in held {
            if let Some(write) = self.inflight.on_vote(peer, number) {
                self.commit(number, write);
            }
        }
    }

    /// Whether a member must get batches again before anything newer.
    pub(super) fn owes_batches(&self, member: NodeId) -> bool {
        let under_way = |number: &Number| self.inflight.get(*number).is_some();
        self.resends.get(&member).is_some_and(|waiting| waiting.batches.iter().any(under_way))
    }

    /// Whether a member has voted for all writes in flight in these slots up to `seq`.
    pub(crate) fn has_voted(&self, member: NodeId, slots: &SlotSet, seq: u64) -> bool {
        let mut numbers = self.inflight.numbers();
        numbers.all(|number| {
            let voted = self.inflight.votes(number).is_some_and(|votes| votes.contains(member));
            let held = |write: &Write| write.is_within(slots) && write.version.seq() <= seq;
            voted || !self.inflight.get(number).is_some_and(held)
        })
    }

    /// Sends peers what they must get again, but leaves room for new writes. All writes in flight
    /// may be more than an outbox takes, and an overflow ends the session, so that all would have
    /// to be sent once more, endlessly.
    pub(crate) fn send_again(&mut self, ctx: &mut Ctx<'_>) {
        if self.resends.is_empty() {
            return;
        }
        let waiting: Vec<NodeId> = self.resends.keys().copied().collect();
        for peer in waiting {
            let Some(to) = ctx.peers.get_mut(peer) else { continue };
            // The table may have a newer record of a key than the batch has.
            if !self.send_batches(to) {
                continue;
            }
            let Some(Resends { others: waiting, .. }) = self.resends.get_mut(&to.id) else {
                continue;
            };
            while let Some(number) = waiting.front().copied() {
                let key = self.inflight.get(number).map(|write| &write.key);
                let record = key.and_then(|key| ctx.replica.store.encoded(Db::STRONG, key));
                let Some(record) = record else {
                    waiting.pop_front();
                    continue;
                };
                if !to.outbox.has_room(STREAM_OVERHEAD + record.len()) {
                    break;
                }
                waiting.pop_front();
                if let Some(end) = to.outbox.push_record(record) {
                    self.inflight.sent(number, to.id, end);
                }
            }
        }
        self.resends.retain(|_, waiting| *waiting != Resends::default());
    }
}
