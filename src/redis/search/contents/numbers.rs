//! The numbers of a NUMERIC field, or the cells of a GEO field: by document, and sorted by value.
//!
//! A number is kept as an integer with the same order. NaN is never stored.

use crate::tables::{column::Column, sorted::Sorted};

const SIGN: u64 = 1 << 63;

/// The two halves of a number, and the document. A `u64` would add four bytes of padding.
type Entry = [u32; 3];

#[derive(Clone, Debug, Default)]
pub(crate) struct Numbers {
    pub(super) column: Column,
    sorted: Sorted<Entry>,
    len: usize,
}

impl Numbers {
    pub(crate) fn memory(&self) -> usize {
        // A quarter more for the unused capacity of the blocks.
        self.len * size_of::<Entry>() * 5 / 4 + self.column.lists_size()
    }

    pub(crate) fn push(&mut self, doc: u32, number: f64) {
        let value = to_ordered(number);
        let entry = entry(value, doc);
        self.sorted.insert(entry, &|other| *other < entry);
        self.len += 1;
        self.column.push(doc, value);
    }

    /// Removes the last number of a document. Returns false if it has none.
    pub(crate) fn pop(&mut self, doc: u32) -> bool {
        let Some(value) = self.column.pop(doc) else { return false };
        self.sorted.remove(&|other| *other < entry(value, doc));
        self.len -= 1;
        true
    }

    #[inline]
    pub(crate) fn of(&self, doc: u32) -> impl Iterator<Item = f64> {
        self.column.get(doc).iter().copied().map(of_ordered)
    }

    pub(crate) fn count(&self, min: f64, max: f64) -> usize {
        self.slices(min, max).map(<[Entry]>::len).sum()
    }

    /// Returns the numbers from `min` to `max`, with their documents.
    pub(crate) fn range(&self, min: f64, max: f64) -> impl Iterator<Item = (f64, u32)> {
        let entries = self.slices(min, max).flatten();
        entries.map(|&[high, low, doc]| (of_ordered(u64::from(high) << 32 | u64::from(low)), doc))
    }

    fn slices(&self, min: f64, max: f64) -> impl Iterator<Item = &[Entry]> {
        let (first, last) = (entry(to_ordered(min), 0), entry(to_ordered(max), u32::MAX));
        self.sorted.range(&|other| *other < first, &|other| *other <= last)
    }
}

const fn entry(value: u64, doc: u32) -> Entry {
    [(value >> 32) as u32, value as u32, doc]
}

fn to_ordered(number: f64) -> u64 {
    // The addition turns -0 into 0.
    let bits = (number + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

const fn of_ordered(value: u64) -> f64 {
    f64::from_bits(if value & SIGN == 0 { !value } else { value & !SIGN })
}
