//! The terms of entries that were dropped from memory. With them a leader can find where the log of a follower that is
//! far behind ends, and can tell its own entries on the disk from those that were replaced later.

use std::{
    collections::VecDeque,
    hash::{Hash, Hasher},
};

use crate::entry::{Index, Position};

/// The oldest known position, followed by the first position of each later term.
#[derive(Clone, Debug)]
pub(crate) struct Terms(VecDeque<Position>);

/// Hashes nothing, because the exhaustive searches keep no terms.
impl Hash for Terms {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Terms {
    pub(crate) fn new(oldest: Position) -> Self {
        Self(VecDeque::from([oldest]))
    }

    /// Records the position of the next entry that is dropped. At most `most` terms are kept; with 0 only this position
    /// is kept.
    #[inline]
    pub(crate) fn push(&mut self, position: Position, most: usize) {
        if most == 0 || self.0.back().is_none_or(|last| last.term != position.term) {
            self.0.push_back(position);
            self.0.drain(..self.0.len().saturating_sub(most.max(1)));
        }
    }

    pub(crate) fn oldest(&self) -> Index {
        self.0.front().map_or(Index(0), |oldest| oldest.index)
    }

    /// Returns the position of a dropped entry, or `None` if it is too old.
    pub(crate) fn position(&self, index: Index) -> Option<Position> {
        let first = self.0.iter().rev().find(|first| first.index <= index)?;
        Some(Position { term: first.term, index })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Term;

    #[test]
    fn the_newest_terms_are_kept() {
        let at = |term, index| Position { term: Term(term), index: Index(index) };
        for (most, known) in [(9, [1, 1, 3, 3, 4]), (2, [0, 0, 3, 3, 4]), (0, [0, 0, 0, 0, 4])] {
            let mut terms = Terms::new(at(1, 10));
            for dropped in [at(1, 11), at(3, 12), at(3, 13), at(4, 14)] {
                terms.push(dropped, most);
            }
            let term = |index| terms.position(Index(index)).map_or(0, |found| found.term.0);
            assert_eq!([10, 11, 12, 13, 14].map(term), known);
        }
    }
}
