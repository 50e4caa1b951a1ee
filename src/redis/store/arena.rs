//! The allocator for a database's records.
//!
//! Each size class has a pool, whose chunks hold records in adjacent cells, with no header and no allocation per
//! record. A freed cell is a hole, which the next record of that class fills. If a pool has too many holes, its last
//! record is moved into one. So memory does not fragment, and is returned to the global allocator no matter in which
//! order keys are deleted. Large records get their own allocation from the global allocator, and replies may share
//! them.

use prefetch_index::prefetch_index;
use slab::Slab;

use super::large::Large;
use base::record::{Encoded, Record};

/// Cell sizes are multiples of this many bytes.
const STEP: usize = 8;
/// Maximum size of a record in a pool. Limited because each size class in use may leave most of a chunk empty.
pub(super) const CELL_SIZE_MAX: usize = 2048;
const OFFSET_BITS: u32 = 16;
/// The global allocator adds a header to a chunk, and rounds up to 64 KiB. So a chunk leaves a page for that header.
const CHUNK_SIZE: usize = (STEP << OFFSET_BITS) - 4096;
/// Maximum number of holes in one pool. Large enough that values which change size rarely cause other records to move.
const HOLES_MAX: usize = 64;

/// The location of a record: a chunk and an offset in it, or the index of a large record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Handle(pub(super) u64);

impl Handle {
    /// Number of bits in a handle, which is enough for 4 TiB of chunks.
    pub(super) const BITS: u32 = 40;
    const LARGE: u64 = 1 << (Self::BITS - 1);

    const fn of_cell(chunk: usize, offset: usize) -> Self {
        let bits = (chunk as u64) << OFFSET_BITS | (offset / STEP) as u64;
        assert!(bits < Self::LARGE, "a database has at most 4 TiB of small records");
        Self(bits)
    }

    const fn cell(self) -> (usize, usize) {
        ((self.0 >> OFFSET_BITS) as usize, (self.0 % (1 << OFFSET_BITS)) as usize * STEP)
    }

