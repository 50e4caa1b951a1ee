//! Atomic batches: keys of any slots that this node leads are read and written at one moment
//! (`docs/protocol.md#atomic-batches`).
//!
//! Undecided keys are re-proposed first, as for a read. Then the steps are applied in order, and
//! what they write is one frame to each member, one entry of the log and one vote. A record in
//! flight that the batch has read travels in the same frame, so a member that has the batch also
//! has what it was computed from.

use crate::{
    ctx::Ctx,
    inflight::Number,
    paxos::{
        leader::{
            Leader, LedSlot,
            write::{AtomicBatch, Body, TOMBSTONE, Write},
        },
        read_index::Read,
        request::{ReplyTo, Request},
    },
    peers::Peer,
    wire::{self, ATOMIC_BATCH_OVERHEAD, Frame},
};
use base::{
    probe::{Hook, Mutant, claims::must, planted, reached},
    record::{Ballot, Db, Version},
    slot::{Slot, SlotSet},
    time::Instant,
};
use data::{
    command::{
        batch::{BATCH_RECORDS_MAX, Batch, Declared, LastVersions, Written},
        op::Answer,
    },
    lua::Engine,
};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

/// Slots of one batch in a cluster: their list must fit into a frame beside the records.
const ATOMIC_BATCH_SLOTS_MAX: usize = 4096;
const TOO_MANY_SLOTS: &str = "ERR an atomic request can have keys of at most \
    4096 slots; nothing written";

/// The slots of a batch, ascending, with the ballots under which this node leads them.
///
/// Each member judges all these ballots, also those of slots in which the batch has only read. So a
/// majority that accepts the batch also confirms that no other node led any of the slots when the
/// versions were assigned. For the same reason a leader loses all slots of a batch in flight
/// together.
#[derive(Clone, Copy, Debug)]
pub(in crate::paxos) struct Led<'a>(pub(in crate::paxos) &'a [LedSlot]);

impl Led<'_> {
    /// The slot of one of the batch's keys.
    fn of(&self, key: &[u8], slots: u32) -> LedSlot {
        let [first, others @ ..] = self.0 else { return (0, Ballot::NONE) };
        if others.is_empty() {
            return *first;
        }
        let slot = Slot::of(key, slots).0;
        let at = self.0.binary_search_by_key(&slot, |(slot, _)| *slot);
        at.ok().and_then(|at| self.0.get(at)).copied().unwrap_or(*first)
    }
}

