//! Removing tombstones of database 0 that nobody needs (`docs/protocol.md#repair`).
//!
//! A leader remembers the tombstones of its own ballot. Once a survey has found a slot equal at *all*
//! members, none of them has anything older of its keys (I18), and the tombstones are removed
//! everywhere. Those of earlier ballots are re-proposed first.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    ctx::Ctx,
    paxos::Paxos,
    wire::{DROP_OVERHEAD, Frame},
};
use base::{
    probe::{Hook, claims::taken_out, reached},
    record::{Ballot, Db, Version},
    slot::{Slot, SlotSet},
};
use data::store::PageCursor;

/// Slots searched per turn for tombstones of earlier ballots.
const SEARCHED_PER_TURN: usize = 64;
/// Tombstones of one slot that are remembered; a later search finds the others.
const TOMBSTONES_MAX: usize = 4096;
/// Tombstones removed at once: a fraction of a millisecond of work.
const DROPPED_AT_ONCE: usize = 256;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Tombstones {
    /// By slot: tombstones of this node's own ballots.
    written: BTreeMap<u32, BTreeMap<Box<[u8]>, Version>>,
    /// Slots whose tombstones all members have, if written under the ballot and up to the sequence
    /// number. Members don't lose them again, so removal can wait.
    removable: VecDeque<(u32, Ballot, u64)>,
    /// Slots to be searched for tombstones of earlier ballots.
    to_search: VecDeque<u32>,
}

impl Tombstones {
    fn add(&mut self, slot: u32, key: &[u8], version: Version) {
        let written = self.written.entry(slot).or_default();
        if written.len() < TOMBSTONES_MAX {
            written.insert(key.into(), version);
        } else if !self.to_search.contains(&slot) {
            self.to_search.push_back(slot);
        }
    }

    pub(super) fn on_won(&mut self, slot: u32) {
        self.to_search.push_back(slot);
    }

    pub(super) fn on_lost(&mut self, slots: &SlotSet) {
        self.written.retain(|slot, _| !slots.contains(*slot));
        self.to_search.retain(|slot| !slots.contains(*slot));
        self.removable.retain(|(slot, ..)| !slots.contains(*slot));
    }

    /// A member may have lost tombstones that it had.
    pub(super) fn on_loss(&mut self) {
        self.removable.clear();
    }

    /// All members have what the leader of `ballot` had in this slot at sequence number `seq`.
    pub(super) fn on_equal(&mut self, slot: u32, ballot: Ballot, seq: u64) {
        if self.written.contains_key(&slot) {
            self.removable.push_back((slot, ballot, seq));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.written.is_empty()
    }

    pub(super) fn has_work(&self) -> bool {
        !self.to_search.is_empty() || !self.removable.is_empty()
    }
}

impl Paxos {
    pub(super) fn remove_tombstones(&mut self, ctx: &mut Ctx<'_>) {
        let mut left = DROPPED_AT_ONCE;
        while left > 0
            && let Some((slot, ballot, seq)) = self.tombstones.removable.pop_front()
        {
            if self.acceptor.promised(slot) != ballot {
                continue;
            }
            left -= self.remove_of_slot(ctx, slot, (ballot, seq), left);
            if left == 0 {
                self.tombstones.removable.push_front((slot, ballot, seq));
            }
        }
    }

    /// Removes at most `most` tombstones of a slot that were written under `ballot` up to `seq`, if
    /// they are still the newest records. Returns how many it has looked at.
    fn remove_of_slot(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: u32,
        (ballot, seq): (Ballot, u64),
        most: usize,
    ) -> usize {
        let Some(written) = self.tombstones.written.get_mut(&slot) else { return 0 };
        let old =
            written.extract_if(.., |_, version| version.ballot() == ballot && version.seq() <= seq);
        let old: Vec<(Box<[u8]>, Version)> = old.take(most).collect();
        if written.is_empty() {
            self.tombstones.written.remove(&slot);
        }
        let count = old.len();
        for (key, version) in old {
            let held = ctx.replica.store.get(Db::STRONG, &key);
            if held.is_some_and(|record| record.version == version && record.value.is_none()) {
                reached(Hook::TombstoneDropped);
                taken_out(Db::STRONG.number(), &key, version.to_bits());
                for peer in ctx.peers.iter_mut() {
                    let size = DROP_OVERHEAD + key.len();
                    peer.outbox.push(size, |pos| Frame::Drop { pos, version, key: &key });
                }
                self.leader.on_dropped(&key, version);
                ctx.replica.remove(Db::STRONG, &key, version);
            }
        }
        count
    }

    /// Searches won slots for tombstones of earlier ballots, and re-proposes them, so that they can
    /// be removed.
    pub(super) fn search_tombstones(&mut self, ctx: &mut Ctx<'_>) {
        for _ in 0..SEARCHED_PER_TURN {
            if !self.has_room() {
                return;
            }
            let Some(slot) = self.tombstones.to_search.pop_front() else { return };
            if !self.led().contains(slot) || ctx.replica.store.tombstones(Db::STRONG) == 0 {
                continue;
            }
            let ballot = self.acceptor.promised(slot);
            let mut found: Vec<(Box<[u8]>, Version)> = Vec::new();
            ctx.replica.store.page(Db::STRONG, Slot(slot), PageCursor::default(), |record| {
                if record.value.is_none() {
                    found.push((record.key.into(), record.version));
                }
                found.len() < TOMBSTONES_MAX
            });
            for (key, version) in found {
                if version.ballot() == ballot {
                    self.tombstones.add(slot, &key, version);
                } else {
                    self.leader.repropose(ctx, (slot, ballot), &key);
                }
            }
        }
    }

    pub(super) fn note_tombstones(&mut self, ctx: &Ctx<'_>) {
        let tombstones = std::mem::take(&mut self.leader.tombstones);
        if !tombstones.is_empty() {
            self.survey_for_tombstones(ctx);
        }
        for (slot, key, version) in tombstones {
            self.tombstones.add(slot, &key, version);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::record::NodeId;

    #[test]
    fn remembered_tombstones_are_bounded_and_end_with_the_leadership() {
        let mut tombstones = Tombstones::default();
        let version = Version::accepted(Ballot::new(1, NodeId(0)), 1);
        for n in 0..=TOMBSTONES_MAX {
            tombstones.add(3, &n.to_le_bytes(), version);
        }
        assert_eq!(tombstones.written.get(&3).map(BTreeMap::len), Some(TOMBSTONES_MAX));
        assert_eq!(tombstones.to_search, [3], "a search finds the others");
        tombstones.on_lost(&SlotSet::of(8, [3]));
        assert!(tombstones.is_empty() && !tombstones.has_work());
    }
}
