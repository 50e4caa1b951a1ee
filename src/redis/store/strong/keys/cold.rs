//! The cold values of all databases: their sum, and the pages that lookups have borrowed.

use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

use super::Keys;
use crate::{
    key::Key,
    sequence::Spilling,
    spill::{Allowance, Page, Reader},
    strong::{
        change::StrongDb,
        cold::Stub,
        database::{Database, Found},
    },
};
use base::record::{Encoded, Record};

/// The record of one in this many cold reads by commands becomes hot. So a key that is read often soon is, and a pass
/// through all keys rewrites few of them.
const LOADED_ONE_IN: u32 = 8;

/// What the lookups of cold values have left behind.
#[derive(Clone, Debug, Default)]
pub(super) struct ColdReads {
    pub(super) reader: Reader,
    /// The most that the reader has held for a command.
    peak: usize,
    count: Cell<u32>,
    /// The key that is to become hot.
    wanted: RefCell<Option<(StrongDb, Vec<u8>)>>,
}

/// Reading.
impl Keys {
    /// Returns the reader of the lookups that take none. It keeps its pages until [`Keys::release_pages`].
    #[inline(always)]
    #[must_use]
    pub const fn reader(&self) -> &Reader {
        &self.reads.reader
    }

    #[inline(always)]
    pub fn release_pages(&mut self) {
        if self.reads.reader.size() > 0 {
            self.reads.release();
        }
    }

    /// Sets what those lookups may read before they unwind, and releases their pages.
    pub fn set_allowance(&mut self, allowance: Option<Allowance>) {
        self.release_pages();
        self.reads.reader.set_allowance(allowance);
    }

    #[must_use]
    pub const fn reader_peak(&self) -> usize {
        self.reads.peak
    }

    /// Starts to read the cold records of some keys, without waiting.
    pub fn hint<'k>(&self, keys: impl Iterator<Item = (StrongDb, Key<'k>)>) {
        let pages = keys.filter_map(|(db, key)| {
            let database = self.database(db);
            let page = database.pages.page(Stub::of(&database.find_encoded(key)?.1.record())?);
            (!page.was_read(page.number())).then_some(&**page)
        });
        let mut pages = Vec::from_iter(pages);
        pages.dedup_by_key(|page| page.number());
        // A single read would wait just as long.
        if pages.len() > 1 {
            Page::hint(pages.into_iter());
        }
    }

    /// Returns the record that `stored` stands for, as [`Database::with_value`] does.
    #[inline(always)]
    pub(super) fn with_value<'a>(&'a self, db: StrongDb, stored: Encoded<'a>) -> Record<'a> {
        let record = stored.record();
        match Stub::of(&record) {
            Some(stub) => self.borrow(db, stub),
            None => record,
        }
    }

    #[cold]
    fn borrow(&self, db: StrongDb, stub: Stub) -> Record<'_> {
        let ColdReads { reader, count, wanted, .. } = &self.reads;
        let record = self.database(db).borrow(stub, reader).record();
        if reader.has_allowance() {
            count.set((count.get() + 1) % LOADED_ONE_IN);
            if count.get() == 0 {
                wanted.replace(Some((db, record.key.to_vec())));
            }
        }
        record
    }

    pub(in crate::strong) fn take_wanted(&mut self) -> Option<(StrongDb, Vec<u8>)> {
        self.reads.wanted.get_mut().take()
    }
}

impl ColdReads {
    #[cold]
    fn release(&mut self) {
        if self.reader.has_allowance() {
            self.peak = self.peak.max(self.reader.size());
        }
        self.reader.release();
    }
}

/// Moving values. The databases are addressed by their slab keys, because a flushed one may come back by an undo.
impl Keys {
    #[inline]
    pub(in crate::strong) const fn cold_bytes(&self) -> u64 {
        self.cold.bytes
    }

    pub(in crate::strong) const fn hot_bytes(&self) -> u64 {
        self.totals.resident_bytes - self.cold.bytes
    }

    pub(in crate::strong) const fn hot_keys(&self) -> u64 {
        self.totals.keys - self.cold.stubs
    }

    pub(in crate::strong) fn all_held(&self) -> impl Iterator<Item = (usize, &Database)> {
        self.databases.iter()
    }

    pub(in crate::strong) fn try_held(&self, slab_key: usize) -> Option<&Database> {
        self.databases.get(slab_key)
    }

    /// Lets `change` alter the cold counts of a database, and keeps their sum.
    pub(in crate::strong) fn change_cold<T>(
        &mut self,
        slab_key: usize,
        change: impl FnOnce(&mut Database) -> T,
    ) -> T {
        let database = &mut self.databases[slab_key];
        let (old, outcome) = (database.cold, change(database));
        if self.bindings.iter().any(|binding| binding.slab_key == slab_key) {
            self.cold.follow(old, database.cold);
        }
        outcome
    }

    /// Accounts for a tree whose [spared size](crate::sequence::Tree::spared_size) has changed from `old` to `new`.
    #[inline(always)]
    pub(in crate::strong) fn on_tree_changed(&mut self, slab_key: usize, old: usize, new: usize) {
        if old != new {
            self.change_cold(slab_key, |database| {
                database.cold.bytes = database.cold.bytes + new as u64 - old as u64;
            });
        }
    }

    /// See [`Tree::spill`](crate::sequence::Tree::spill).
    pub(in crate::strong) fn spill_tree(
        &mut self,
        slab_key: usize,
        number: usize,
        how: Spilling<'_>,
    ) -> Option<usize> {
        let tree = &mut self.databases[slab_key].trees[number];
        let (old, spilled, new) = (tree.spared_size(), tree.spill(how), tree.spared_size());
        self.on_tree_changed(slab_key, old, new);
        spilled
    }

    /// See [`Database::make_cold`].
    pub(in crate::strong) fn make_cold(
        &mut self,
        slab_key: usize,
        written: &Record<'_>,
        place: (&Arc<Page>, u8),
    ) {
        let (key, hashing) = (self.key(written.key), (self.slots, self.seed));
        self.change_cold(slab_key, |database| database.make_cold((key, written), place, hashing));
    }

    /// See [`Database::make_hot`].
    pub(in crate::strong) fn make_hot(
        &mut self,
        (slab_key, key): (usize, Key<'_>),
        found: Found,
    ) -> Found {
        let hashing = (self.slots, self.seed);
        self.change_cold(slab_key, |database| database.make_hot(key, found, hashing))
    }
}