/// Why a batch was not executed. Nothing of it was written.
#[derive(Clone, Debug)]
pub(in crate::paxos) enum BatchError {
    /// It is larger than an atomic batch may be.
    TooLarge(Answer<'static>),
    /// It has read records in flight that don't fit into its frame. They will be committed soon.
    ReadsInFlight,
    /// It has a script, and scripts have had their share of this turn.
    ScriptsBusy,
}

impl Leader {
    pub(in crate::paxos) fn execute_batch(
        &mut self,
        ctx: &mut Ctx<'_>,
        lua: &mut Engine,
        led: Led<'_>,
        (batch, bytes): (&Batch<'_>, &[u8]),
        (origin, deadline): (ReplyTo, Instant),
    ) -> Result<(), BatchError> {
        let slots = self.led.slots();
        if led.0.len() > ATOMIC_BATCH_SLOTS_MAX && ctx.peers.iter().next().is_some() {
            return Err(BatchError::TooLarge(Answer::Error(TOO_MANY_SLOTS.into())));
        }
        if lua.is_busy() && batch.has_script() {
            return Err(BatchError::ScriptsBusy);
        }
        lua.begin_request();
        let keys: BTreeSet<&[u8]> = batch.keys().collect();
        for key in &keys {
            self.make_current(ctx, led.of(key, slots), key);
        }
        let dropped = |key: &[u8]| self.dropped.number(xxh3_64(key));
        let (store, first) = (&ctx.replica.store, self.seq);
        let last = |key: &[u8]| Version::accepted(led.of(key, slots).1, first);
        let versions = LastVersions { last: &last, dropped: &dropped };
        let mut seq = first;
        let assign = |key: &[u8]| {
            seq += 1;
            Version::accepted(led.of(key, slots).1, seq)
        };
        let held = |key: &[u8]| store.get(Db::STRONG, key);
        let applied =
            batch.apply(held, ctx.now.wall_ms, versions, assign, &mut |call, keyspace| {
                lua.run(call, &mut Declared::new(call, keyspace, ctx.now.wall_ms, ctx.rng))
            });
        self.seq = seq;
        let mut applied = applied.map_err(BatchError::TooLarge)?;
        applied.written.truncate(if planted(Mutant::BatchHalfWritten) { 1 } else { usize::MAX });
        if applied.answer == Answer::NilList {
            reached(Hook::WatchFailed);
        }
        if applied.written.is_empty() {
            let after = keys.iter().filter_map(|key| self.last_writes.last(xxh3_64(key))).collect();
            let mut all = led.0.iter().map(|(slot, _)| *slot);
            let places = (all.next().unwrap_or_default(), all.collect());
            let request = Request::of_work(origin, bytes.into(), places, deadline);
            self.reads.add(Read::new(request, applied.answer, self.seq, after), led.0);
            return Ok(());
        }
        let written: BTreeSet<&[u8]> = applied.written.iter().map(|w| &w.key[..]).collect();
        let riders = keys.difference(&written).filter(|key| self.is_in_flight(key));
        let riders: Vec<&[u8]> = riders.copied().collect();
        let ride = riders.iter().filter_map(|key| ctx.replica.store.encoded(Db::STRONG, key));
        let ride: usize = ride.map(|record| 4 + record.len()).sum();
        if ride > 0 && ride + applied.size() > BATCH_RECORDS_MAX {
            return Err(BatchError::ReadsInFlight);
        }
        let waiting = (origin, applied.answer, deadline);
        self.assign_atomic_batch(ctx, led, (&applied.written, &riders), waiting);
        Ok(())
    }

    /// Makes the table show what the key holds at this moment: re-proposes an undecided key, and
    /// deletes an expired value.
    fn make_current(&mut self, ctx: &mut Ctx<'_>, led: LedSlot, key: &[u8]) {
        if self.is_undecided(ctx, led.0, key) {
            self.repropose(ctx, led, key);
        }
        let held = ctx.replica.store.get(Db::STRONG, key);
        let wall_ms = ctx.now.wall_ms;
        if held.is_some_and(|held| held.value.is_some() && held.visible(wall_ms).is_none()) {
            reached(Hook::ExpiredByLeader);
            let nobody = (ReplyTo::Nobody, Answer::Ok, Instant::ZERO);
            self.assign(ctx, led, key, TOMBSTONE, nobody);
        }
    }

    /// Puts what a batch writes into the table, the log and all streams, together with the records
    /// in flight that it has read.
    fn assign_atomic_batch(
        &mut self,
        ctx: &mut Ctx<'_>,
        led: Led<'_>,
        (written, riders): (&[Written], &[&[u8]]),
        waiting: (ReplyTo, Answer<'static>, Instant),
    ) {
        let slots = self.led.slots();
        if let ([written], [], [_]) = (written, riders, led.0) {
            let Written { key, version, expires_at_ms, value } = written;
            let body = Body { value: value.as_deref(), expires_at_ms: *expires_at_ms };
            self.assign_as(ctx, *version, ctx.replica.store.key(key), body, waiting);
            return;
        }
        reached(Hook::AtomicBatchAssigned);
        let mut records = Vec::new();
        for record in riders.iter().filter_map(|key| ctx.replica.store.encoded(Db::STRONG, key)) {
            wire::push_record(&mut records, record);
        }
        for written in written {
            if written.value.is_none() {
                let slot = led.of(&written.key, slots).0;
                self.tombstones.push((slot, written.key.clone(), written.version));
            }
            let encoded = ctx.replica.accept(&written.record());
            wire::push_record(&mut records, encoded.expect("a new version is above all others"));
        }
        let Some((Written { key, version, .. }, others)) = written.split_first() else { return };
        let hashes = others.iter().map(|written| xxh3_64(&written.key)).collect();
        let slot = led.of(key, slots).0;
        let others = led.0.iter().map(|(slot, _)| *slot).filter(|other| *other != slot).collect();
        let mut entries = Vec::new();
        led.0.iter().for_each(|(slot, ballot)| wire::push_confirm(&mut entries, *slot, *ballot));
        let atomic_batch =
            AtomicBatch { hashes, others, led: entries.into(), records: records.into() };
        let (origin, answer, deadline) = waiting;
        led.0.iter().for_each(|(slot, _)| self.on_asked_for(*slot, origin, *version));
        self.answers += answer.size() + atomic_batch.size();
        self.batches += 1;
        let hashes: Vec<u64> = written.iter().map(|written| xxh3_64(&written.key)).collect();
        let (key, key_hash, version) = (key[..].into(), xxh3_64(key), *version);
        let sent = atomic_batch.clone();
        let atomic_batch = Some(Box::new(atomic_batch));
        let write = Write { slot, key_hash, key, version, origin, answer, deadline, atomic_batch };
        let number = self.inflight.add(write, ctx.replica.group_commit.gathering());
        for peer in ctx.peers.iter_mut() {
            if !self.send_batches(peer) {
                self.send_later(peer.id, number);
            } else if let Some(end) = push_atomic_batch(peer, &sent) {
                self.inflight.sent(number, peer.id, end);
            }
        }
        hashes.into_iter().for_each(|hash| {
            self.last_writes.begin(hash, number);
        });
    }

    /// Sends a member the batches that it must get again, before anything newer. Returns false if
    /// its outbox lacks room: then the rest comes later, and so does everything newer. An overflow
    /// would end the session, and all would start again, endlessly.
    ///
    /// A member must never have something newer than a batch without the batch (I11): a majority of
    /// such members could show a follower one key as it was after the batch, and another as it was
    /// before. The order of the stream ensures that, except for what is sent again after a new
    /// session or a lost link.
    pub(in crate::paxos) fn send_batches(&mut self, to: &mut Peer) -> bool {
        if self.batches == 0 {
            return true;
        }
        let Some(waiting) = self.resends.get_mut(&to.id) else { return true };
        while let Some(number) = waiting.batches.front().copied() {
            if let Some(Write { atomic_batch: Some(atomic_batch), .. }) = self.inflight.get(number)
            {
                let outbox = &to.outbox;
                // An empty outbox will never have more room, and one that is Behind starts a new
                // session anyway.
                let fits = outbox.has_room(ATOMIC_BATCH_OVERHEAD + atomic_batch.size())
                    || outbox.len() == 0
                    || outbox.is_behind();
                if !fits {
                    return planted(Mutant::BatchesOvertaken);
                }
                reached(Hook::AtomicBatchResent);
                let behind = outbox.is_behind() || outbox.len() == 0;
                let pushed = push_atomic_batch(to, atomic_batch);
                let fits = behind || !to.outbox.is_behind();
                must(|| fits, "nobody becomes Behind by a batch that is sent again");
                if let Some(end) = pushed {
                    self.inflight.sent(number, to.id, end);
                }
            }
            waiting.batches.pop_front();
        }
        true
    }

    /// Slots of the batches in flight that concern several, with versions up to `seq`.
    pub(in crate::paxos) fn shared_slots(&self, seq: u64) -> SlotSet {
        let by_then = self.cross_slot_batches().filter(|write| write.version.seq() <= seq);
        SlotSet::of(self.led.slots(), by_then.flat_map(Write::slots))
    }

    /// Whether a batch in flight concerns some of these slots and also others.
    pub(in crate::paxos) fn splits_batch(&self, slots: &SlotSet) -> bool {
        self.cross_slot_batches().any(|write| write.is_in(slots) && !write.is_within(slots))
    }

    /// Adds the slots that batches in flight share with these.
    pub(in crate::paxos) fn add_batch_slots(&self, slots: &mut SlotSet) {
        let mut more = true;
        while std::mem::take(&mut more) {
            for write in self.cross_slot_batches() {
                if write.is_in(slots) {
                    write.slots().for_each(|slot| more |= slots.insert(slot));
                }
            }
        }
    }

    /// The batches in flight on keys of several slots.
    fn cross_slot_batches(&self) -> impl Iterator<Item = &Write> {
        let across =
            |write: &&Write| write.atomic_batch.as_ref().is_some_and(|t| !t.others.is_empty());
        let some = self.batches > 0;
        self.inflight.iter().filter(move |write| some && across(write))
    }

    /// A write is no longer in flight, however it ended.
    pub(super) fn forget(&mut self, number: Number, write: &Write) {
        self.last_writes.end(write.key_hash, number);
        self.answers -= write.answer.size();
        if let Some(atomic_batch) = &write.atomic_batch {
            atomic_batch.hashes.iter().for_each(|hash| self.last_writes.end(*hash, number));
            self.answers -= atomic_batch.size();
            self.batches -= 1;
        }
    }
}

/// Returns the position in the member's stream that stands for the whole batch.
fn push_atomic_batch(to: &mut Peer, atomic_batch: &AtomicBatch) -> Option<u64> {
    let AtomicBatch { led, records, .. } = atomic_batch;
    let size = ATOMIC_BATCH_OVERHEAD + atomic_batch.size();
    to.outbox.push(size, |pos| Frame::AtomicBatch { pos, led, records })
}
