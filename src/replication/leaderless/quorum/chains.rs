//! Tracks the latest operation in progress on each key, so that the next operation can wait for it.
//!
//! Clients pipeline: a GET that follows a SET on the same connection must see it, even though the SET has no reply yet.
//! In the quorum database an operation therefore reads the local replica, or is assigned its version, only after the
//! earlier operations on its key. Keys with the same hash also wait for each other.

use std::hash::{Hash, Hasher};

use hashbrown::{HashTable, hash_table::Entry};

use super::inflight::Number;

#[derive(Clone, Debug, Default)]
pub(crate) struct Chains {
    last: HashTable<(u64, Number)>,
}

impl Chains {
    /// Registers an operation. Returns the previous operation on its key, if that is still in progress.
    pub(crate) fn begin(&mut self, key_hash: u64, task: Number) -> Option<Number> {
        let hash = |(hash, _): &(u64, Number)| *hash;
        match self.last.entry(key_hash, |(hash, _)| *hash == key_hash, hash) {
            Entry::Occupied(mut last) => Some(std::mem::replace(&mut last.get_mut().1, task)),
            Entry::Vacant(free) => {
                free.insert((key_hash, task));
                None
            }
        }
    }

    pub(crate) fn end(&mut self, key_hash: u64, task: Number) {
        if let Ok(last) = self.last.find_entry(key_hash, |last| *last == (key_hash, task)) {
            last.remove();
        }
    }
}

/// Hashes a sum of the entries, because their order in the table is arbitrary.
impl Hash for Chains {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let sum = |sum: u64, (hash, number): &(u64, Number)| {
            sum.wrapping_add(hash.wrapping_mul(2 * number + 1))
        };
        self.last.iter().fold(0, sum).hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_waits_for_the_one_before_it() {
        let mut chains = Chains::default();
        assert_eq!(chains.begin(5, 1), None);
        assert_eq!(chains.begin(5, 2), Some(1));
        assert_eq!(chains.begin(6, 3), None);
        chains.end(5, 1);
        assert_eq!(chains.begin(5, 4), Some(2));
        chains.end(5, 2);
        chains.end(5, 4);
        assert_eq!(chains.begin(5, 5), None);
    }
}
