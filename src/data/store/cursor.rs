//! Cursors into hash tables that change while they are read.
//!
//! A cursor is a bucket index. Records stay in their buckets until the table is rehashed, which happens when it grows,
//! shrinks or clears the markers that removals have left. A cursor then restarts that table: some records are repeated,
//! but none that was present the whole time is missed.

use super::{
    arena::Arena,
    table::{GROUP, Table},
};
use base::{
    probe::{Mutant, planted},
    record::Encoded,
    slot::SLOTS_MAX,
};

/// A SCAN cursor holds, from the lowest bit: the bucket index together with a count of the table's rehashes, the size
/// of the table, and the slot.
const PLACE_BITS: u32 = 32;
const SIZE_BITS: u32 = 5;
const _: () = assert!(SLOTS_MAX as u64 <= 1 << (53 - PLACE_BITS - SIZE_BITS));

/// Where to continue reading a slot. Valid only for the store that returned it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct PageCursor {
    /// The table's layout (its size and rehash count) when reading started.
    layout: u64,
    next: usize,
}

impl PageCursor {
    /// Whether the cursor can be used with a table of this layout.
    pub const fn is_of(self, layout: u64) -> bool {
        self.layout == layout
    }

    /// The cursor as integers, for a peer or a client.
    pub const fn to_pair(self) -> (u64, u64) {
        (self.layout, self.next as u64)
    }

    /// The inverse of [`PageCursor::to_pair`]. Any other pair gives a cursor that restarts the table or is at its end.
    pub fn from_pair((layout, next): (u64, u64)) -> Self {
        Self { layout, next: usize::try_from(next).unwrap_or(usize::MAX) }
    }

    /// Calls `visit` for each record from this cursor on, until it returns false or the table ends. Returns the cursor
    /// after the last visited record, or `None` at the end.
    #[inline]
    pub(super) fn visit(
        self,
        table: &Table,
        arena: &Arena,
        mut visit: impl FnMut(Encoded<'_>) -> bool,
    ) -> Option<Self> {
        let mut cursor = self;
        let (buckets, layout) = (table.buckets(), table.layout());
        if cursor.layout != layout {
            cursor = Self { layout, next: 0 };
        }
        for first in (cursor.next..buckets).step_by(GROUP) {
            let group = table.group(first);
            group.clone().for_each(|(_, handle)| arena.prefetch(handle));
            for (bucket, handle) in group {
                if !visit(arena.get(handle)) {
                    return Some(Self { layout, next: bucket + 1 });
                }
            }
        }
        None
    }
}

/// The cursor of SCAN: a slot, a bucket in its table, and the table's layout. The value is below 2^53, because some
/// clients store it as a double. 0 means both the start and the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanCursor(pub u64);

impl ScanCursor {
    /// Returns the cursor at the start of a slot.
    #[must_use]
    pub const fn at(slot: u32) -> Self {
        Self((slot as u64) << (PLACE_BITS + SIZE_BITS))
    }

    #[must_use]
    pub const fn slot(self) -> u32 {
        (self.0 >> (PLACE_BITS + SIZE_BITS)) as u32
    }

    /// Reads slot after slot from this cursor on, and returns the next cursor, which is 0 once slot `end` is reached.
    /// `occupied` returns the first slot from a given one on that has records. `read` reads one slot from the given
    /// position. It returns where it stopped, or `None` at the end of the slot.
    #[must_use]
    pub fn advance(
        self,
        end: u32,
        (layout, occupied): (impl FnOnce(u32) -> u64, impl Fn(u32) -> Option<u32>),
        mut read: impl FnMut(u32, PageCursor) -> Option<PageCursor>,
    ) -> Self {
        let (mut slot, mut page) = (self.slot(), self.place(layout(self.slot())));
        while slot < end {
            if let Some(rest) = read(slot, std::mem::take(&mut page)) {
                return Self(cursor(slot, rest, end));
            }
            slot = occupied(slot + 1).unwrap_or(end);
        }
        Self(0)
    }

    /// Returns the position within the cursor's slot, or the start of the slot if the table's layout has changed.
    fn place(self, layout: u64) -> PageCursor {
        let within = self.0 & ((1 << (PLACE_BITS + SIZE_BITS)) - 1);
        let place = within & ((1 << size_bits(layout)) - 1);
        let moved = within - place != layout_bits(layout);
        if within == 0 || (moved && !planted(Mutant::ScanSkips)) {
            return PageCursor::default();
        }
        PageCursor::from_pair((layout, place))
    }
}

/// Encodes a slot and a position in it as a SCAN cursor. 0 means both the start and the end.
fn cursor(slot: u32, page: PageCursor, slots: u32) -> u64 {
    let (layout, place) = page.to_pair();
    let at = |slot: u32| ScanCursor::at(slot).0;
    match place >> size_bits(layout) {
        0 if place > 0 => at(slot) | layout_bits(layout) | place,
        0 => at(slot),
        // The position is past the end of the table.
        _ if slot + 1 < slots => at(slot + 1),
        _ => 0,
    }
}

/// Returns the cursor bits that hold a table's size and rehash count. A larger table is rehashed less often, so fewer
/// bits are enough for its count.
const fn layout_bits(layout: u64) -> u64 {
    let (size, renames) = (size_bits(layout), layout >> 32);
    (size as u64) << PLACE_BITS | (renames << size) & u32::MAX as u64
}

/// Returns the number of bits in a bucket index of a table with this layout.
const fn size_bits(layout: u64) -> u32 {
    (layout as u32 | 1).ilog2()
}
