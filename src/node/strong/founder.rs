//! How a leader appends the [first entries](super::founding) of a log, which import the keys of a release before Raft
//! (the founding).

use super::{
    engine::Engine,
    founding::{BASES, Founding, Place},
    notes::Note,
};
use base::{members::Votes, record::Version, rng::Rng};
use data::store::Store;

impl Engine {
    /// Returns the committed progress of the import.
    pub(crate) const fn founding(&self) -> Founding {
        self.applied.founding
    }

    /// Whether this node is the leader and still has import entries to append.
    pub(crate) fn founds(&self) -> bool {
        let is_left = self.work.founding.is_none_or(|place| place.slot < u32::MAX);
        !self.applied.founding.is_done()
            && self.raft.leads().is_some()
            && self.raft.is_serving()
            && self.is_whole()
            && is_left
    }

    /// Returns the followers that have acknowledged entries to this leader. They can't be downgraded to a release
    /// before Raft.
    pub(crate) fn followers_heard(&self) -> Votes {
        self.raft
            .followers()
            .filter(|(_, matched, _)| matched.0 > 0)
            .map(|(member, ..)| member)
            .collect()
    }

    /// Appends the next import entry, unless too much of the log is uncommitted or not durable. `highest` is a version
    /// above all that this node has promised.
    pub(crate) fn found(&mut self, store: &Store, highest: Version, rng: &mut Rng) {
        if self.raft.size_after(self.raft.commit().min(self.raft.durable()))
            > self.limits.entries_window
        {
            return;
        }
        let (next_slot, highest) =
            (self.applied.founding.next_slot, highest.max(store.strong.version()));
        let (place, mut changes) =
            (self.work.founding.get_or_insert_with(|| Place::new(next_slot, highest)), Vec::new());
        place.take(store, &mut changes);
        let mut founding = Founding { next_slot: place.slot, version_base: 0 };
        if place.slot >= store.slots() {
            (founding.version_base, place.slot) =
                (place.version_base(self.raft.term().0, rng.below(BASES)), u32::MAX);
        }
        Note::Founding(founding).encode(&mut changes);
        self.raft.propose(changes, usize::MAX);
    }
}
