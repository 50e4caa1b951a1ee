//! The keys that have changed, and that some index has yet to see.
//!
//! All indexes share this list, and each has a position in it. So a write costs the same however many indexes cover its
//! key. A key is listed once, at the position of its last change.

use std::{collections::BTreeMap, sync::Arc};

/// The bytes of a listed key besides its name: its allocation, and its entries in both maps.
const ENTRY_SIZE: usize = 112;

#[derive(Clone, Debug, Default)]
pub struct ChangedKeys {
    by_position: BTreeMap<u64, Arc<[u8]>>,
    positions: BTreeMap<Arc<[u8]>, u64>,
    /// The position of the next change.
    end: u64,
    memory: usize,
}

impl ChangedKeys {
    pub fn add(&mut self, key: &[u8]) {
        let key = Arc::from(key);
        match self.positions.insert(Arc::clone(&key), self.end) {
            Some(earlier) => {
                let first_copy = self.by_position.remove(&earlier).unwrap_or(key);
                self.by_position.insert(self.end, first_copy);
            }
            None => {
                self.memory += ENTRY_SIZE + key.len();
                self.by_position.insert(self.end, key);
            }
        }
        self.end += 1;
    }

    #[must_use]
    pub const fn end(&self) -> u64 {
        self.end
    }

    /// Iterates over the keys from a position on, each with its position.
    pub fn since(&self, position: u64) -> impl Iterator<Item = (u64, &Arc<[u8]>)> {
        self.by_position.range(position..).map(|(position, key)| (*position, key))
    }

    /// Whether a key has changed at this position or later.
    #[must_use]
    pub fn has_since(&self, position: u64, key: &[u8]) -> bool {
        self.positions.get(key).is_some_and(|last| *last >= position)
    }

    pub(super) fn count(&self) -> usize {
        self.positions.len()
    }

    pub(super) const fn memory(&self) -> u64 {
        self.memory as u64
    }

    /// Drops the keys before a position.
    pub(super) fn drop_before(&mut self, position: u64) {
        if position == self.end {
            *self = Self { end: self.end, ..Self::default() };
        }
        while let Some(first) = self.by_position.first_entry().filter(|it| *it.key() < position) {
            let key = first.remove();
            self.positions.remove(&key);
            self.memory -= ENTRY_SIZE + key.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_listed_at_its_last_change() {
        let mut changed = ChangedKeys::default();
        [b"a", b"b", b"a", b"c"].into_iter().for_each(|key| changed.add(key));
        let listed = Vec::from_iter(changed.since(0).map(|(position, key)| (position, key[0])));
        assert_eq!(listed, [(1, b'b'), (2, b'a'), (3, b'c')]);
        assert!(changed.has_since(2, b"a") && !changed.has_since(2, b"b"));
        changed.drop_before(3);
        assert_eq!((changed.count(), changed.memory()), (1, ENTRY_SIZE as u64 + 1));
        changed.drop_before(changed.end());
        assert_eq!((changed.count(), changed.memory(), changed.end()), (0, 0, 4));
    }
}
