//! The keys whose values could be spilled, oldest write first.
//!
//! The tables are ordered by hashes, and the arena fills its holes with the newest records. Only this queue lets the
//! jobs that were added together share a page. An entry is *stale* once its key has another version or is cold.

use std::collections::VecDeque;

use crate::{key::Key, table::fingerprint};
use base::record::Version;

/// The queue consists of blocks of up to this many entries, so that it never has to be moved.
const BLOCK_LEN: usize = 4096;

#[derive(Clone, Debug, Default)]
pub(super) struct WriteOrder {
    /// No block is empty.
    blocks: VecDeque<VecDeque<Write>>,
    len: usize,
    /// The sum of the entries' sizes.
    size: u64,
}

/// Enough of a write to find its record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    /// The slab key of the database, modulo 2^16.
    pub(super) database: u16,
    pub(super) slot: u16,
    pub(super) fingerprint: u32,
    /// The low bits of the version.
    version: u32,
    /// The bytes that the write has brought into memory.
    pub(super) size: u32,
}

impl Write {
    pub(super) fn new((slab_key, key): (usize, Key<'_>), version: Version, size: usize) -> Self {
        Self {
            database: slab_key as u16,
            slot: key.slot.0 as u16,
            fingerprint: fingerprint(key.hash()) as u32,
            version: version.to_bits() as u32,
            size: size.try_into().unwrap_or(u32::MAX),
        }
    }

    pub(super) const fn has_version(self, version: Version) -> bool {
        self.version == version.to_bits() as u32
    }
}

impl WriteOrder {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn size(&self) -> u64 {
        self.size
    }

    pub(super) const fn memory(&self) -> u64 {
        (self.len * size_of::<Write>()) as u64
    }

    pub(super) fn front(&self) -> Option<Write> {
        self.blocks.front()?.front().copied()
    }

    /// Gives the last entry the version of `write`, if it is for the same key. Returns whether it was.
    #[inline]
    pub(super) fn renew_last(&mut self, write: Write) -> bool {
        let place = |it: &Write| (it.database, it.slot, it.fingerprint);
        let last = self.blocks.back_mut().and_then(VecDeque::back_mut);
        let Some(last) = last.filter(|last| place(last) == place(&write)) else { return false };
        last.version = write.version;
        true
    }

    pub(super) fn push(&mut self, write: Write) {
        if self.blocks.back().is_none_or(|last| last.len() == BLOCK_LEN) {
            self.blocks.push_back(VecDeque::new());
        }
        self.blocks.back_mut().expect("a block has room").push_back(write);
        (self.len, self.size) = (self.len + 1, self.size + u64::from(write.size));
    }

    pub(super) fn pop(&mut self) -> Option<Write> {
        let write = self.blocks.front_mut()?.pop_front()?;
        self.blocks.pop_front_if(|first| first.is_empty());
        (self.len, self.size) = (self.len - 1, self.size - u64::from(write.size));
        Some(write)
    }
}
