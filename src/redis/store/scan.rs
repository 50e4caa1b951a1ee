//! The order in which SCAN returns keys, which is the same at all nodes.
//!
//! Each node hashes its tables with a seed of its own, so a bucket means nothing elsewhere. SCAN therefore goes slot by
//! slot, and within a slot by a hash without a seed. No table is in that order: a page that covers a part of a slot
//! reads the whole slot, and picks its keys. To bound that work, a slot has at most [`PAGES_MAX`] pages. Keys that were
//! chosen to collide only make a page longer.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::strong::KeyHeader;
use base::{
    probe::{Mutant, planted},
    slot::SLOTS_MAX,
};

/// Every hash is below this number.
const HASHES: u64 = 1 << 32;
/// Set in a cursor within a slot. A cursor without these bits starts its slot again.
const WITHIN_SLOT: u64 = 0b11111 << 32;
const SLOT_SHIFT: u32 = 37;
const _: () = assert!(SLOTS_MAX as u64 <= 1 << (53 - SLOT_SHIFT));

const PAGES_MAX: u64 = 64;
/// A slot is not divided into parts of fewer records than this.
const PART_MIN: u64 = 4;

/// The cursor of SCAN: a slot, and the lowest hash in it that is still to come. The value is below 2^53, because some
/// clients store it as a double. 0 means both the start and the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanCursor(pub u64);

/// The slots of one database.
pub trait ScanSource {
    /// Returns the first slot from `from` on that has records.
    fn occupied_slot(&self, from: u32) -> Option<u32>;
    /// Returns the number of records in a slot, and the layout of its table.
    fn slot(&self, slot: u32) -> (usize, u64);
    /// Calls `visit` for each record of a slot, while it returns true.
    fn read(&self, slot: u32, visit: impl FnMut(KeyHeader<'_>) -> bool);
}

impl ScanCursor {
    /// Returns the cursor at the start of a slot.
    #[must_use]
    pub const fn at(slot: u32) -> Self {
        Self((slot as u64) << SLOT_SHIFT)
    }

    #[must_use]
    pub const fn slot(self) -> u32 {
        (self.0 >> SLOT_SHIFT) as u32
    }

    /// Passes about `count` records to `visit`, from this cursor on. If that returns false, no further slot is begun.
    /// Returns the next cursor, which is 0 once slot `end` is reached, and the number of records that were read.
    pub fn advance(
        self,
        source: &impl ScanSource,
        end: u32,
        count: u64,
        mut visit: impl FnMut(KeyHeader<'_>) -> bool,
    ) -> (Self, usize) {
        let (mut from, mut left, mut read) = (self.slot(), count.max(1), 0);
        while from < end
            && let Some(slot) = source.occupied_slot(from).filter(|slot| *slot < end)
        {
            if left == 0 {
                return (Self::at(slot), read);
            }
            let (records, layout) = source.slot(slot);
            let first = if slot == self.slot() { self.hash() } else { 0 };
            let span = left.max(PART_MIN).saturating_mul(HASHES) / records.max(1) as u64;
            let hashes = first..first + span.clamp(HASHES / PAGES_MAX, HASHES);
            let is_whole = hashes == (0..HASHES);
            let seed = if planted(Mutant::ScanSkips) { layout } else { 0 };
            source.read(slot, |header| {
                if is_whole || hashes.contains(&(xxh3_64_with_seed(header.key(), seed) % HASHES)) {
                    left = if visit(header) { left.saturating_sub(1) } else { 0 };
                }
                true
            });
            read += records;
            if hashes.end < HASHES {
                return (Self(Self::at(slot).0 | WITHIN_SLOT | hashes.end), read);
            }
            from = slot + 1;
        }
        (Self(0), read)
    }

    const fn hash(self) -> u64 {
        if self.0 & WITHIN_SLOT == WITHIN_SLOT { self.0 % HASHES } else { 0 }
    }
}
