//! The leader: orders the writes of its slots and answers their reads (`docs/protocol.md#writes`).
//!
//! A slot is led under the ballot that this node's own acceptor has promised for it. A write gets
//! the version (ballot, sequence number), goes into the table, the log and all streams, and is
//! answered once a majority has it durably. Records of a key replace each other, so there is no
//! command log to replay or truncate. This is Multi-Paxos on values in place, as in CASPaxos
//! (Rystsov, 2018) and in Skrzypczak et al., "Linearizable State Machine Replication of State-Based
//! CRDTs without Logs" (2020), with one leader per slot.
//!
//! Invariants: sequence numbers rise as long as the node runs, whatever the ballot. A write that a
//! step-down leaves undecided is answered INDOUBT and never executed again.

use crate::{
    admin::count::Count,
    chains::Chains,
    ctx::Ctx,
    inflight::{Inflight, Number},
    paxos::{
        leader::{
            dropped::Dropped,
            resend::Resends,
            write::{Body, TOMBSTONE, Write},
        },
        read_index::{Read, Reads},
        request::{IN_DOUBT, OVERTAKEN, Outcome, ReplyTo, Request},
        undecided::{Undecided, UndecidedSlots},
    },
};
use base::{
    buffer::ShortBytes,
    members::Quorums,
    probe::{
        Hook, Mutant,
        claims::{held_by_majority, must},
        planted, reached,
    },
    record::{Ballot, Db, NodeId, Record, Version},
    slot::SlotSet,
    time::{Earliest, Instant},
};
use data::{
    command::op::{Answer, Effect, Held, Op},
    store::{Key, Store},
};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

mod alone;
pub(super) mod atomic_batch;
mod dropped;
mod join;
mod resend;
mod write;

/// A slot that this node leads, and under which ballot.
pub(crate) type LedSlot = (u32, Ballot);

#[derive(Clone, Debug, Hash)]
pub(crate) struct Leader {
    quorums: Quorums,
    led: SlotSet,
    led_count: u32,
    /// The last sequence number.
    pub(super) seq: u64,
    /// By slot: the last sequence number of a write that somebody asked for while reads waited.
    last_requested: Box<[u64]>,
    inflight: Inflight<Write>,
    /// By hash of the key: its last write in flight. Keys with the same hash wait for each other.
    last_writes: Chains,
    pub(super) reads: Reads,
    pub(super) undecided: UndecidedSlots,
    /// By peer: writes to send again, as its outbox has room.
    resends: BTreeMap<NodeId, Resends>,
    dropped: Dropped,
    /// Written since they were last taken.
    pub(super) tombstones: Vec<(u32, Box<[u8]>, Version)>,
    /// Bytes of the answers and of the batches of writes in flight.
    answers: usize,
    /// Expired values deleted.
    pub(super) expired: Count,
    /// Atomic batches in flight.
    batches: usize,
    pub(super) outcomes: Vec<Outcome>,
}

impl Leader {
    pub(crate) fn new(me: NodeId, quorums: Quorums, slots: u32) -> Self {
        Self {
            quorums,
            led: SlotSet::new(slots),
            led_count: 0,
            seq: 0,
            last_requested: vec![0; slots as usize].into(),
            inflight: Inflight::new(me, quorums),
            last_writes: Chains::default(),
            reads: Reads::default(),
            undecided: UndecidedSlots::default(),
            resends: BTreeMap::new(),
            dropped: Dropped::default(),
            tombstones: Vec::new(),
            answers: 0,
            expired: Count::default(),
            batches: 0,
            outcomes: Vec::new(),
        }
    }

    pub(crate) const fn led(&self) -> &SlotSet {
        &self.led
    }

    /// A tombstone of this leader is removed: its key may now be absent without a trace.
    pub(crate) fn on_dropped(&mut self, key: &[u8], version: Version) {
        self.dropped.add(xxh3_64(key), version.seq());
    }

    /// Whether an operation is in progress in any of these slots.
    pub(crate) fn is_busy(&self, slots: &SlotSet) -> bool {
        self.inflight.iter().any(|write| write.is_in(slots)) || self.reads.any(slots)
    }

    /// Whether a key in this node's table must be re-proposed before it is shown.
    pub(crate) fn is_key_undecided(&self, slot: u32, key: &[u8]) -> bool {
        self.undecided.get(slot).is_some_and(|undecided| undecided.contains(key, true))
    }

    pub(crate) const fn writes_in_flight(&self) -> usize {
        self.inflight.len()
    }

    /// Operations without an answer yet.
    pub(crate) const fn under_way(&self) -> usize {
        self.inflight.len() + self.reads.len()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.inflight.len() == 0 && self.reads.is_empty()
    }

