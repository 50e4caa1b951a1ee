//! The memory of flushed records, which is freed in parts.

use std::hash::{Hash, Hasher};

use super::{
    arena::Arena,
    sequence::{Pruned, Tree},
    table::Table,
};

/// Allocations freed at a time, at least: a fraction of a millisecond of work.
const FREED_MIN: usize = 32;
/// The same as a fraction of all that wait, so that a client that fills and flushes without end
/// can't be faster.
const FREED_PART: usize = 256;

/// The memory of dead records, to be freed.
#[derive(Clone, Debug, Default)]
pub(super) struct Garbage {
    tables: Vec<Table>,
    records: Vec<Vec<u8>>,
    pub(super) trees: Vec<Tree>,
    pub(super) pruned: Pruned,
}

/// It is no part of the state.
impl Hash for Garbage {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Garbage {
    pub(super) fn add(&mut self, tables: impl IntoIterator<Item = Table>, arena: Arena) {
        self.tables.extend(tables);
        self.records.extend(arena.into_allocations());
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.tables.is_empty()
            && self.records.is_empty()
            && self.trees.is_empty()
            && self.pruned.is_empty()
    }

    pub(super) fn free_some(&mut self) {
        free_some(&mut self.tables, drop);
        free_some(&mut self.records, drop);
        free_some(&mut self.trees, |tree| self.pruned.add(tree));
        self.pruned.free_some();
    }
}

fn free_some<T>(dead: &mut Vec<T>, free: impl FnMut(T)) {
    dead.drain(dead.len().saturating_sub(FREED_MIN.max(dead.len() / FREED_PART))..).for_each(free);
    if dead.is_empty() {
        *dead = Vec::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Store;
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
        store.free_garbage();
        assert_eq!(before - store.garbage.tables.len(), FREED_MIN);
        while store.has_garbage() {
            store.free_garbage();
        }
        assert_eq!((store.live(db), store.garbage.records.len()), (6, 0));
        store.check();
    }
}
