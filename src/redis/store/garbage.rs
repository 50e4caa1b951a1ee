//! The memory of flushed records, which is set aside in constant time and freed incrementally.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use slab::Slab;

use super::{
    arena::Arena,
    large::Large,
    sequence::{Pruned, Tree},
    spill::Page,
    table::Table,
};

/// Minimum number of allocations that are freed in one step: a fraction of a millisecond of work.
const FREED_MIN: usize = 32;
/// One step also frees at least one in this many of the waiting allocations, so that a client that keeps filling and
/// flushing can't outpace the freeing.
const FREED_PART: usize = 1024;

/// The memory of dead records, to be freed.
#[derive(Clone, Debug, Default)]
pub struct Garbage {
    tables: Vec<Table>,
    chunks: DeadSlabs<Vec<u8>>,
    large: DeadSlabs<Large>,
    trees: DeadSlabs<Tree>,
    pages: DeadSlabs<Arc<Page>>,
    pub(super) pruned: Pruned,
}

/// Whole slabs whose items are waiting to be freed. No slab in the list is empty.
#[derive(Debug)]
struct DeadSlabs<T>(Vec<slab::IntoIter<T>>);

/// Hashes nothing: garbage does not count as part of a store's state.
impl Hash for Garbage {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Garbage {
    pub(super) fn add(&mut self, tables: impl IntoIterator<Item = Table>, arena: Arena) {
        self.tables.extend(tables);
        let (chunks, large) = arena.into_allocations();
        self.chunks.add(chunks);
        self.large.add(large);
    }

    pub(super) fn add_trees(&mut self, trees: Slab<Tree>) {
        self.trees.add(trees);
    }

    pub(super) fn add_pages(&mut self, pages: Vec<Arc<Page>>) {
        self.pages.add(pages.into_iter().enumerate().collect());
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.tables.is_empty()
            && self.chunks.0.is_empty()
            && self.large.0.is_empty()
            && self.trees.0.is_empty()
            && self.pages.0.is_empty()
            && self.pruned.is_empty()
    }

    /// Returns the number of tables, allocations and trees that are waiting.
    #[must_use]
    pub fn count(&self) -> usize {
        let slabs = self.chunks.count() + self.large.count() + self.trees.count();
        self.tables.len() + slabs + self.pages.count() + self.pruned.count()
    }

    pub fn free_some(&mut self) {
        self.tables.truncate(self.tables.len().saturating_sub(part_of(self.tables.len())));
        if self.tables.is_empty() {
            self.tables = Vec::new();
        }
        self.chunks.free_some(drop);
        self.large.free_some(drop);
        self.pages.free_some(drop);
        self.trees.free_some(|tree| self.pruned.add(tree));
        self.pruned.free_some();
    }
}

/// Returns how many allocations to free in one step when `waiting` are left.
fn part_of(waiting: usize) -> usize {
    FREED_MIN.max(waiting / FREED_PART)
}

impl<T> DeadSlabs<T> {
    fn add(&mut self, slab: Slab<T>) {
        if !slab.is_empty() {
            self.0.push(slab.into_iter());
        }
    }

    fn count(&self) -> usize {
        self.0.iter().map(ExactSizeIterator::len).sum()
    }

    fn free_some(&mut self, free: impl FnMut(T)) {
        let count = part_of(self.count());
        self.0.iter_mut().flatten().take(count).map(|(_, item)| item).for_each(free);
        self.0.retain(|items| items.len() > 0);
    }
}

impl<T> Default for DeadSlabs<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

/// Returns an empty list: a clone of a store has no use for copies of dead records.
impl<T> Clone for DeadSlabs<T> {
    fn clone(&self) -> Self {
        Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Store;
    use base::record::{Db, NodeId, Record, Version};

    #[test]
    fn what_is_newer_than_a_flush_stays_and_the_rest_is_given_back_bit_by_bit() {
        let (db, mut store) = (Db::EVENTUAL, Store::new(64, 1, 2));
        let version = |hlc| Version::at(hlc, NodeId(0), 1);
        let put = |store: &mut Store, key: u64, hlc| {
            let key = format!("k{key}");
            let (version, value) = (version(hlc), Some(&b"v"[..]));
            store.merge(&Record {
                db,
                key: key.as_bytes(),
                version,
                expires_at_ms: None,
                value,
                is_collection: false,
            })
        };
        assert!((0..10_000).all(|key| put(&mut store, key, 10 + key)));
        assert!((0..5).all(|key| put(&mut store, key, 50_000)));
        assert!(store.flush(db, version(20_000)) && !store.flush(db, version(20_000)));
        assert_eq!((store.live(db), store.has_garbage()), (5, true));
        store.check();
        assert!(!put(&mut store, 7, 20_000) && put(&mut store, 7, 20_001));
        let before = store.garbage.tables.len();
        assert!(before >= 59, "five slots keep something: {before}");
        assert!(store.garbage_count() >= before);
        store.free_garbage();
        assert_eq!(before - store.garbage.tables.len(), FREED_MIN);
        while store.has_garbage() {
            store.free_garbage();
        }
        assert_eq!((store.live(db), store.garbage_count()), (6, 0));
        store.check();
    }

    #[test]
    fn each_step_frees_a_bounded_part_of_several_slabs() {
        let (mut dead, mut freed) = (DeadSlabs::default(), Vec::new());
        for count in [FREED_MIN + 1, 0, FREED_MIN + 2] {
            dead.add((0..count).enumerate().collect());
        }
        while !dead.0.is_empty() {
            let mut count = 0;
            dead.free_some(|_| count += 1);
            freed.push(count);
        }
        assert_eq!(freed, [FREED_MIN, FREED_MIN, 3]);
    }
}
