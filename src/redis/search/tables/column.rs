//! The integers of each document in one field.
//!
//! Most documents have one, which is kept in an array. A JSON document may have several.

use std::collections::BTreeMap;

use super::paged::Paged;

const NONE: u64 = 0;
const SEVERAL: u64 = u64::MAX;

/// No value may be 0 or `u64::MAX`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Column {
    single: Paged<u64>,
    several: BTreeMap<u32, Vec<u64>>,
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

    /// Sets the values of a document that has none.
    pub(crate) fn insert(&mut self, doc: u32, values: Vec<u64>) {
        match values[..] {
            [] => {}
            [value] => *self.single.at_mut(doc) = value,
            _ => {
                *self.single.at_mut(doc) = SEVERAL;
                self.several.insert(doc, values);
            }
        }
    }

    pub(crate) fn take(&mut self, doc: u32) -> Vec<u64> {
        match self.single.take(doc) {
            NONE => Vec::new(),
            SEVERAL => self.several.remove(&doc).unwrap_or_default(),
            value => vec![value],
        }
    }

    /// Returns the bytes beyond the eight of each value.
    pub(crate) fn overhead(&self) -> usize {
        self.several.len() * 64
    }
}
