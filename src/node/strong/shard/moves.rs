//! The slots that are on their way to this shard, and from it. Only a leader has this, and only for one term: the next
//! one begins anew from what its log says.

use super::{
    doubts::Doubts,
    guest::Guest,
    throttle::Throttle,
    transfer::{Obstacle, Transfer},
};
use crate::strong::pieces::{Joiner, Slices, Splitter};
use base::{
    probe::{Flaw, flawed},
    record::Version,
    shards::{Layout, Release, ShardId, Slots},
    time::Instant,
};
use data::tx::Tx;
use raft::{Index, Term};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

#[derive(Clone, Debug, Default, Hash)]
pub(in crate::strong) struct Moves {
    /// The last layout that is known to be committed, with its version. Others may be told only this one (S2).
    pub(super) committed: Option<(Version, Arc<Layout>)>,
    pub(super) doubts: Doubts,
    /// The term that the rest is for.
    pub(super) term: Option<Term>,
    pub(super) departure: Option<Departure>,
    pub(super) last_attempt: u64,
    /// The shards to whose leader this node has a link.
    pub(super) in_reach: BTreeSet<ShardId>,
    /// Those that have refused the last attempt, and when there may be another one.
    pub(super) refused: BTreeMap<ShardId, (Obstacle, Instant)>,
    pub(super) throttle: Throttle,
    pub(super) outgoing: VecDeque<(ShardId, Transfer)>,
    pub(super) arrivals: VecDeque<Arrival>,
    /// The error for writes that add data, if this node has no room for more keys.
    pub(super) shortage: Option<&'static str>,
    /// Outside these slots no key is left over from a move.
    pub(super) leftovers: Slots,
    /// When there is work that no message or commit will bring about.
    pub(in crate::strong) due_at: Option<Instant>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Departure {
    pub(super) release: Release,
    pub(super) attempt: u64,
    pub(super) image: Slices,
    /// The changes of these slots in the entries behind the image, up to `scanned`, as far as they are not sent.
    pub(super) tail: VecDeque<Unsent>,
    pub(super) tail_size: usize,
    /// The most bytes that one entry has added to the tail.
    pub(super) largest_entry: usize,
    pub(super) scanned: Index,
    /// Bytes. The other shard has said nothing until it has made room for the slots.
    pub(super) sent: u64,
    pub(super) taken: Option<u64>,
    /// What `sent` was after the last piece of a large change, if there has been one.
    pub(super) pieces_end: Option<u64>,
    pub(super) stage: Stage,
}

/// Committed changes of slots that depart.
#[derive(Clone, Debug, Hash)]
pub(super) enum Unsent {
    Changes(Vec<u8>),
    Large(Splitter),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Stage {
    Copying,
    /// All is sent.
    Finished,
    /// The other shard owns the slots.
    Owned,
    /// The attempt is over, and has failed.
    Broken,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Arrival {
    pub(super) guest: Guest,
    pub(super) attempt: u64,
    pub(super) slots: Slots,
    pub(super) epoch: u32,
    /// Nobody serves the slots until this shard does, so it takes them even if it is full.
    pub(super) is_released: bool,
    /// Those that may still have keys of an earlier time.
    pub(super) uncleared: Slots,
    /// The last flush before it began.
    pub(super) rearranged: Version,
    pub(super) waiting: VecDeque<Transfer>,
    pub(super) waiting_size: usize,
    pub(super) joiner: Joiner,
    /// Bytes.
    pub(super) taken: u64,
}

impl Moves {
    /// What has come of them is left over.
    pub(super) fn end_arrivals(&mut self, is_over: impl Fn(&Arrival) -> bool) -> Vec<Arrival> {
        let (ended, others): (Vec<_>, Vec<_>) = self.arrivals.drain(..).partition(is_over);
        self.arrivals = others.into();
        ended.iter().for_each(|arrival| self.leave_over(&arrival.slots));
        ended
    }

    /// A full leader of one of several shards refuses its members' writes too. A member does not check for room if it
    /// believes that another shard owns the key.
    #[inline]
    pub(in crate::strong) fn refuse_growth(&self, tx: &mut Tx<'_>) {
        if let Some(error) = self.shortage
            && self.committed.as_ref().is_some_and(|(_, layout)| layout.is_sharded())
            && !flawed(Flaw::LeadsWhenFull)
        {
            tx.refuse_growth(error);
        }
    }

    pub(super) fn leave_over(&mut self, slots: &Slots) {
        let known = if self.leftovers.is_empty() { slots } else { &self.leftovers };
        self.leftovers = known.start.min(slots.start)..known.end.max(slots.end);
    }

    pub(super) fn wake_at(&mut self, at: Instant) {
        self.due_at = Some(self.due_at.map_or(at, |due| due.min(at)));
    }
}
