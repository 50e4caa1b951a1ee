//! Where each term of a log begins, and which leader has begun it (L20).
//!
//! Raft's Log Matching property assumes that members don't forget. If one votes with an old copy of its disk, a leader
//! can lack committed entries, and two leaders can use one term. Index and term don't show that, nor does a snapshot.
//! So a leader sends this list before anything else, and the follower compares it with its own.

use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
};

use crate::entry::{Index, Position, Term, TermId};
use base::probe::{Mutant, planted};

/// The number of terms that are remembered. Logs that parted more terms ago are compared only by their entries.
const TERMS_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TermStart {
    pub(crate) first: Position,
    pub(crate) id: TermId,
}

/// The first entries of the latest terms of a log, the oldest first. It outlasts those entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TermStarts(VecDeque<TermStart>);

/// The result of comparing a member's log with a leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// The leader has the member's committed entries.
    Consistent,
    Diverged,
    /// The leader's list does not reach back to the member's commit index.
    Unknown,
}

impl TermStarts {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &TermStart> {
        self.0.iter()
    }

    #[cold]
    pub(crate) fn push(&mut self, start: TermStart) {
        if self.0.len() == TERMS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(start);
    }

    /// Removes the terms that begin after `kept`.
    pub(crate) fn truncate(&mut self, kept: Index) {
        while self.0.pop_back_if(|start| start.first.index > kept).is_some() {}
    }

    /// Compares this log, which is committed up to `committed`, with that of a leader whose term is not outdated.
    pub(crate) fn compare(&self, committed: Position, leader: &Self) -> Comparison {
        let has_other_leader = |own: &TermStart| {
            leader.id_of(own.first.term).is_some_and(|id| id.differs_from(own.id))
        };
        if self.iter().any(has_other_leader) && !planted(Mutant::IgnoresTermIds) {
            return Comparison::Diverged;
        }
        // In the leader's log, the committed index lies in the term that begins before `later`.
        let later = leader.0.partition_point(|start| start.first.index <= committed.index);
        let term_of = |at: usize| leader.0.get(at).map(|start| start.first.term);
        match later.checked_sub(1).and_then(term_of) {
            Some(term) if term == committed.term => Comparison::Consistent,
            None if term_of(later).is_none_or(|term| term > committed.term) => Comparison::Unknown,
            Some(_) | None => Comparison::Diverged,
        }
    }

    fn id_of(&self, term: Term) -> Option<TermId> {
        let at = self.0.binary_search_by_key(&term, |start| start.first.term).ok()?;
        self.0.get(at).map(|start| start.id)
    }
}

/// Hashes nothing, like [`TermId`].
impl Hash for TermStarts {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[cfg(test)]
mod tests {
    use super::{Comparison::*, *};

    const fn at(term: u64, index: u64) -> Position {
        Position { term: Term(term), index: Index(index) }
    }

    /// Each start is a term, its first index and its id.
    fn starts(all: &[(u64, u64, u64)]) -> TermStarts {
        let start = |&(term, index, id)| TermStart { first: at(term, index), id: TermId(id) };
        TermStarts(all.iter().map(start).collect())
    }

    #[test]
    fn a_leader_must_have_the_committed_entry_from_the_same_leader() {
        let own = starts(&[(1, 1, 7), (3, 10, 8)]);
        for (leader, committed, expected) in [
            (&[(1, 1, 7), (3, 10, 8)][..], at(3, 20), Consistent),
            (&[(1, 1, 7), (3, 10, 0), (4, 21, 9)], at(3, 20), Consistent),
            (&[(1, 1, 7), (4, 10, 9)], at(1, 9), Consistent),
            (&[(4, 21, 9)], at(3, 20), Unknown),
            (&[], at(3, 20), Unknown),
            (&[(1, 1, 7), (3, 10, 9)], at(3, 20), Diverged),
            (&[(1, 1, 7), (3, 10, 9)], at(1, 9), Diverged),
            (&[(1, 1, 7), (3, 10, 8), (4, 20, 9)], at(3, 20), Diverged),
            (&[(1, 1, 7), (4, 30, 9)], at(3, 20), Diverged),
            (&[(2, 30, 9), (4, 40, 9)], at(3, 20), Diverged),
        ] {
            assert_eq!(own.compare(committed, &starts(leader)), expected, "{leader:?}");
        }
    }

    #[test]
    fn the_list_is_limited_and_follows_a_truncation() {
        let mut list = TermStarts::default();
        for term in 1..=2 * TERMS_MAX as u64 {
            list.push(TermStart { first: at(term, 10 * term), id: TermId(term) });
        }
        list.truncate(Index(10 * TERMS_MAX as u64 + 19));
        assert_eq!(Vec::from_iter(list.iter().map(|start| start.id.0)), [TERMS_MAX as u64 + 1]);
    }
}
