//! The queue of small records that a snapshot has saved before they changed.
//!
//! Under heavy writes it grows to a large part of the data. So it consists of blocks: a record is never moved, and the
//! memory of a block that has been read is soon reused for another.

use std::collections::VecDeque;

use super::change::StrongDb;
use base::record::{Encoded, Record};

/// The largest block in bytes. The first blocks are smaller, so that a few records take little memory.
const BLOCK_SIZE_MAX: usize = 64 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct SavedRecords {
    /// Each block has at least one unread record. An encoded record is preceded by its database (u8).
    blocks: VecDeque<Vec<u8>>,
    /// The bytes of the first block that have been read.
    read: usize,
    /// The capacity of all blocks.
    memory: usize,
}

impl SavedRecords {
    pub(super) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    pub(super) const fn memory(&self) -> usize {
        self.memory
    }

    pub(super) fn push(&mut self, db: StrongDb, encoded: &[u8]) {
        let size = 1 + encoded.len();
        if self.blocks.back().is_none_or(|last| last.capacity() - last.len() < size) {
            let block = Vec::with_capacity(self.memory.min(BLOCK_SIZE_MAX).max(size));
            self.memory += block.capacity();
            self.blocks.push_back(block);
        }
        let last = self.blocks.back_mut().expect("a block has room");
        last.push(db.number());
        last.extend_from_slice(encoded);
    }

    /// Removes records, oldest first, and passes them to `show`, which returns the cost of each, until `budget` is used
    /// up. Returns their cost.
    pub(super) fn take(
        &mut self,
        budget: usize,
        mut show: impl FnMut(StrongDb, Record<'_>) -> usize,
    ) -> usize {
        let mut cost = 0;
        while cost < budget
            && let Some(first) = self.blocks.front()
        {
            let db = StrongDb::stored(first[self.read]).expect("a database was written there");
            let encoded = Encoded::at_start_of(&first[self.read + 1..]);
            cost += show(db, encoded.record());
            self.read += 1 + encoded.bytes().len();
            if self.read == first.len() {
                (self.read, self.memory) = (0, self.memory - first.capacity());
                self.blocks.pop_front();
            }
        }
        cost
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::record::{Db, NodeId, Version};

    #[test]
    fn records_come_back_in_order_and_memory_follows_what_is_unread() {
        let (mut saved, mut expected) = (SavedRecords::default(), VecDeque::new());
        let mut unread = 0;
        for round in 0..4000_usize {
            if round < 3000 {
                let db = StrongDb::new((round % StrongDb::COUNT) as u8).expect("a database");
                let (value, mut encoded) = (vec![round as u8; round * 37 % 2000], Vec::new());
                let record = Record {
                    db: Db::STRONG,
                    key: &round.to_le_bytes(),
                    version: Version::at(1, NodeId(0), 1),
                    expires_at_ms: None,
                    value: Some(&value),
                    is_collection: false,
                };
                record.encode(&mut encoded);
                saved.push(db, &encoded);
                unread += encoded.len();
                expected.push_back((db, encoded));
            }
            saved.take(if round < 3000 { round % 2 } else { 3 }, |db, record| {
                let mut encoded = Vec::new();
                record.encode(&mut encoded);
                unread -= encoded.len();
                assert_eq!(Some((db, encoded)), expected.pop_front());
                1
            });
            assert!((unread..=unread + unread / 16 + 2 * BLOCK_SIZE_MAX).contains(&saved.memory()));
        }
        assert!(saved.is_empty() && expected.is_empty());
        assert_eq!(saved.memory(), 0);
    }
}
