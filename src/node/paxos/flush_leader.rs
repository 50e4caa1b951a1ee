//! FLUSHDB at a leader: it deletes the keys of slots that it leads.
//!
//! Slot by slot it writes a tombstone over every key that is not known to be gone: over each value,
//! over each undecided key, whatever this node's table has of it, and over each uncommitted
//! tombstone, which may be lost and bring back the value before it. It does so in pieces, with a
//! bounded number of writes in flight. Then a majority must also confirm that this node still leads
//! the slot: in a slot without keys, that is all that tells it from a deposed leader. A slot is
//! done when all of this is answered. If any of it is not the slot has failed, and the requester
//! asks its next leader.

use std::collections::BTreeMap;

use crate::{
    ctx::Ctx,
    paxos::{
        Paxos,
        flush::FlushReport,
        request::{ReplyTo, Request},
    },
    wire::Frame,
};
use base::{
    probe::{Hook, reached},
    record::{Db, NodeId},
    slot::{Slot, SlotSet},
};
use data::{
    command::op::{Action, Answer, Op},
    store::PageCursor,
};

/// Slots in progress; each costs one question to all members at least.
const SLOTS_OPEN_MAX: usize = 1024;
/// Answers awaited: for tombstones in flight, and for slots.
const MISSING_MAX: usize = 2048;
/// Records examined, and tombstones written, per turn.
const LOOKED_AT_PER_TURN: usize = 1024;
const WRITTEN_PER_TURN: usize = 128;
/// After so many answers the requester is told that there is progress, however long the slot takes.
const NEWS: usize = 1024;

/// What members, this one included, have asked this node to empty: one job per member.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct SlotFlushes {
    jobs: BTreeMap<NodeId, Job>,
    last_attempt: u64,
}

#[derive(Clone, Debug, Hash)]
struct Job {
    /// The id of the request.
    id: u64,
    queue: SlotSet,
    /// The slot that is being scanned.
    at: Option<(u32, PageCursor)>,
    open: BTreeMap<u32, Attempt>,
    /// Answers awaited in all slots.
    missing: usize,
    done: SlotSet,
    failed: SlotSet,
    /// Answers since the last report.
    answered: usize,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Attempt {
    number: u64,
    /// Answers awaited: one for each tombstone, and the confirmation, which is counted from the
    /// beginning.
    missing: usize,
}

impl Job {
    fn new(id: u64, slots: u32) -> Self {
        let none = || SlotSet::new(slots);
        let (queue, done, failed) = (none(), none(), none());
        let (open, missing, answered) = (BTreeMap::new(), 0, 0);
        Self { id, queue, at: None, open, missing, done, failed, answered }
    }

    /// The slot to continue with, or a new one under this attempt number.
    fn next(&mut self, number: u64) -> Option<(u32, u64, PageCursor)> {
        if let Some((slot, cursor)) = self.at.take()
            && let Some(attempt) = self.open.get(&slot)
        {
            return Some((slot, attempt.number, cursor));
        }
        if self.open.len() >= SLOTS_OPEN_MAX {
            return None;
        }
        let slot = self.queue.iter().next()?;
        self.queue.remove(slot);
        self.open.insert(slot, Attempt { number, missing: 1 });
        self.missing += 1;
        Some((slot, number, PageCursor::default()))
    }

    fn expect(&mut self, slot: u32) {
        if let Some(attempt) = self.open.get_mut(&slot) {
            attempt.missing += 1;
            self.missing += 1;
        }
    }

    fn fail(&mut self, slot: u32) {
        if let Some(attempt) = self.open.remove(&slot) {
            self.missing -= attempt.missing;
            self.failed.insert(slot);
        }
    }

    fn on_answer(&mut self, slot: u32, number: u64, good: bool) {
        let attempt = self.open.get_mut(&slot).filter(|open| open.number == number);
        let Some(attempt) = attempt else { return };
        if !good {
            return self.fail(slot);
        }
        attempt.missing -= 1;
        self.missing -= 1;
        self.answered += 1;
        if attempt.missing == 0 {
            self.open.remove(&slot);
            self.done.insert(slot);
        }
    }

    fn has_work(&self) -> bool {
        self.at.is_some() || (!self.queue.is_empty() && self.open.len() < SLOTS_OPEN_MAX)
    }

    fn has_news(&self) -> bool {
        self.answered >= NEWS || !self.done.is_empty() || !self.failed.is_empty()
    }

    fn is_over(&self) -> bool {
        self.queue.is_empty() && self.open.is_empty() && !self.has_news()
    }
}

impl SlotFlushes {
    /// A member waits no longer for what it asked.
    pub(super) fn forget(&mut self, by: NodeId) {
        self.jobs.remove(&by);
    }

    pub(super) fn is_ready(&self) -> bool {
        let room = self.has_room();
        self.jobs.values().any(|job| job.has_news() || (room && job.has_work()))
    }

