//! Reads one slot's table a page at a time while it changes.
//!
//! The cursor is a bucket index. Records stay in their buckets until the table grows, or clears the
//! marks that removals have left. Then reading begins anew: some records are repeated, but none is
//! missed that was there all the time.

use super::{Store, table::GROUP};
use base::{
    record::{Db, Encoded, Record},
    slot::Slot,
};

/// Where to go on in a slot. It is valid only for the store that returned it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct PageCursor {
    /// The table's [`Store::layout`] when reading began.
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
}

impl Store {
    /// The size of a slot's table, and how often it has moved its records. While this is the same,
    /// they stay in their places.
    pub fn layout(&self, db: Db, slot: Slot) -> u64 {
        self.database(db).slots.get(slot.index()).map_or(0, |index| index.table.layout())
    }

    /// Shows `visit` the records of `slot` from `cursor` on, until it returns false or the slot
    /// ends. Returns where to go on after that record, or none at the end.
    pub fn page(
        &self,
        db: Db,
        slot: Slot,
        cursor: PageCursor,
        mut visit: impl FnMut(Record<'_>) -> bool,
    ) -> Option<PageCursor> {
        self.page_encoded(db, slot, cursor, |held| visit(held.record()))
    }

    /// The same without decoding them.
    pub fn page_encoded(
        &self,
        db: Db,
        slot: Slot,
        mut cursor: PageCursor,
        mut visit: impl FnMut(Encoded<'_>) -> bool,
    ) -> Option<PageCursor> {
        let database = self.database(db);
        let (table, arena) = (&database.slots.get(slot.index())?.table, &database.arena);
        let (buckets, layout) = (table.buckets(), table.layout());
        if cursor.layout != layout {
            cursor = PageCursor { layout, next: 0 };
        }
        for first in (cursor.next..buckets).step_by(GROUP) {
            let group = table.group(first);
            group.clone().for_each(|(_, handle)| arena.prefetch(handle));
            for (bucket, handle) in group {
                if !visit(arena.get(handle)) {
                    return Some(PageCursor { layout, next: bucket + 1 });
                }
            }
        }
        None
    }
}
