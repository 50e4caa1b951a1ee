//! Reads one slot's table a page at a time while it changes.

use super::{Store, cursor::PageCursor};
use base::{
    record::{Db, Encoded, Record},
    slot::Slot,
};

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
        cursor: PageCursor,
        visit: impl FnMut(Encoded<'_>) -> bool,
    ) -> Option<PageCursor> {
        let database = self.database(db);
        let (table, arena) = (&database.slots.get(slot.index())?.table, &database.arena);
        cursor.visit(table, arena, visit)
    }
}
