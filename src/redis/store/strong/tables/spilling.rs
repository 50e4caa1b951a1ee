//! Spilling as the owners of the tables see it: turning it on, balancing, and loading a record before its change.

use std::{collections::BTreeMap, sync::Arc};

use super::Tables;
use crate::{
    key::Key,
    spill::SpillFile,
    strong::{
        change::StrongDb,
        cold::{Balancer, Round, Stub, is_stub},
        database::Found,
        keys::EditTarget,
    },
};
use base::record::Record;

impl Tables {
    /// Lets the tables spill to `file`, once [`Tables::set_hot_max`] has set a limit. Has no effect if they already
    /// have a file.
    pub fn spill_to(&mut self, file: Arc<SpillFile>) {
        self.balancer.get_or_insert_with(|| Box::new(Balancer::new(file, &self.keys)));
    }

    #[inline(always)]
    #[must_use]
    pub fn spill_file(&self) -> Option<&Arc<SpillFile>> {
        self.balancer.as_ref().map(|balancer| &balancer.file)
    }

    /// Sets the limit for [`Tables::hot_memory`]. After the file has refused a write, the next is tried only after this
    /// call.
    pub fn set_hot_max(&mut self, hot_max: u64) {
        let hot = self.hot_memory();
        self.balancer.iter_mut().for_each(|balancer| balancer.set_hot_max(hot_max, hot));
    }

    /// Returns the part of [`Tables::memory`] that is in the scratch file instead.
    #[inline]
    #[must_use]
    pub const fn cold_memory(&self) -> u64 {
        self.keys.cold_bytes()
    }

    /// Returns the rest, and what it takes to choose among it.
    #[inline]
    #[must_use]
    pub fn hot_memory(&self) -> u64 {
        self.memory() - self.cold_memory() + self.balancer.as_ref().map_or(0, |it| it.memory())
    }

    /// Frees the pages that lookups have borrowed, and spills what has become hot and a batch more, while the hot bytes
    /// exceed their limit. Returns whether another call would spill more.
    #[inline(always)]
    pub fn balance(&mut self) -> bool {
        self.balancer.is_some() && self.run_balancer()
    }

    #[inline(never)]
    fn run_balancer(&mut self) -> bool {
        self.keys.release_pages();
        if let Some((db, key)) = self.keys.take_wanted() {
            self.find_hot(db, self.keys.key(&key));
        }
        let others = self.memory() - self.keys.totals().resident_bytes;
        let round = Round { others, has_snapshot: !self.old_values.snapshots.is_empty() };
        self.balancer.as_mut().is_some_and(|balancer| balancer.run(&mut self.keys, round))
    }

    /// Like [`Keys::find`](crate::strong::Keys::find), but loads a cold record, which any change other than its
    /// replacement needs (D4).
    #[inline]
    pub fn find_hot(&mut self, db: StrongDb, key: Key<'_>) -> Option<Found> {
        let (found, current) = self.keys.database(db).find_encoded(key)?;
        match &mut self.balancer {
            Some(balancer) if is_stub(&current.record()) => {
                let slab_key = self.keys.slab_key(db);
                Some(balancer.load(&mut self.keys, (slab_key, key), found))
            }
            _ => Some(found),
        }
    }

    /// Looks up a collection for an edit, and loads it if its record is cold. Returns `None` if the key is absent or
    /// holds a string.
    #[inline(always)]
    pub fn edited(&mut self, db: StrongDb, key: Key<'_>) -> Option<EditTarget> {
        match self.keys.edited(db, key) {
            None if self.balancer.is_some() => self.load_collection(db, key),
            target => target,
        }
    }

    #[cold]
    fn load_collection(&mut self, db: StrongDb, key: Key<'_>) -> Option<EditTarget> {
        Stub::of(&self.keys.database(db).find_encoded(key)?.1.record())?.kind()?;
        self.find_hot(db, key);
        self.keys.edited(db, key)
    }

    /// Tells the balancer of a record that is being stored. If it refers to a tree, that must be in its database.
    #[inline(always)]
    pub(super) fn on_stored(&mut self, db: StrongDb, key: Key<'_>, record: &Record<'_>) {
        if let Some(balancer) = &mut self.balancer {
            balancer.on_stored((self.keys.slab_key(db), key), self.keys.database(db), record);
        }
    }

    /// Returns the bytes of the blocks that the keys refer to. Any other block in use has leaked, unless undo, a
    /// snapshot, a reply or the garbage holds it.
    #[must_use]
    pub fn referenced_page_bytes(&self) -> u64 {
        let Some(file) = self.spill_file() else { return 0 };
        let pages = StrongDb::all_stored().map(|db| self.keys.database(db)).flat_map(|database| {
            database.pages.iter().chain(database.trees.iter().flat_map(|(_, tree)| tree.pages()))
        });
        let sizes: BTreeMap<_, _> = pages.map(|page| (page.number(), page.size())).collect();
        sizes.values().map(|size| size.next_multiple_of(file.sizes.block_size) as u64).sum()
    }
}
