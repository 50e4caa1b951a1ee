//! The owner of each slot. Each change of the owner raises the slot's epoch, so of two claims the one with the higher
//! epoch is the later one (S2).

use super::slots::{SlotSet, Slots};
use crate::{
    probe::{Mutant, planted},
    record::fields::{Body, Fields},
    slot::SLOTS_MAX,
};
use std::fmt;

/// The highest epoch that is decoded. It leaves room to increment any epoch without overflow.
const EPOCH_MAX: u32 = u32::MAX / 2;

/// The id of a shard. Ids are never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u16);

impl ShardId {
    /// The original cluster, to which the other shards were added. Its log holds the target assignment (S3).
    pub const FIRST: Self = Self(0);
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Owner {
    pub shard: ShardId,
    pub epoch: u32,
}

/// The owners of all slots, as runs of consecutive slots. Each run is its exclusive end and its owner. There is at
/// least one run, and adjacent runs have different owners.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Owners(Vec<(u32, Owner)>);

impl Owners {
    /// Returns the initial state, in which the first shard owns all `slots` slots.
    #[must_use]
    pub fn first(slots: u32) -> Self {
        Self(vec![(slots, Owner::default())])
    }

    /// How many slots there are.
    #[must_use]
    pub fn slots(&self) -> u32 {
        self.0.last().map_or(0, |(end, _)| *end)
    }

    #[inline]
    #[must_use]
    pub fn of(&self, slot: u32) -> Owner {
        let at = self.0.partition_point(|(end, _)| *end <= slot);
        self.0[at.min(self.0.len() - 1)].1
    }

    pub fn runs(&self) -> impl Iterator<Item = (Slots, Owner)> {
        let mut start = 0;
        self.0.iter().map(move |(end, owner)| (std::mem::replace(&mut start, *end)..*end, *owner))
    }

    /// Returns the parts of the runs that are within these slots.
    pub fn within(&self, slots: &Slots) -> impl Iterator<Item = (Slots, Owner)> {
        let cut = |run: Slots| run.start.max(slots.start)..run.end.min(slots.end);
        self.runs().map(move |(run, owner)| (cut(run), owner)).filter(|(run, _)| !run.is_empty())
    }

    #[must_use]
    pub fn slots_of(&self, shard: ShardId) -> SlotSet {
        self.runs().filter(|(_, owner)| owner.shard == shard).map(|(run, _)| run).collect()
    }

    pub fn set(&mut self, slots: &Slots, owner: Owner) {
        *self = self.combined([slots.start, slots.end], |slot| {
            if slots.contains(&slot) { owner } else { self.of(slot) }
        });
    }

    /// Adopts the owners for which `other` has a later epoch. Returns whether anything changed.
    pub fn merge(&mut self, other: &Self) -> bool {
        let merged = self.combined(other.0.iter().map(|(end, _)| *end), |slot| {
            let (own, others) = (self.of(slot), other.of(slot));
            if others.epoch > own.epoch || planted(Mutant::BelievesLastHint) { others } else { own }
        });
        std::mem::replace(self, merged) != *self
    }

    /// Builds new runs from `owner_of`, whose result may change only at the end of a current run, or at one of `ends`.
    fn combined(
        &self,
        ends: impl IntoIterator<Item = u32>,
        owner_of: impl Fn(u32) -> Owner,
    ) -> Self {
        let ends = ends.into_iter().filter(|end| (1..self.slots()).contains(end));
        let mut ends = Vec::from_iter(ends.chain(self.0.iter().map(|(end, _)| *end)));
        ends.sort_unstable();
        let mut runs: Vec<(u32, Owner)> = Vec::new();
        for end in ends {
            let owner = owner_of(end - 1);
            runs.pop_if(|(_, last)| *last == owner);
            runs.push((end, owner));
        }
        Self(runs)
    }

    pub fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        let add = |out: Body<'o>, (end, owner): &(u32, Owner)| {
            out.u32(*end).u16(owner.shard.0).u32(owner.epoch)
        };
        self.0.iter().fold(out.u32(self.0.len() as u32), add)
    }

    pub fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let mut runs: Vec<(u32, Owner)> = Vec::new();
        for _ in 0..fields.u32().filter(|count| *count > 0)? {
            let (end, shard, epoch) = (fields.u32()?, ShardId(fields.u16()?), fields.u32()?);
            let start = runs.last().map_or(0, |(end, _)| *end);
            (start < end && end <= SLOTS_MAX && epoch <= EPOCH_MAX).then_some(())?;
            runs.push((end, Owner { shard, epoch }));
        }
        Some(Self(runs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn owner(shard: u16, epoch: u32) -> Owner {
        Owner { shard: ShardId(shard), epoch }
    }

    #[test]
    fn neighbours_with_one_owner_become_one_run() {
        let mut owners = Owners::first(16);
        owners.set(&(4..8), owner(1, 1));
        owners.set(&(8..16), owner(1, 1));
        assert_eq!(Vec::from_iter(owners.runs()), [(0..4, owner(0, 0)), (4..16, owner(1, 1))]);
        assert_eq!(
            Vec::from_iter(owners.within(&(3..5))),
            [(3..4, owner(0, 0)), (4..5, owner(1, 1))]
        );
    }

    #[test]
    fn the_higher_epoch_wins_in_either_order() {
        let (mut first, mut second) = (Owners::first(16), Owners::first(16));
        first.set(&(0..8), owner(1, 1));
        second.set(&(6..10), owner(2, 2));
        let before = first.clone();
        assert!(first.merge(&second) && second.merge(&before));
        assert_eq!(first, second);
        assert_eq!([5, 6, 10].map(|slot| first.of(slot)), [owner(1, 1), owner(2, 2), owner(0, 0)]);
        assert!(!first.merge(&before));
    }
}
