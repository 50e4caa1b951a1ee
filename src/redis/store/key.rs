//! A key with its slot and its hash, which are computed once per request.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{arena::Handle, table::Table};
use base::slot::Slot;

/// Maximum number of keys that are prefetched together: about as many memory loads as a core can have in flight.
pub const PREFETCH_MAX: usize = 32;

/// A key, with what a store needs to find it.
#[derive(Clone, Copy, Debug)]
pub struct Key<'a> {
    pub bytes: &'a [u8],
    pub slot: Slot,
    pub(super) hash: u64,
}

impl<'a> Key<'a> {
    #[inline]
    pub(super) fn new(bytes: &'a [u8], slots: u32, seed: u64) -> Self {
        Self { bytes, slot: Slot::of(bytes, slots), hash: xxh3_64_with_seed(bytes, seed) }
    }

    /// Returns a key that is good only for its bytes, and for a lookup in an empty store.
    pub const fn unhashed(bytes: &'a [u8]) -> Self {
        Self { bytes, slot: Slot(0), hash: 0 }
    }

    /// Returns the key's hash, computed with the seed of its store.
    #[inline]
    #[must_use]
    pub const fn hash(self) -> u64 {
        self.hash
    }

    /// Returns this key with the lifetime of `bytes`, if `bytes` is the same slice in memory that was hashed.
    #[inline]
    #[must_use]
    pub fn of<'k>(self, bytes: &'k [u8]) -> Option<Key<'k>> {
        std::ptr::eq(self.bytes, bytes).then_some(Key { bytes, slot: self.slot, hash: self.hash })
    }

    /// Updates the key's table entry after its record has moved within the arena.
    pub(super) fn relocate<S>(
        self,
        slots: &mut [S],
        table: fn(&mut S) -> &mut Table,
        from: Handle,
        to: Handle,
    ) {
        let table = table(&mut slots[self.slot.index()]);
        let found = table.candidates(self.hash).find(|(_, handle)| *handle == from);
        table.set(found.expect("each record is in its table").0, to);
    }
}
