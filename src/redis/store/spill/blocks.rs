//! The free blocks of the scratch file.
//!
//! A page takes the smallest free range that it fits in, and the file grows only if there is none. Pages that are
//! written together thus mostly get adjacent blocks.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Blocks {
    /// The length of each free range, by its start. No two ranges touch, and none touches `end`.
    free: BTreeMap<u32, u32>,
    /// The same ranges as (length, start).
    by_length: BTreeSet<(u32, u32)>,
    /// The block after the last one in use.
    end: u32,
    used: u32,
}

impl Blocks {
    pub(super) const fn end(&self) -> u32 {
        self.end
    }

    pub(super) const fn used(&self) -> u32 {
        self.used
    }

    /// Returns the first of `count` adjacent blocks, or `None` if the block numbers are used up.
    pub(super) fn allocate(&mut self, count: u32) -> Option<u32> {
        let start = if let Some(&(length, start)) = self.by_length.range((count, 0)..).next() {
            self.remove(start);
            self.insert(start + count, length - count);
            start
        } else {
            let end = self.end.checked_add(count)?;
            std::mem::replace(&mut self.end, end)
        };
        self.used += count;
        Some(start)
    }

    pub(super) fn free(&mut self, mut start: u32, count: u32) {
        self.used -= count;
        let end = start + count + self.remove(start + count);
        if let Some((&before, length)) = self.free.range(..start).next_back()
            && before + length == start
        {
            self.remove(before);
            start = before;
        }
        if end == self.end {
            self.end = start;
        } else {
            self.insert(start, end - start);
        }
    }

    fn insert(&mut self, start: u32, length: u32) {
        if length > 0 {
            self.free.insert(start, length);
            self.by_length.insert((length, start));
        }
    }

    /// Removes the free range that starts at `start`, and returns its length, or 0 if there is none.
    fn remove(&mut self, start: u32) -> u32 {
        let length = self.free.remove(&start).unwrap_or(0);
        self.by_length.remove(&(length, start));
        length
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::rng::Rng;

    #[test]
    fn no_block_is_given_out_twice_and_all_come_back() {
        let (mut blocks, mut rng) = (Blocks::default(), Rng::new(1));
        let (mut held, mut used) = (Vec::new(), BTreeSet::new());
        for round in 0..20_000 {
            if round < 10_000 && rng.below(5) < 3 {
                let count = 1 + rng.below(6) as u32;
                let start = blocks.allocate(count).unwrap();
                assert!((start..start + count).all(|block| used.insert(block)));
                held.push((start, count));
            } else if !held.is_empty() {
                let (start, count) = held.swap_remove(rng.below(held.len() as u64) as usize);
                (start..start + count).for_each(|block| assert!(used.remove(&block)));
                blocks.free(start, count);
            }
            assert_eq!(blocks.used() as usize, used.len());
            assert_eq!(blocks.end(), used.last().map_or(0, |last| last + 1));
        }
        assert!(held.is_empty() && blocks.free.is_empty() && blocks.by_length.is_empty());
    }

    #[test]
    fn the_file_grows_only_if_no_free_range_fits() {
        let mut blocks = Blocks::default();
        let starts = [2, 2, 1, 1].map(|count| blocks.allocate(count).unwrap());
        assert_eq!(starts, [0, 2, 4, 5]);
        blocks.free(0, 2);
        blocks.free(2, 2);
        assert_eq!([5, 3, 1].map(|count| blocks.allocate(count).unwrap()), [6, 0, 3]);
    }
}