    const fn large(self) -> Option<usize> {
        if self.0 >= Self::LARGE { Some((self.0 - Self::LARGE) as usize) } else { None }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Arena {
    /// The chunks of all pools. A chunk's length is the end of its last cell.
    chunks: Slab<Vec<u8>>,
    large: Slab<Large>,
    /// The pools, indexed by size class.
    pools: Vec<Pool>,
}

#[derive(Clone, Debug, Default)]
struct Pool {
    /// Indexes into `Arena::chunks`. All chunks but the last are full, and none is empty.
    chunks: Vec<usize>,
    holes: Vec<Handle>,
    records: usize,
}

/// Returns the size class for a record of `size` bytes, or `None` for a large record.
const fn class_of(size: usize) -> Option<usize> {
    if size <= CELL_SIZE_MAX { Some(size.div_ceil(STEP)) } else { None }
}

impl Arena {
    #[inline]
    pub(super) fn get(&self, handle: Handle) -> Encoded<'_> {
        Encoded::at_start_of(self.bytes_from(handle))
    }

    /// Returns the large record at `handle`, or `None` if the record is in a pool.
    #[inline]
    pub(super) fn large(&self, handle: Handle) -> Option<&Large> {
        self.large.get(handle.large()?)
    }

    pub(super) fn large_mut(&mut self, handle: Handle) -> Option<&mut Large> {
        self.large.get_mut(handle.large()?)
    }

    /// Prefetches the start of a record into the CPU cache.
    #[inline]
    pub(super) fn prefetch(&self, handle: Handle) {
        let bytes = self.bytes_from(handle);
        [0, 56, 112].into_iter().for_each(|at| prefetch_index(bytes, at));
    }

    pub(super) fn insert(&mut self, record: &Record<'_>) -> Handle {
        let Some(class) = class_of(record.encoded_size()) else {
            return self.insert_large(Large::new(record, 0));
        };
        if self.pools.len() <= class {
            self.pools.resize_with(class + 1, Pool::default);
        }
        self.pools[class].records += 1;
        let handle = self.pools[class].holes.pop().unwrap_or_else(|| self.push_cell(class));
        record.encode_into(self.bytes_from_mut(handle));
        handle
    }

    /// Moves a record here from an arena that is about to be freed, and returns its new handle.
    pub(super) fn adopt(&mut self, from: &mut Self, handle: Handle) -> Handle {
        match handle.large() {
            Some(number) => self.insert_large(from.large.remove(number)),
            None => self.insert(&from.get(handle).record()),
        }
    }

    /// Replaces a record in its cell, if the new one is of the same size class. Returns whether it did.
    #[inline]
    pub(super) fn overwrite(&mut self, handle: Handle, record: &Record<'_>) -> bool {
        let (old, new) = (self.get(handle).bytes().len(), record.encoded_size());
        let fits = class_of(old).is_some_and(|class| class_of(new) == Some(class));
        if fits {
            record.encode_into(self.bytes_from_mut(handle));
        }
        fits
    }

    /// Frees a record. Other records of its size class may move: `moved` is called for each with its key, its old
    /// handle and its new handle.
    pub(super) fn remove(&mut self, handle: Handle, mut moved: impl FnMut(&[u8], Handle, Handle)) {
        if let Some(number) = handle.large() {
            self.large.remove(number);
            return;
        }
        let class = self.get(handle).bytes().len().div_ceil(STEP);
        self.pools[class].holes.push(handle);
        self.pools[class].records -= 1;
        while let Pool { chunks, holes, records } = &mut self.pools[class]
            && holes.len() > HOLES_MAX.min(*records / 8)
            && let Some(&chunk) = chunks.last()
        {
            let last = Handle::of_cell(chunk, self.chunks[chunk].len() - class * STEP);
            let hole = holes.swap_remove(holes.iter().position(|hole| *hole == last).unwrap_or(0));
            if hole != last {
                self.copy_last_cell(last, hole);
                moved(self.get(hole).key(), last, hole);
            }
            self.pop_cell(class, chunk);
        }
    }

    /// Returns the number of bytes that are allocated for records.
    #[cfg(test)]
    pub(super) fn allocated(&self) -> usize {
        let large = self.large.iter().map(|(_, bytes)| bytes.capacity());
        self.chunks.iter().map(|(_, bytes)| bytes.capacity()).chain(large).sum()
    }

    /// The number of records.
    pub(super) fn len(&self) -> usize {
        self.large.len() + self.pools.iter().map(|pool| pool.records).sum::<usize>()
    }

    /// Consumes the arena, and returns its chunks and large records for the caller to free.
    pub(super) fn into_allocations(self) -> (Slab<Vec<u8>>, Slab<Large>) {
        (self.chunks, self.large)
    }

    #[inline(always)]
    fn bytes_from(&self, handle: Handle) -> &[u8] {
        match (handle.large(), handle.cell()) {
            (Some(number), _) => self.large[number].bytes(),
            (None, (chunk, offset)) => &self.chunks[chunk][offset..],
        }
    }

    #[inline(always)]
    pub(super) fn bytes_from_mut(&mut self, handle: Handle) -> &mut [u8] {
        match (handle.large(), handle.cell()) {
            (Some(number), _) => self.large[number].bytes_mut(),
            (None, (chunk, offset)) => &mut self.chunks[chunk][offset..],
        }
    }

    pub(super) fn insert_large(&mut self, record: Large) -> Handle {
        Handle(Handle::LARGE + self.large.insert(record) as u64)
    }

    /// Appends a cell to the pool of `class`. A pool's first chunk grows as it fills, so that a few records take little
    /// memory.
    fn push_cell(&mut self, class: usize) -> Handle {
        let (pool, size) = (&mut self.pools[class], class * STEP);
        let number = match pool.chunks.last() {
            Some(&last) if self.chunks[last].len() + size <= CHUNK_SIZE => last,
            last => {
                let number = self.chunks.insert(Vec::with_capacity(last.map_or(0, |_| CHUNK_SIZE)));
                pool.chunks.push(number);
                number
            }
        };
        let chunk = &mut self.chunks[number];
        let offset = chunk.len();
        if offset + size > chunk.capacity() {
            chunk.reserve_exact(offset.clamp(size, CHUNK_SIZE - offset));
        }
        chunk.resize(offset + size, 0);
        Handle::of_cell(number, offset)
    }

    fn pop_cell(&mut self, class: usize, number: usize) {
        let (pool, chunk) = (&mut self.pools[class], &mut self.chunks[number]);
        chunk.truncate(chunk.len() - class * STEP);
        if chunk.is_empty() {
            pool.chunks.pop();
            self.chunks.remove(number);
        } else if pool.chunks.len() == 1 && chunk.len() < chunk.capacity() / 4 {
            chunk.shrink_to_fit();
        }
    }

    fn copy_last_cell(&mut self, from: Handle, to: Handle) {
        let ((source, from), (target, to)) = (from.cell(), to.cell());
        if source == target {
            return self.chunks[source].copy_within(from.., to);
        }
        let (source, target) = self.chunks.get2_mut(source, target).expect("both are of a pool");
        target[to..][..source.len() - from].copy_from_slice(&source[from..]);
    }
}
