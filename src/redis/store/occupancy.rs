//! Tracks which slots of a database have records, and how many.
//!
//! A database has thousands of slots, of which a few keys or a common hash tag leave nearly all empty. With this
//! summary, a walk over the keys skips the empty slots, and a random record is found without a walk.

use super::{arena::Handle, table::Table};

/// Number of slots in a block.
const BLOCK: u32 = u64::BITS;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Occupancy {
    blocks: Box<[Block]>,
    records: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Block {
    /// One bit for each slot, which is set if the slot has a record.
    occupied: u64,
    records: u64,
}

impl Occupancy {
    pub(super) fn new(slots: u32) -> Self {
        Self { blocks: vec![Block::default(); slots.div_ceil(BLOCK) as usize].into(), records: 0 }
    }

    /// Returns the occupancy of these tables, of which there is one for each slot.
    pub(super) fn of<'t>(tables: impl ExactSizeIterator<Item = &'t Table>) -> Self {
        let mut all = Self::new(tables.len() as u32);
        for (slot, table) in (0..).zip(tables).filter(|(_, table)| table.len() > 0) {
            all.add(slot, table.len() as u64);
        }
        all
    }

    /// Counts one or more new records of a slot.
    #[inline]
    pub(super) fn add(&mut self, slot: u32, records: u64) {
        let block = &mut self.blocks[(slot / BLOCK) as usize];
        block.occupied |= 1 << (slot % BLOCK);
        block.records += records;
        self.records += records;
    }

    /// Counts the removal of a record. `table` is the slot's table without it.
    #[inline]
    pub(super) fn remove(&mut self, slot: u32, table: &Table) {
        let block = &mut self.blocks[(slot / BLOCK) as usize];
        block.occupied &= !(u64::from(table.len() == 0) << (slot % BLOCK));
        block.records -= 1;
        self.records -= 1;
    }

    /// Returns the first slot from `from` on that has a record.
    #[inline]
    pub(super) fn next(&self, from: u32) -> Option<u32> {
        if self.records == 0 {
            return None;
        }
        let (own, later) = self.blocks.get((from / BLOCK) as usize..)?.split_first()?;
        let rest = own.occupied >> (from % BLOCK);
        if rest != 0 {
            return Some(from + rest.trailing_zeros());
        }
        let ahead = later.iter().position(|block| block.occupied != 0)?;
        Some((from / BLOCK + 1 + ahead as u32) * BLOCK + later[ahead].occupied.trailing_zeros())
    }

    /// Iterates over the slots that have a record.
    pub(super) fn slots(&self) -> impl Iterator<Item = u32> {
        std::iter::successors(self.next(0), |slot| self.next(slot + 1))
    }

    /// Maps 64 random bits to a record and its slot. Each record is equally likely.
    pub(super) fn draw<'t>(
        &self,
        bits: u64,
        table_of: impl Fn(u32) -> &'t Table,
    ) -> Option<(u32, Handle)> {
        let mut rank = ((u128::from(bits) * u128::from(self.records)) >> u64::BITS) as u64;
        let mut has_rank = |records| rank.checked_sub(records).map(|rest| rank = rest).is_none();
        let block = self.blocks.iter().position(|block| has_rank(block.records))? as u32;
        let mut slots = std::iter::successors(self.next(block * BLOCK), |slot| self.next(slot + 1));
        let slot = slots.find(|slot| has_rank(table_of(*slot).len() as u64))?;
        Some((slot, table_of(slot).draw(bits)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_occupied_slot_is_found_from_every_slot() {
        let (mut occupancy, occupied) = (Occupancy::new(300), [0, 63, 64, 130, 299]);
        assert_eq!(occupancy.next(0), None);
        occupied.iter().for_each(|slot| occupancy.add(*slot, 1));
        occupancy.add(200, 1);
        occupancy.remove(200, &Table::new(0));
        assert!(occupancy.slots().eq(occupied));
        for from in 0..400 {
            assert_eq!(occupancy.next(from), occupied.into_iter().find(|slot| *slot >= from));
        }
    }
}
