//! Flushes a database: its records disappear at once, and their memory is freed incrementally.
//!
//! The few records that are newer than the flush move to a new arena. The old arena, and tables in which every record
//! is dead, are only set aside, and are freed later.

use super::{Counts, Database, Occupancy, Store, digest_item};
use base::record::{Db, Version};

impl Store {
    /// Permanently removes all records of `db` up to `version`. Returns false if an earlier flush already covers that
    /// version.
    pub fn flush(&mut self, db: Db, version: Version) -> bool {
        if version <= self.flushed(db) {
            return false;
        }
        let Database { slots, occupancy, arena, counts, flushed, .. } =
            &mut self.databases[db.index()];
        (*flushed, *counts) = (version, Counts::default());
        let (mut old, mut dead) = (std::mem::take(arena), Vec::new());
        for slot in std::mem::replace(occupancy, Occupancy::new(self.slots)).slots() {
            let index = &mut slots[slot as usize];
            index.digest = 0;
            if index.newest <= version {
                dead.push(index.table.take());
            }
            for bucket in 0..index.table.buckets() {
                let Some(handle) = index.table.get(bucket) else { continue };
                let held = old.get(handle);
                if held.record().version <= version {
                    index.table.remove(bucket);
                    continue;
                }
                counts.add(&held.record());
                index.digest = index.digest.wrapping_add(digest_item(held, self.digest_seed));
                index.table.set(bucket, arena.adopt(&mut old, handle));
                occupancy.add(slot, 1);
            }
            index.table.shrink_if_sparse();
        }
        self.garbage.add(dead, old);
        true
    }

    /// Whether dead records are waiting to be freed.
    pub const fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// Returns the number of objects that are waiting to be freed. One object may hold many records.
    #[must_use]
    pub fn garbage_count(&self) -> usize {
        self.garbage.count()
    }

    /// Frees some dead records.
    pub fn free_garbage(&mut self) {
        self.garbage.free_some();
    }
}
