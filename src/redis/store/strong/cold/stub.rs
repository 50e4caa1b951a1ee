//! The record that stands for a cold one. It has the key, the version and the expiry time, is flagged as a collection,
//! and has this value:
//!
//! ```text
//!   kind u8    as in a collection's record, with bit 3 set. The type is 0 for a string
//!   page u64   the number of the page that has the record
//!   index u8   its position among the records there
//!   size u32   the size of the string, or of the collection's elements
//! ```
//! Bit 3 makes the type unknown, so no code takes a stub for a collection, and no change that contains one is valid.

use crate::strong::collection::{Kind, STUB, hot_value_size};
use base::record::{Record, fields::Fields};

/// A stub takes about the size of its value divided by this number for its share of a page's bookkeeping.
const PAGE_PART: u64 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::strong) struct Stub {
    /// The first byte of the hot record's value, or 0 for a string.
    pub(in crate::strong) first: u8,
    pub(in crate::strong) page: u64,
    pub(in crate::strong) index: u8,
    pub(in crate::strong) size: u32,
}

#[inline(always)]
pub(in crate::strong) fn is_stub(record: &Record<'_>) -> bool {
    record.is_collection && matches!(record.value, Some([first, ..]) if first & STUB != 0)
}

impl Stub {
    pub(super) const SIZE: usize = 14;

    #[inline(always)]
    pub(in crate::strong) fn of(record: &Record<'_>) -> Option<Self> {
        if is_stub(record) { Self::decode(record.value?) } else { None }
    }

    #[cold]
    fn decode(value: &[u8]) -> Option<Self> {
        let mut fields = Fields::of(value);
        let (first, page) = (fields.u8()? & !STUB, fields.u64()?);
        Some(Self { first, page, index: fields.u8()?, size: fields.u32()? })
    }

    pub(in crate::strong) fn encode(self) -> [u8; Self::SIZE] {
        let mut value = [self.first | STUB; Self::SIZE];
        value[1..9].copy_from_slice(&self.page.to_le_bytes());
        value[9] = self.index;
        value[10..].copy_from_slice(&self.size.to_le_bytes());
        value
    }

    /// Returns the type of a collection, or `None` for a string.
    pub(in crate::strong) fn kind(self) -> Option<Kind> {
        Kind::of_first_byte(self.first)
    }

    /// Returns the bytes by which the hot record, with its tree, is larger than the stub.
    pub(in crate::strong) fn missing_size(self) -> u64 {
        (hot_value_size(self.first, self.size as usize) - Self::SIZE) as u64
    }

    /// Returns the bytes of memory that the stub saves.
    pub(in crate::strong) fn spared_size(self) -> u64 {
        self.missing_size() - self.missing_size() / PAGE_PART
    }
}