    fn has_room(&self) -> bool {
        self.jobs.values().map(|job| job.missing).sum::<usize>() < MISSING_MAX
    }
}

impl Paxos {
    /// A request replaces earlier ones of the same member with another id.
    pub(crate) fn flush_slots(&mut self, by: NodeId, id: u64, slots: &SlotSet) {
        let job = self.slot_flushes.jobs.entry(by).or_insert_with(|| Job::new(id, self.slots));
        if job.id != id {
            *job = Job::new(id, self.slots);
        }
        job.queue.union_with(slots);
    }

    pub(super) fn run_slot_flushes(&mut self, ctx: &mut Ctx<'_>) {
        let (mut writes, mut looks) = (WRITTEN_PER_TURN, LOOKED_AT_PER_TURN);
        let members: Vec<NodeId> = self.slot_flushes.jobs.keys().copied().collect();
        for by in members {
            while writes > 0 && looks > 0 && self.slot_flushes.has_room() {
                let number = self.slot_flushes.last_attempt + 1;
                let Some(job) = self.slot_flushes.jobs.get_mut(&by) else { break };
                let Some((slot, number, cursor)) = job.next(number) else { break };
                if !self.led().contains(slot) || self.is_transferring(slot) {
                    self.slot_flushes.jobs.entry(by).and_modify(|job| job.fail(slot));
                    continue;
                }
                self.slot_flushes.last_attempt = number.max(self.slot_flushes.last_attempt);
                looks -= 1;
                let origin = ReplyTo::SlotFlush { by, slot, number };
                let budget = (&mut writes, &mut looks);
                if let Some(cursor) = self.delete_keys(ctx, origin, cursor, budget) {
                    let job = self.slot_flushes.jobs.get_mut(&by);
                    job.into_iter().for_each(|job| job.at = Some((slot, cursor)));
                } else {
                    self.confirm_slot_flush(ctx, origin);
                }
            }
        }
    }

    /// Writes tombstones over keys of a slot. Returns where to continue, unless all were examined.
    fn delete_keys(
        &mut self,
        ctx: &mut Ctx<'_>,
        origin: ReplyTo,
        cursor: PageCursor,
        (writes, looks): (&mut usize, &mut usize),
    ) -> Option<PageCursor> {
        let ReplyTo::SlotFlush { by, slot, .. } = origin else { return None };
        let (ballot, deadline) = (self.acceptor.promised(slot), ctx.now.mono + self.timing.request);
        let mut keys: Vec<Box<[u8]>> = self.leader.undecided(slot, *writes);
        let mut next = Some(cursor);
        if keys.len() < *writes {
            let leader = &self.leader;
            next = ctx.replica.store.page(Db::STRONG, Slot(slot), cursor, |record| {
                *looks = looks.saturating_sub(1);
                let goes = record.value.is_some() || leader.is_in_flight(record.key);
                if goes && !leader.is_key_undecided(slot, record.key) {
                    keys.push(record.key.into());
                }
                keys.len() < *writes && *looks > 0
            });
        }
        for key in keys {
            *writes = writes.saturating_sub(1);
            self.slot_flushes.jobs.entry(by).and_modify(|job| job.expect(slot));
            reached(Hook::Erased);
            self.leader.delete(ctx, (slot, ballot), &key, (origin, deadline));
        }
        next
    }

    /// A slot is scanned. What is left to know is that this node led it all the time.
    fn confirm_slot_flush(&mut self, ctx: &Ctx<'_>, origin: ReplyTo) {
        let ReplyTo::SlotFlush { slot, .. } = origin else { return };
        let ballot = self.acceptor.promised(slot);
        let deadline = ctx.now.mono + self.timing.request;
        let nothing = Op::new(b"", Action::Exists);
        self.leader.confirm(ballot, Request::new(origin, &nothing, slot, deadline));
    }

    /// The answer to a tombstone or a confirmation; none if it would have to be started again.
    pub(super) fn on_slot_flush_answer(&mut self, origin: ReplyTo, answer: Option<&Answer<'_>>) {
        let ReplyTo::SlotFlush { by, slot, number } = origin else { return };
        if let Some(job) = self.slot_flushes.jobs.get_mut(&by) {
            job.on_answer(slot, number, answer == Some(&Answer::Ok));
        }
    }

    pub(super) fn report_slot_flushes(&mut self, ctx: &mut Ctx<'_>) {
        if self.slot_flushes.jobs.is_empty() {
            return;
        }
        let mut told: Vec<(NodeId, FlushReport)> = Vec::new();
        for (by, job) in self.slot_flushes.jobs.iter_mut().filter(|(_, job)| job.has_news()) {
            let none = || SlotSet::new(self.slots);
            let done = std::mem::replace(&mut job.done, none());
            let failed = std::mem::replace(&mut job.failed, none());
            job.answered = 0;
            told.push((*by, FlushReport { id: job.id, done, failed }));
        }
        self.slot_flushes.jobs.retain(|_, job| !job.is_over());
        for (by, told) in told {
            if by == self.me {
                self.on_slots_flushed(ctx, by, &told);
                continue;
            }
            let (done, failed) = (told.done.to_vec(), told.failed.to_vec());
            ctx.say(by, &Frame::SlotsFlushed { id: told.id, done: &done, failed: &failed });
        }
    }
}
