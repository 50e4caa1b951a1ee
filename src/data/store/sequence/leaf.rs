//! A leaf of a tree: a pack of elements with spare capacity. Clones share its memory until one of them changes.

use std::{iter::repeat_n, ops::Range, sync::Arc};

use prefetch_index::prefetch_index;

use super::{
    pack::{self, ELEMENT_COST, Pack},
    search::{Guess, Probe},
};

/// Number of bytes that a leaf allocates besides `room`: the two reference counts, and the allocator's padding to align
/// them.
const OVERHEAD: usize = 3 * size_of::<usize>();
/// Size in bytes at which a leaf is split. A larger element gets a leaf of its own.
pub(super) const LEAF_SIZE: usize = 4096 - OVERHEAD;
/// When a leaf is split, a new element above this size gets its own leaf, so that changes to other elements don't move
/// it.
const BULKY_SIZE: usize = LEAF_SIZE / 4;
/// A leaf does not shrink below this capacity in bytes, and a leaf that is expected to fill up starts with it.
const ROOM_MIN: usize = LEAF_SIZE / 4;
const CACHE_LINE: usize = 64;
/// Number of cache lines that are prefetched on each side of a guessed position.
const LINES_AROUND: usize = 6;

#[derive(Clone, Debug, Default)]
pub(super) struct Leaf {
    room: Arc<[u8]>,
    /// Size of the pack, which is at the start of `room`.
    size: usize,
}

impl Leaf {
    /// Returns an empty leaf with capacity for at least `size` bytes. The allocator has four size classes between two
    /// powers of two, so the capacity is rounded up to fill its class.
    fn with_room(size: usize) -> Self {
        let whole = size + OVERHEAD;
        let step = if size > LEAF_SIZE { 1 } else { whole.next_power_of_two() / 8 };
        Self { room: repeat_n(0, whole.next_multiple_of(step) - OVERHEAD).collect(), size: 0 }
    }

    /// Returns a leaf with the given range of elements from each pack, and spare capacity for `more` bytes.
    pub(super) fn joined(parts: &[(Pack<'_>, Range<usize>)], more: usize) -> Self {
        let size = |(pack, some): &(Pack<'_>, Range<usize>)| {
            pack.span(some.clone()).len() + ELEMENT_COST * some.len()
        };
        let size = parts.iter().map(size).sum();
        let mut leaf = Self { size, ..Self::with_room(size + more) };
        pack::join(parts, leaf.bytes_mut());
        leaf
    }

    #[inline(always)]
    pub(super) const fn size(&self) -> usize {
        self.size
    }

    /// Returns the size of the leaf's allocation in bytes.
    #[cfg(test)]
    pub(super) fn memory(&self) -> usize {
        self.room.len() + OVERHEAD
    }

    #[inline(always)]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.room[..self.size]
    }

    #[inline(always)]
    pub(super) fn pack(&self) -> Pack<'_> {
        Pack::of(self.bytes())
    }

    /// Returns the leaf's shared memory, and the byte range of element `at` within it.
    pub(super) fn share(&self, at: usize) -> (Arc<[u8]>, Range<usize>) {
        (Arc::clone(&self.room), self.pack().span(at..at + 1))
    }

    /// Returns how many of the leaf's `len` elements are less than `probe`.
    #[inline(always)]
    pub(super) fn rank_of(&self, probe: Probe<'_>, (guess, len): (Guess, usize)) -> usize {
        let starts = self.size - ELEMENT_COST * len;
        // Also prefetch the first cache line: a change needs the reference count, which is there.
        let lines = [self.size, starts + guess.among(ELEMENT_COST * len), 0];
        lines.into_iter().for_each(|at| prefetch_index(&self.room, at));
        let first = guess.among(starts).saturating_sub(LINES_AROUND * CACHE_LINE);
        (0..=2 * LINES_AROUND).for_each(|at| prefetch_index(&self.room, first + at * CACHE_LINE));
        // For hashes, the guess is off by about half the square root of the number of elements.
        let (pack, width) = (self.pack(), (len / 8).max(8).next_power_of_two() - 1);
        guess.count(
            len,
            width,
            #[inline(always)]
            |at| pack.is_less(at, probe),
        )
    }

