//! Requests: an operation on one key or a batch on several, who wants the answer, and until when.

use crate::{LinkId, conn::Ticket, paxos::pipelined_gets::PipelinedGets};
use base::{buffer::ShortBytes, record::NodeId, slot::Slot, time::Instant};
use data::command::{
    batch::{Builder, Step, Work},
    op::{Answer, Op},
};
use std::hash::{Hash, Hasher};

/// The index that stands for all parts of a request, because they are one batch.
pub(crate) const WHOLE: u32 = u32::MAX;

/// Who gets the answer to an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ReplyTo {
    /// A client that wants the other databases flushed after this one.
    FlushAll { link: LinkId, ticket: Ticket },
    /// A client of this node, at this place among its replies.
    Client { link: LinkId, ticket: Ticket },
    /// Part of emptying a slot for a FLUSHDB, which the member `by` asked for.
    SlotFlush { by: NodeId, slot: u32, number: u64 },
    /// The eviction of so many bytes in database 1; if `volatile`, only of a value with an expiry.
    Eviction { size: u32, volatile: bool },
    /// Nobody waits, or nobody waits any longer.
    Nobody,
    /// A RENAME from one slot to another, which continues with the answer.
    Rename { number: u64 },
    /// One part of a request on several keys, or [`WHOLE`].
    Part { fan_out: u64, index: u32 },
    /// A peer, which forwarded it under an id of its own.
    Peer { node: NodeId, id: u64 },
}

/// An operation that can be started again: it has no version yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) origin: ReplyTo,
    /// Its place among the requests that this node has forwarded or parked; 0 as long as it was
    /// neither.
    pub(super) number: u64,
    /// As [`Work::decode`] reads it.
    work: ShortBytes,
    /// The lowest slot of its keys.
    pub(crate) slot: u32,
    /// The other slots of its keys, ascending.
    others: Box<[u32]>,
    pub(crate) deadline: Instant,
}

/// Whoever holds requests keeps them in order. The numbers themselves tell no two states apart.
impl Hash for Request {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { origin, number: _, work, slot, others, deadline } = self;
        (origin, work, slot, others, deadline).hash(state);
    }
}

impl Request {
    pub(crate) fn new(origin: ReplyTo, op: &Op<'_>, slot: u32, deadline: Instant) -> Self {
        Self { origin, number: 0, work: op.encoded(), slot, others: Box::default(), deadline }
    }

    pub(crate) fn of_work(
        origin: ReplyTo,
        work: Box<[u8]>,
        (slot, others): Slots,
        deadline: Instant,
    ) -> Self {
        Self { origin, number: 0, work: work.into_vec().into(), slot, others, deadline }
    }

    /// The slots of its keys, ascending.
    pub(crate) fn slots(&self) -> impl Iterator<Item = u32> + use<'_> {
        std::iter::once(self.slot).chain(self.others.iter().copied())
    }

    pub(crate) const fn is_cross_slot(&self) -> bool {
        !self.others.is_empty()
    }

    /// How many numbers it takes, so that each request of [`Request::split`] has one of its own.
    pub(super) fn span(&self) -> u64 {
        if !self.is_cross_slot() {
            return 1;
        }
        match self.work() {
            Work::Batch(batch) => batch.steps().count().max(1) as u64,
            Work::One(_) => 1,
        }
    }

    /// The same as separate requests, if that is allowed: EXEC without WATCH on keys of several
    /// slots is an ordered batch where it can't be atomic.
    pub(super) fn split(&self, slots: u32) -> Option<Vec<Self>> {
        let (ReplyTo::Part { fan_out, index: WHOLE }, Work::Batch(batch)) =
            (self.origin, self.work())
        else {
            return None;
        };
        let part = |(index, step): (u32, Step<'_>)| {
            let origin = ReplyTo::Part { fan_out, index };
            let work = match &step {
                Step::Op(op) => {
                    let mut bytes = Vec::new();
                    op.encode(&mut bytes);
                    bytes.into_boxed_slice()
                }
                step => {
                    let mut builder = Builder::new(std::iter::empty());
                    builder.push(step);
                    builder.finish()
                }
            };
            let mut request =
                Self::of_work(origin, work, slots_of(step.keys(), slots)?, self.deadline);
            request.number = if self.number == 0 { 0 } else { self.number + u64::from(index) };
            Some(request)
        };
        let apart = self.is_cross_slot() && batch.may_be_apart();
        if apart { (0..).zip(batch.steps()).map(part).collect() } else { None }
    }

    pub(crate) fn work(&self) -> Work<'_> {
        Work::decode(&self.work).expect("encoded by ourselves")
    }

    /// The operation, if it is a single one.
    pub(crate) fn op(&self) -> Option<Op<'_>> {
        match self.work() {
            Work::Batch(_) => None,
            Work::One(op) => Some(op),
        }
    }

    /// Whether it never writes, so that it can be started again even if nobody knows what became of
    /// it.
    pub(crate) fn is_read(&self) -> bool {
        self.work().is_read()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.work
    }
}

/// The lowest slot of some keys, and the others, ascending.
pub(crate) type Slots = (u32, Box<[u32]>);

pub(crate) fn slots_of<'k>(mut keys: impl Iterator<Item = &'k [u8]>, slots: u32) -> Option<Slots> {
    let first = Slot::of(keys.next()?, slots).0;
    let mut all: Vec<u32> =
        keys.map(|key| Slot::of(key, slots).0).filter(|s| *s != first).collect();
    if all.is_empty() {
        return Some((first, Box::default()));
    }
    all.push(first);
    all.sort_unstable();
    all.dedup();
    let lowest = all.remove(0);
    Some((lowest, all.into()))
}

/// What became of an operation.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) enum Outcome {
    Answered {
        origin: ReplyTo,
        answer: Answer<'static>,
    },
    /// The answers behind the one with this ticket.
    Gets {
        link: LinkId,
        after: Ticket,
        gets: PipelinedGets,
    },
    /// It got no version, and can be started again here or elsewhere.
    Retry(Request),
}

impl Outcome {
    /// Whether there is nothing to do but to tell whoever asked.
    pub(super) const fn is_for_asker(&self) -> bool {
        !matches!(self, Self::Retry(_) | Self::Answered { origin: ReplyTo::SlotFlush { .. }, .. })
    }
}

/// The answer to a read whose leader was lost after later requests of the slot had been written or
/// answered. Started again, the read could show what came after it.
pub(crate) const OVERTAKEN: Answer<'static> = Answer::Error(std::borrow::Cow::Borrowed(
    "NOREPLICAS the leader of this key's slot failed before it could answer, and later writes may have been made; \
    not read",
));

/// The answer to an atomic batch if no single node leads all its slots.
pub(crate) const CROSS_SLOT: Answer<'static> = Answer::Error(std::borrow::Cow::Borrowed(
    "CROSSSLOT Keys in request don't hash to the same slot, and their slots have different leaders; put the part that \
    they share in braces, as in {user1}:name and {user1}:mail: then only that part counts",
));

/// The answer to a write that has a version, when nobody can tell whether it will last.
pub(crate) const IN_DOUBT: Answer<'static> = Answer::Error(std::borrow::Cow::Borrowed(
    "INDOUBT the write may or may not take effect; read before you retry",
));
