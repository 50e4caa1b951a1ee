//! Sets of members, and which of them are quorums.

use super::{address::MEMBERS_MAX, configuration::Configuration};
use crate::record::NodeId;

/// A set of members, such as those that have voted, with one bit per member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Votes(u64);

impl Votes {
    /// Adds a member. Returns whether it was not in the set before.
    pub const fn add(&mut self, node: NodeId) -> bool {
        let before = self.0;
        self.0 |= bit(node);
        self.0 != before
    }

    pub const fn retract(&mut self, node: NodeId) {
        self.0 &= !bit(node);
    }

    pub const fn contains(self, node: NodeId) -> bool {
        self.0 & bit(node) != 0
    }

    pub const fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    pub const fn of_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// Returns the set as a bit mask, with one bit per member.
    pub const fn bits(self) -> u64 {
        self.0
    }

    pub const fn with(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    pub const fn among(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    pub const fn includes(self, others: Self) -> bool {
        others.0 & !self.0 == 0
    }

    pub fn iter(mut self, ids: Ids) -> impl Iterator<Item = NodeId> {
        std::iter::from_fn(move || {
            let id = *ids.0.get(self.0.trailing_zeros() as usize)?;
            self.retract(id);
            Some(id)
        })
    }

    pub const fn count(self) -> usize {
        self.0.count_ones() as usize
    }
}

impl FromIterator<NodeId> for Votes {
    fn from_iter<T: IntoIterator<Item = NodeId>>(nodes: T) -> Self {
        nodes.into_iter().fold(Self::default(), |mut votes, node| {
            votes.add(node);
            votes
        })
    }
}

/// Maps each bit of a `Votes` back to the id of its member.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Ids([NodeId; MEMBERS_MAX]);

impl Ids {
    pub fn of(members: impl Iterator<Item = NodeId>) -> Self {
        let mut ids = std::array::from_fn(|bit| NodeId(bit as u16));
        members.for_each(|id| ids[id.bit()] = id);
        Self(ids)
    }
}

/// Two sets of voters, each with the number of votes that it needs. A quorum is a majority of both. The sets differ
/// only in a joint configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Quorums([(Votes, usize); 2]);

impl Quorums {
    pub fn of(configuration: &Configuration) -> Self {
        let sets: [Votes; 2] =
            [configuration.voters().collect(), configuration.candidates().collect()];
        Self(sets.map(|set| (set, set.count() / 2 + 1)))
    }

    /// For tests: a quorum is any `needed` of the first `of` members.
    pub const fn any(needed: usize, of: u16) -> Self {
        Self([(Votes((1 << of) - 1), needed); 2])
    }

    #[inline]
    pub fn is_met(&self, votes: Votes) -> bool {
        let [old, new] = self.0;
        let has = |(set, needed): (Votes, usize)| votes.among(set).count() >= needed;
        has(old) && (new.0 == old.0 || has(new))
    }

    /// Whether every majority of either set contains one of these members.
    pub fn is_covered(&self, by: Votes) -> bool {
        self.0.iter().all(|(set, needed)| set.without(by).count() < *needed)
    }

    /// The members whose votes count.
    pub const fn voters(&self) -> Votes {
        self.0[0].0.with(self.0[1].0)
    }

    /// Returns how many of these members are voters, how many voters there are, and how many are needed. The numbers
    /// are for the new set if that lacks a majority, otherwise for the old set.
    pub fn tally(&self, votes: Votes) -> (usize, usize, usize) {
        let [old, new] =
            self.0.map(|(set, needed)| (votes.among(set).count(), set.count(), needed));
        if new.0 < new.2 { new } else { old }
    }

    /// For planted bugs: if `is_planted`, changes the number of needed votes by `votes`.
    pub fn off_by(self, votes: isize, is_planted: bool) -> Self {
        if is_planted {
            Self(self.0.map(|(set, needed)| (set, needed.saturating_add_signed(votes))))
        } else {
            self
        }
    }
}

const fn bit(node: NodeId) -> u64 {
    1 << node.bit()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_counts_once() {
        let mut votes = Votes::default();
        assert!(votes.add(NodeId(0)) && votes.add(NodeId(63)));
        assert!(!votes.add(NodeId(0)));
        assert_eq!(votes.count(), 2);
        assert_eq!(
            votes.iter(Ids::of(std::iter::empty())).collect::<Vec<_>>(),
            [NodeId(0), NodeId(63)]
        );
        votes.retract(NodeId(0));
        assert!(votes.contains(NodeId(63)) && !votes.contains(NodeId(0)));
        assert_eq!(votes.count(), 1);
    }
}