    /// Bytes of answers that wait.
    pub(crate) const fn size(&self) -> usize {
        self.reads.size() + self.answers
    }

    /// Leads the slot from now on.
    pub(crate) fn win(&mut self, slot: u32, undecided: Undecided) {
        self.led_count += u32::from(self.led.insert(slot));
        if !undecided.is_done() && !planted(Mutant::NoReproposal) {
            reached(Hook::WonUndecided);
            self.undecided.insert(slot, undecided);
        }
    }

    /// Returns the size of the value that the key held.
    pub(crate) fn execute(
        &mut self,
        ctx: &mut Ctx<'_>,
        (key, ballot): (Key<'_>, Ballot),
        op: &Op<'_>,
        (origin, deadline): (ReplyTo, Instant),
    ) -> usize {
        let (slot, led) = (key.slot.0, (key.slot.0, ballot));
        let wall_ms = ctx.now.wall_ms;
        let held = current(&self.undecided, &ctx.replica.store, key);
        let has_value = held.is_some_and(|record| record.value.is_some());
        let held_size = held.and_then(|record| record.value).map_or(0, <[u8]>::len);
        let visible = held.and_then(|record| {
            let Record { version, expires_at_ms, .. } = record;
            record.visible(wall_ms).map(|value| Held { value, expires_at_ms, version })
        });
        let expired = has_value && visible.is_none();
        if expired {
            self.expired.add();
        }
        let (effect, answer) = op.apply(visible, wall_ms);
        let answer = answer.into_owned();
        let body = match &effect {
            Effect::Put { value, expires_at_ms } => {
                Some(Body { value: Some(value.as_ref()), expires_at_ms: *expires_at_ms })
            }
            Effect::Delete => Some(TOMBSTONE),
            Effect::None => None,
        };
        if let Some(body) = body {
            self.seq += 1;
            let version = Version::accepted(ballot, self.seq);
            self.assign_as(ctx, version, key, body, (origin, answer, deadline));
            return held_size;
        }
        let after = if expired {
            reached(Hook::ExpiredByLeader);
            let nobody = (ReplyTo::Nobody, Answer::Ok, deadline);
            Some(self.assign(ctx, led, op.key, TOMBSTONE, nobody))
        } else if self.is_undecided(ctx, slot, op.key) {
            Some(self.repropose(ctx, led, op.key))
        } else {
            self.last_writes.last(xxh3_64(op.key))
        };
        let request = Request::new(origin, op, slot, deadline);
        let read = Read::new(request, answer, self.seq, Vec::from_iter(after));
        self.reads.add(read, &[led]);
        held_size
    }

    /// Writes the newest record of a key again with a new version, so that it can be shown.
    pub(crate) fn repropose(&mut self, ctx: &mut Ctx<'_>, led: LedSlot, key: &[u8]) -> Number {
        reached(Hook::Reproposed);
        let held = current(&self.undecided, &ctx.replica.store, ctx.replica.store.key(key));
        let mut bytes = Vec::new();
        let (value, expires_at_ms) = match held {
            Some(Record { value: Some(value), expires_at_ms, .. }) => {
                bytes.extend_from_slice(value);
                (Some(&bytes[..]), expires_at_ms)
            }
            Some(_) | None => (None, None),
        };
        let body = Body { value, expires_at_ms };
        // Only reads wait for it, and they have their own deadlines.
        let nobody = (ReplyTo::Nobody, Answer::Ok, Instant::ZERO);
        self.assign(ctx, led, key, body, nobody)
    }

    /// Writes a tombstone, whatever the key holds.
    pub(crate) fn delete(
        &mut self,
        ctx: &mut Ctx<'_>,
        led: LedSlot,
        key: &[u8],
        (origin, deadline): (ReplyTo, Instant),
    ) {
        self.assign(ctx, led, key, TOMBSTONE, (origin, Answer::Ok, deadline));
    }

    /// Answers OK once a majority has confirmed that this node leads the request's slot under
    /// `ballot`.
    pub(crate) fn confirm(&mut self, ballot: Ballot, request: Request) {
        let led = (request.slot, ballot);
        self.reads.add(Read::new(request, Answer::Ok, self.seq, Vec::new()), &[led]);
    }

    /// Whether a write of this key, or of one with the same hash, is not committed.
    pub(crate) fn is_in_flight(&self, key: &[u8]) -> bool {
        self.last_writes.last(xxh3_64(key)).is_some()
    }

    /// Undecided keys of a slot, at most so many.
    pub(crate) fn undecided(&self, slot: u32, most: usize) -> Vec<Box<[u8]>> {
        let keys = self.undecided.get(slot).map(Undecided::keys);
        keys.into_iter().flatten().take(most).map(Into::into).collect()
    }

    /// Whether every key of the slot that any member has is decided and committed.
    pub(crate) fn is_decided(&self, slot: u32) -> bool {
        let undecided = self.undecided.get(slot).and_then(Undecided::first);
        undecided.is_none() && self.inflight.iter().all(|write| write.slots().all(|of| of != slot))
    }

    /// Answers the reads that need not wait any longer.
    pub(crate) fn release_reads(&mut self) {
        let inflight = &mut self.inflight;
        let free = self.reads.take_confirmed(self.quorums, |number| inflight.is_open(number));
        self.answer_reads(free);
    }

    pub(crate) fn on_ack(&mut self, peer: NodeId, pos: u64) {
        while let Some((number, write)) = self.inflight.next_acked(peer, pos) {
            self.commit(number, write);
        }
    }

    pub(crate) fn on_durable(&mut self, batch: log::Batch) {
        self.reads.on_durable(batch);
        while let Some((number, write)) = self.inflight.next_durable(batch) {
            self.commit(number, write);
        }
    }

    /// A member may have lost what it acknowledged in an earlier incarnation.
    pub(crate) fn retract(&mut self, member: NodeId) {
        self.inflight.retract(member);
        self.reads.retract(member);
    }

    /// Gives up these slots. Writes with a version are in doubt. Reads can be started again, unless
    /// a later request of the slot was written or answered before: a read or condition evaluated
    /// again would see what the same client asked for later.
    pub(crate) fn step_down(&mut self, slots: &SlotSet) {
        let mut lost = Vec::new();
        let ours = |write: &Write| write.is_in(slots);
        self.inflight.give_up(ours, |number, write| lost.push((number, write)));
        for (number, write) in lost {
            self.forget(number, &write);
            if write.origin != ReplyTo::Nobody {
                reached(Hook::InDoubt);
                self.answer(write.origin, IN_DOUBT);
            }
        }
        let reads = self.reads.take(|read| read.is_in(slots));
        for read in reads {
            let answered_behind = self.reads.is_overtaken(&read);
            if !answered_behind {
                Reads::on_again(&read);
            }
            let Read { request, since, .. } = read;
            let last =
                |slot: u32| self.last_requested.get(slot as usize).copied().unwrap_or_default();
            let origin = request.origin;
            let written_behind = request.slots().any(|slot| last(slot) > since);
            let overtaken = written_behind || answered_behind;
            self.outcomes.push(if overtaken && !matches!(origin, ReplyTo::SlotFlush { .. }) {
                reached(Hook::ReadOvertaken);
                Outcome::Answered { origin, answer: OVERTAKEN }
            } else {
                Outcome::Retry(request)
            });
        }
        self.undecided.on_lost(slots);
        self.led.subtract(slots);
        self.led_count = self.led.len() as u32;
    }

    /// Answers the writes whose deadline has passed. Returns the requests for which nothing was done,
    /// each with whether it only reads.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<(ReplyTo, bool)> {
        let mut refused = Vec::new();
        for write in self.inflight.iter_mut() {
            if write.origin != ReplyTo::Nobody && write.deadline <= now {
                reached(Hook::InDoubt);
                let origin = std::mem::replace(&mut write.origin, ReplyTo::Nobody);
                self.outcomes.push(Outcome::Answered { origin, answer: IN_DOUBT });
            }
        }
        let late = self.reads.take(|read| read.request.deadline <= now);
        refused.extend(late.into_iter().map(|read| (read.request.origin, read.request.is_read())));
        refused
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let waiting = |write: &&Write| write.origin != ReplyTo::Nobody;
        let write = self.inflight.iter().find(waiting).map(|write| write.deadline);
        Earliest::of(write, self.reads.deadline())
    }

