//! The integers of each document in one field.
//!
//! Most documents have one, which is kept in an array. A JSON document may have several.

use std::collections::BTreeMap;

use super::paged::Paged;

const NONE: u64 = 0;
const SEVERAL: u64 = u64::MAX;
/// The bytes of an entry of `Column::several`, in a B-tree that is two thirds full.
const LIST_SIZE: usize = 48;

/// No value may be 0 or `u64::MAX`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Column {
    single: Paged<u64>,
    several: BTreeMap<u32, Vec<u64>>,
    /// The number of values for which the lists in `several` have room.
    capacity: usize,
}

impl Column {
    #[inline]
    pub(crate) fn get(&self, doc: u32) -> &[u64] {
        match self.single.get(doc) {
            None | Some(&NONE) => &[],
            Some(&SEVERAL) => &self.several[&doc],
            Some(value) => std::slice::from_ref(value),
        }
    }

    /// Returns the values of a document that has some.
    pub(crate) fn get_mut(&mut self, doc: u32) -> &mut [u64] {
        match self.several.get_mut(&doc) {
            Some(values) => values,
            None => std::slice::from_mut(self.single.at_mut(doc)),
        }
    }

    pub(crate) fn push(&mut self, doc: u32, value: u64) {
        let single = self.single.at_mut(doc);
        if *single == NONE {
            *single = value;
            return;
        }
        let values = self.several.entry(doc).or_default();
        self.capacity -= values.capacity();
        if *single != SEVERAL {
            values.push(std::mem::replace(single, SEVERAL));
        }
        values.push(value);
        self.capacity += values.capacity();
    }

    pub(crate) fn pop(&mut self, doc: u32) -> Option<u64> {
        let single = self.single.take(doc);
        if single != SEVERAL {
            return (single != NONE).then_some(single);
        }
        let values = self.several.get_mut(&doc)?;
        let value = values.pop();
        if values.is_empty() {
            self.capacity -= values.capacity();
            self.several.remove(&doc);
        } else {
            *self.single.at_mut(doc) = SEVERAL;
        }
        value
    }

    /// Returns the bytes of the array, which has a place for documents without a value too.
    pub(crate) const fn array_size(&self) -> usize {
        self.single.allocated()
    }

    /// Returns the bytes of the documents with several values.
    pub(crate) fn lists_size(&self) -> usize {
        self.several.len() * LIST_SIZE + self.capacity * size_of::<u64>()
    }
}
