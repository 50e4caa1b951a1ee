//! A write in flight: one record, or an atomic batch of several.

use crate::{inflight::Replicated, paxos::request::ReplyTo};
use base::{
    buffer::ShortBytes,
    members::Votes,
    probe::claims::held_by,
    record::{Db, Version},
    slot::SlotSet,
    time::Instant,
};
use data::command::op::Answer;

#[derive(Clone, Debug, PartialEq, Hash)]
pub(super) struct Write {
    pub(super) slot: u32,
    pub(super) key_hash: u64,
    pub(super) key: ShortBytes,
    pub(super) version: Version,
    pub(super) origin: ReplyTo,
    pub(super) answer: Answer<'static>,
    pub(super) deadline: Instant,
    /// The rest of an atomic batch.
    pub(super) atomic_batch: Option<Box<AtomicBatch>>,
}

impl Write {
    /// The slots of its keys, also of those only read.
    pub(super) fn slots(&self) -> impl Iterator<Item = u32> {
        let others = self.atomic_batch.iter().flat_map(|atomic_batch| &atomic_batch.others);
        std::iter::once(self.slot).chain(others.copied())
    }

    pub(super) fn is_in(&self, slots: &SlotSet) -> bool {
        self.slots().any(|slot| slots.contains(slot))
    }

    /// Whether it concerns these slots and no others.
    pub(super) fn is_within(&self, slots: &SlotSet) -> bool {
        self.slots().all(|slot| slots.contains(slot))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Body<'a> {
    pub(super) value: Option<&'a [u8]>,
    pub(super) expires_at_ms: Option<u64>,
}

impl Replicated for Write {
    fn on_majority(&self, votes: Votes) {
        held_by(votes.bits(), Db::STRONG.number(), &self.key, self.version.to_bits());
    }
}

pub(super) const TOMBSTONE: Body<'static> = Body { value: None, expires_at_ms: None };

/// A batch in flight, without its first key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct AtomicBatch {
    /// Of the other keys that it writes.
    pub(super) hashes: Box<[u64]>,
    /// Its slots, without that of the first key.
    pub(super) others: Box<[u32]>,
    /// As in [`crate::wire::Frame::AtomicBatch`].
    pub(super) led: Box<[u8]>,
    pub(super) records: Box<[u8]>,
}

impl AtomicBatch {
    pub(super) const fn size(&self) -> usize {
        self.led.len() + self.records.len()
    }
}