    fn assign(
        &mut self,
        ctx: &mut Ctx<'_>,
        (_, ballot): LedSlot,
        key: &[u8],
        body: Body<'_>,
        waiting: (ReplyTo, Answer<'static>, Instant),
    ) -> Number {
        self.seq += 1;
        let version = Version::accepted(ballot, self.seq);
        self.assign_as(ctx, version, ctx.replica.store.key(key), body, waiting)
    }

    fn on_asked_for(&mut self, slot: u32, origin: ReplyTo, version: Version) {
        if origin != ReplyTo::Nobody {
            self.on_requested(slot, version.seq());
        }
    }

    fn on_requested(&mut self, slot: u32, seq: u64) {
        if !self.reads.is_empty() {
            self.last_requested[slot as usize] = seq;
        }
    }

    fn assign_as(
        &mut self,
        ctx: &mut Ctx<'_>,
        version: Version,
        hashed: Key<'_>,
        body: Body<'_>,
        waiting: (ReplyTo, Answer<'static>, Instant),
    ) -> Number {
        let (Body { value, expires_at_ms }, key, slot) = (body, hashed.bytes, hashed.slot.0);
        let record = Record { db: Db::STRONG, key, version, expires_at_ms, value };
        if value.is_none() {
            self.tombstones.push((slot, key.into(), version));
        }
        let key_hash = xxh3_64(key);
        let (origin, answer, deadline) = waiting;
        self.on_asked_for(slot, origin, version);
        self.answers += answer.size();
        let (owned, atomic_batch) = (ShortBytes::from_slice(key), None);
        let write =
            Write { slot, key_hash, key: owned, version, origin, answer, deadline, atomic_batch };
        let batch = ctx.replica.group_commit.gathering();
        let number = self.inflight.add(write, batch);
        let encoded =
            ctx.replica.accept_at(hashed, &record).expect("a new version is above all others");
        for peer in ctx.peers.iter_mut() {
            if !self.send_batches(peer) {
                self.send_later(peer.id, number);
                continue;
            }
            must(|| !self.owes_batches(peer.id), "nothing newer goes before a batch that waits");
            if let Some(end) = peer.outbox.push_record(encoded) {
                self.inflight.sent(number, peer.id, end);
            }
        }
        self.last_writes.begin(key_hash, number);
        self.undecided.on_assigned(slot, key);
        number
    }

    fn commit(&mut self, number: Number, write: Write) {
        reached(Hook::Committed);
        held_by_majority(Db::STRONG.number(), &write.key, write.version.to_bits());
        self.forget(number, &write);
        if write.origin != ReplyTo::Nobody {
            self.answer(write.origin, write.answer);
        }
        if !self.reads.waits_for(number) {
            return;
        }
        let inflight = &self.inflight;
        let free = self.reads.on_committed(number, |number| inflight.is_open(number));
        self.answer_reads(free);
    }

    fn answer_reads(&mut self, mut reads: Vec<Read>) {
        for Read { request, answer, gets, .. } in reads.drain(..) {
            self.answer(request.origin, answer);
            if let (1.., ReplyTo::Client { link, ticket }) = (gets.len(), request.origin) {
                self.outcomes.push(Outcome::Gets { link, after: ticket, gets });
            }
        }
        self.reads.reuse(reads);
    }

    fn answer(&mut self, origin: ReplyTo, answer: Answer<'static>) {
        self.outcomes.push(Outcome::Answered { origin, answer });
    }

    fn is_undecided(&self, ctx: &Ctx<'_>, slot: u32, key: &[u8]) -> bool {
        self.undecided.get(slot).is_some_and(|undecided| {
            undecided.contains(key, ctx.replica.store.get(Db::STRONG, key).is_some())
        })
    }
}

/// The newest known record of a key. Of an undecided key another member may have it.
fn current<'s>(
    undecided: &'s UndecidedSlots,
    store: &'s Store,
    key: Key<'_>,
) -> Option<Record<'s>> {
    let newest = undecided.get(key.slot.0).and_then(|undecided| undecided.newest(key.bytes));
    match newest {
        Some(bytes) => Record::decode(bytes).ok(),
        None => store.find(Db::STRONG, key),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::Batch;

    /// Only in a decided slot may a member be told that its copies count as accepted.
    #[test]
    fn a_slot_is_decided_when_no_key_of_it_is_undecided_or_in_flight() {
        let mut leader = Leader::new(NodeId(0), Quorums::any(2, 3), 3);
        let doubt = Undecided::new([(b"key"[..].into(), None)].into(), false);
        for (slot, undecided) in
            [doubt, Undecided::default(), Undecided::default()].into_iter().enumerate()
        {
            leader.win(slot as u32, undecided);
        }
        let (version, origin) = (Version::accepted(Ballot::new(1, NodeId(0)), 1), ReplyTo::Nobody);
        let (key, answer, deadline) = (b"key"[..].into(), Answer::Ok, Instant::ZERO);
        let write = Write {
            slot: 2,
            key_hash: 0,
            key,
            version,
            origin,
            answer,
            deadline,
            atomic_batch: None,
        };
        leader.inflight.add(write, Batch(1));
        assert_eq!([0, 1, 2].map(|slot| leader.is_decided(slot)), [false, true, false]);
        // Undecided absent keys don't prevent that: equal tables at all members are what decides them.
        leader.win(1, Undecided::new(BTreeMap::new(), true));
        assert!(leader.is_decided(1));
    }
}
