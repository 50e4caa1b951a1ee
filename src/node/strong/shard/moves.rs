//! The state of the slots that are moving to or from this shard. Only a leader has it, and only for one term: the next
//! leader starts again from its log.

use super::{
    doubts::Doubts,
    throttle::Throttle,
    transfer::{Obstacle, Transfer},
};
use crate::strong::pieces::{Joiner, Slices, Splitter};
use crate::strong::request_id::Guest;
use base::{
    probe::{Flaw, flawed},
    record::Version,
    shards::{Layout, Release, ShardId, Slots},
    time::Instant,
};

use raft::{Index, Term};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

#[derive(Clone, Debug, Default, Hash)]
pub(in crate::strong) struct Moves {
    /// The last layout that is known to be committed, with its version. Only this one may be sent to other nodes (S2).
    pub(super) committed: Option<(Version, Arc<Layout>)>,
    pub(super) doubts: Doubts,
    /// The term that the state of the moves belongs to.
    pub(super) term: Option<Term>,
    pub(super) departure: Option<Departure>,
    pub(super) last_attempt: u64,
    /// The shards to whose leader this node has a link.
    pub(super) in_reach: BTreeSet<ShardId>,
    /// The shards that refused the last attempt, with the reason and the earliest time for a retry.
    pub(super) refused: BTreeMap<ShardId, (Obstacle, Instant)>,
    pub(super) throttle: Throttle,
    pub(super) outgoing: VecDeque<(ShardId, Transfer)>,
    pub(super) arrivals: VecDeque<Arrival>,
    /// The error for writes that add data, if this node has no room for more keys.
    pub(super) shortage: Option<&'static str>,
    /// The range of slots that may contain keys left over from a move.
    pub(super) leftovers: Slots,
    /// When work is due that no message or commit will trigger.
    pub(in crate::strong) due_at: Option<Instant>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Departure {
    pub(super) release: Release,
    pub(super) attempt: u64,
    pub(super) image: Slices,
    /// The unsent changes to these slots in the entries after the snapshot, up to `scanned`.
    pub(super) tail: VecDeque<Unsent>,
    pub(super) tail_size: usize,
    /// The most bytes that one entry has added to the tail.
    pub(super) largest_entry: usize,
    pub(super) scanned: Index,
    /// Bytes sent. `taken` is how many of them the other shard has committed; it is None until that shard has cleared
    /// the slots and answered.
    pub(super) sent: u64,
    pub(super) taken: Option<u64>,
    /// The value of `sent` after the last piece of a large change, if there has been one.
    pub(super) pieces_end: Option<u64>,
    pub(super) stage: Stage,
}

/// Committed changes to departing slots that are not sent yet.
#[derive(Clone, Debug, Hash)]
pub(super) enum Unsent {
    Changes(Vec<u8>),
    Large(Splitter),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Stage {
    Copying,
    /// Everything has been sent.
    Finished,
    /// The other shard owns the slots.
    Owned,
    /// The attempt has failed.
    Broken,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Arrival {
    pub(super) guest: Guest,
    pub(super) attempt: u64,
    pub(super) slots: Slots,
    pub(super) epoch: u32,
    /// Whether the previous owner has released the slots. Nobody then serves them until this shard does, so it accepts
    /// them even if it is full.
    pub(super) is_released: bool,
    /// The slots that may still contain keys from before this attempt.
    pub(super) uncleared: Slots,
    /// The version of the last flush or swap before the attempt started.
    pub(super) rearranged: Version,
    pub(super) waiting: VecDeque<Transfer>,
    pub(super) waiting_size: usize,
    pub(super) joiner: Joiner,
    /// Bytes of changes imported so far.
    pub(super) taken: u64,
}

impl Moves {
    /// Removes and returns the incoming moves that match `is_over`. The keys that they have imported become leftovers
    /// to delete.
    pub(super) fn end_arrivals(&mut self, is_over: impl Fn(&Arrival) -> bool) -> Vec<Arrival> {
        let (ended, others): (Vec<_>, Vec<_>) = self.arrivals.drain(..).partition(is_over);
        self.arrivals = others.into();
        ended.iter().for_each(|arrival| self.leave_over(&arrival.slots));
        ended
    }

    /// Returns the error for writes that add data, if this leader is full. A guest can't see that. A member can, but
    /// with several shards it does not check for room if it believes that another shard owns the key.
    #[inline]
    pub(in crate::strong) fn shortage_for(&self, is_guest: bool) -> Option<&'static str> {
        self.shortage.filter(|_| match &self.committed {
            _ if is_guest => !flawed(Flaw::HostsWhenFull),
            Some((_, layout)) => layout.is_sharded() && !flawed(Flaw::LeadsWhenFull),
            None => false,
        })
    }

    pub(super) fn leave_over(&mut self, slots: &Slots) {
        let known = if self.leftovers.is_empty() { slots } else { &self.leftovers };
        self.leftovers = known.start.min(slots.start)..known.end.max(slots.end);
    }

    pub(super) fn wake_at(&mut self, at: Instant) {
        self.due_at = Some(self.due_at.map_or(at, |due| due.min(at)));
    }
}
