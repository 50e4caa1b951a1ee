//! Reads records without knowing their keys: at random, or a page of a slot at a time, while its table may change
//! between pages.

use super::{Database, Store};
use crate::cursor::PageCursor;
use base::{
    record::{Db, Encoded, Record},
    slot::Slot,
};

impl Store {
    /// Returns the size of a slot's table and its rehash count, packed into one number. As long as that number is the
    /// same, records stay in their buckets.
    pub fn layout(&self, db: Db, slot: Slot) -> u64 {
        self.database(db).slots.get(slot.index()).map_or(0, |index| index.table.layout())
    }

    /// Returns the first slot from `from` on that has a record, which may be a tombstone.
    pub fn occupied_slot(&self, db: Db, from: u32) -> Option<u32> {
        self.database(db).occupancy.next(from)
    }

    /// Maps 64 random bits to a record, which may be a tombstone. Each record is equally likely.
    pub fn draw(&self, db: Db, bits: u64) -> Option<Record<'_>> {
        let Database { slots, occupancy, arena, .. } = self.database(db);
        let (_, handle) = occupancy.draw(bits, |slot| &slots[slot as usize].table)?;
        Some(arena.get(handle).record())
    }

    /// Calls `visit` for each record of `slot` from `cursor` on, until it returns false or the slot ends. Returns the
    /// cursor after the last visited record, or `None` at the end.
    pub fn page(
        &self,
        db: Db,
        slot: Slot,
        cursor: PageCursor,
        mut visit: impl FnMut(Record<'_>) -> bool,
    ) -> Option<PageCursor> {
        self.page_encoded(db, slot, cursor, |held| visit(held.record()))
    }

    /// Like `page`, but does not decode the records.
    pub fn page_encoded(
        &self,
        db: Db,
        slot: Slot,
        cursor: PageCursor,
        visit: impl FnMut(Encoded<'_>) -> bool,
    ) -> Option<PageCursor> {
        let database = self.database(db);
        let (table, arena) = (&database.slots.get(slot.index())?.table, &database.arena);
        cursor.visit(table, arena, visit)
    }
}
