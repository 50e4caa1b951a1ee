//! Counts the histories that the oracles search for a valid order. A search that takes too long gives up, and its
//! history then passes unchecked.

use std::ops::{Add, AddAssign};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Histories {
    pub searched: u64,
    /// Number of the `searched` histories that were too long to check.
    pub undecided: u64,
}

impl Histories {
    /// One history for which the search has found an order.
    pub const DECIDED: Self = Self { searched: 1, undecided: 0 };
    /// One history for which the search has given up.
    pub const UNDECIDED: Self = Self { searched: 1, undecided: 1 };

    /// Whether over 1 % of the histories were too long to check.
    pub const fn has_too_many_undecided(self) -> bool {
        100 * self.undecided > self.searched
    }
}

impl Add for Histories {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            searched: self.searched + other.searched,
            undecided: self.undecided + other.undecided,
        }
    }
}

impl AddAssign for Histories {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}
