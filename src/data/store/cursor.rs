//! Places in tables that change while they are read.
//!
//! A cursor is a bucket index. Records stay in their buckets until the table grows, or clears the marks that removals
//! have left. Then reading that table begins anew: some records are repeated, but none is missed that was there all
//! the time.

use super::{
    arena::Arena,
    table::{GROUP, Table},
};
use base::{
    probe::{Mutant, planted},
    record::Encoded,
    slot::SLOTS_MAX,
};

/// A SCAN cursor has, from the lowest bit, the place in the table together with a count of its moves,
/// the size of the table, and the slot.
const PLACE_BITS: u32 = 32;
const SIZE_BITS: u32 = 5;
const _: () = assert!(SLOTS_MAX as u64 <= 1 << (53 - PLACE_BITS - SIZE_BITS));

/// Where to go on in a slot. It is valid only for the store that returned it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct PageCursor {
    /// The table's layout when reading began.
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

    /// The cursor of [`PageCursor::to_pair`]. Any other pair begins anew, or is at the end.
    pub fn from_pair((layout, next): (u64, u64)) -> Self {
        Self { layout, next: usize::try_from(next).unwrap_or(usize::MAX) }
    }

    /// Shows `visit` the records from here on, until it returns false or the table ends. Returns where to go on after
    /// that record, or none at the end.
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

/// The cursor of SCAN: a slot, a place in its table, and the table's layout. It is below 2^53, for some clients keep it
/// as a double. 0 is both the beginning and the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanCursor(pub u64);

impl ScanCursor {
    /// The beginning of a slot.
    #[must_use]
    pub const fn at(slot: u32) -> Self {
        Self((slot as u64) << (PLACE_BITS + SIZE_BITS))
    }

    #[must_use]
    pub const fn slot(self) -> u32 {
        (self.0 >> (PLACE_BITS + SIZE_BITS)) as u32
    }

    /// Goes from slot to slot. `read` reads one from a place on, and returns where it has stopped, unless that is the
    /// end, and whether it wants more.
    #[must_use]
    pub fn advance(
        self,
        slots: u32,
        layout: impl FnOnce(u32) -> u64,
        mut read: impl FnMut(u32, PageCursor) -> (Option<PageCursor>, bool),
    ) -> Self {
        let first = self.slot();
        let mut page = self.place(layout(first));
        for slot in first..slots {
            match read(slot, std::mem::take(&mut page)) {
                (Some(rest), _) => return Self(cursor(slot, rest, slots)),
                (None, false) if slot + 1 < slots => return Self(cursor(slot + 1, page, slots)),
                (None, _) => {}
            }
        }
        Self(0)
    }

    /// The beginning of its slot if the table's layout has changed.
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

/// The cursor for a place; 0 is both the beginning and the end.
fn cursor(slot: u32, page: PageCursor, slots: u32) -> u64 {
    let (layout, place) = page.to_pair();
    let at = |slot: u32| ScanCursor::at(slot).0;
    match place >> size_bits(layout) {
        0 if place > 0 => at(slot) | layout_bits(layout) | place,
        0 => at(slot),
        // The place is behind the end of the table.
        _ if slot + 1 < slots => at(slot + 1),
        _ => 0,
    }
}

/// The bits of a cursor for the size and the moves of a table. A larger table moves its records less
/// often, so fewer bits are enough to count the moves.
const fn layout_bits(layout: u64) -> u64 {
    let (size, renames) = (size_bits(layout), layout >> 32);
    (size as u64) << PLACE_BITS | (renames << size) & u32::MAX as u64
}

/// How many bits the places of a table with this layout need.
const fn size_bits(layout: u64) -> u32 {
    (layout as u32 | 1).ilog2()
}