    /// Replaces all elements by those of a pack.
    pub(super) fn load(&mut self, pack: &[u8]) {
        if self.room.len() < pack.len() {
            *self = Self::with_room(pack.len());
        }
        self.size = pack.len();
        self.bytes_mut().copy_from_slice(pack);
    }

    /// Inserts an element at rank `at`. Returns false if the leaf is too full. `is_at_an_end` says whether the rank is
    /// at the front or back of the whole tree.
    #[inline]
    pub(super) fn insert(&mut self, at: usize, element: &[u8], is_at_an_end: bool) -> bool {
        let size = self.size + element.len() + ELEMENT_COST;
        if size > LEAF_SIZE && self.size > 0 {
            return false;
        }
        if size > self.room.len() {
            // At an end of the tree the leaf is likely to fill up, but elsewhere it may never.
            self.move_to(if is_at_an_end { size.max(LEAF_SIZE.min(2 * self.size)) } else { size });
        }
        self.size = size;
        pack::insert(self.bytes_mut(), at, element);
        true
    }

    /// Inserts into a leaf that is too full by splitting it, and returns the new leaves that follow it. At an end of
    /// the tree the old elements stay together in a full leaf, so that a list wastes no space.
    #[cold]
    pub(super) fn split(&mut self, at: usize, element: &[u8], is_at_an_end: bool) -> Vec<Self> {
        let (pack, cost) = (self.pack(), element.len() + ELEMENT_COST);
        let (len, half) = (pack.len(), pack.len() / 2);
        let part = |some, more| Self::joined(&[(pack, some)], more);
        let with_it = |mut leaf: Self, at| {
            leaf.size += cost;
            pack::insert(leaf.bytes_mut(), at, element);
            leaf
        };
        let mut leaves = if is_at_an_end || len == 1 || cost > BULKY_SIZE {
            let room = if is_at_an_end { cost.max(ROOM_MIN) } else { cost };
            let own = with_it(Self::with_room(room), 0);
            match at {
                0 => vec![own, self.fitted()],
                _ if at == len => vec![self.fitted(), own],
                _ => vec![part(0..at, 0), own, part(at..len, 0)],
            }
        } else if at <= half {
            vec![with_it(part(0..half, cost), at), part(half..len, 0)]
        } else {
            vec![part(0..half, 0), with_it(part(half..len, cost), at - half)]
        };
        *self = leaves.remove(0);
        leaves
    }

    /// Overwrites element `at` in place. Returns false if the old element has a different size, or is large and shared
    /// and so would have to be copied first.
    #[inline]
    pub(super) fn overwrite(&mut self, at: usize, element: &[u8]) -> bool {
        let span = self.pack().span(at..at + 1);
        (span.len() == element.len() && !self.is_large_and_shared())
            .then(|| self.bytes_mut()[span].copy_from_slice(element))
            .is_some()
    }

    /// Removes a range of elements. Returns the number of bytes by which the pack has shrunk.
    #[inline]
    pub(super) fn remove(&mut self, some: Range<usize>) -> usize {
        if self.size > LEAF_SIZE && some.len() == self.pack().len() {
            // Removing a large element in place would first copy it if it is shared.
            return std::mem::take(self).size;
        }
        let lost = pack::remove(self.bytes_mut(), some);
        self.size -= lost;
        if self.room.len() > 2 * self.size.max(ROOM_MIN) {
            self.move_to(self.size);
        }
        lost
    }

    #[inline(always)]
    fn is_large_and_shared(&self) -> bool {
        self.size > LEAF_SIZE && Arc::strong_count(&self.room) > 1
    }

    #[inline(always)]
    fn bytes_mut(&mut self) -> &mut [u8] {
        &mut Arc::make_mut(&mut self.room)[..self.size]
    }

    /// Returns a clone without excess capacity.
    fn fitted(&self) -> Self {
        let mut copy = self.clone();
        if self.size + self.size / 8 < self.room.len() {
            copy.move_to(self.size);
        }
        copy
    }

    #[cold]
    fn move_to(&mut self, room: usize) {
        let old = std::mem::replace(self, Self::with_room(room));
        self.load(old.bytes());
    }
}
