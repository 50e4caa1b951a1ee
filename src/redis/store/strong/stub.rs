//! The record that stands for a cold one. It has the key, the version and the expiry time, is flagged as a collection,
//! and has this value:
//!
//! ```text
//!   kind u8    as in a collection's record, with bit 3 set. The type is 0 for a string
//!   page u64   the number of the page that has the record
//!   index u8   its position among the records there
//!   head u8    the size of the hot record's value without its string or elements
//!   size u32   the size of the string, or of the collection's elements
//! ```
//! Bit 3 makes the type unknown, so no code takes a stub for a collection, and no change that contains one is valid.

use base::record::{Record, fields::Fields};

/// The bit of a value's first byte that marks a stub.
pub(super) const STUB: u8 = 1 << 3;
/// A stub takes about the size of its value divided by this number for its share of a page's bookkeeping.
const PAGE_PART: u64 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stub {
    /// The first byte of the hot record's value, or 0 for a string.
    pub(super) first: u8,
    pub(super) page: u64,
    pub(super) index: u8,
    pub(super) head_size: u8,
    pub(super) size: u32,
}

#[inline(always)]
pub(super) fn is_stub(record: &Record<'_>) -> bool {
    record.is_collection && matches!(record.value, Some([first, ..]) if first & STUB != 0)
}

impl Stub {
    const SIZE: usize = 15;

    #[inline(always)]
    pub(super) fn of(record: &Record<'_>) -> Option<Self> {
        if is_stub(record) { Self::decode(record.value?) } else { None }
    }

    #[cold]
    fn decode(value: &[u8]) -> Option<Self> {
        let mut fields = Fields::of(value);
        let (first, page) = (fields.u8()? & !STUB, fields.u64()?);
        Some(Self {
            first,
            page,
            index: fields.u8()?,
            head_size: fields.u8()?,
            size: fields.u32()?,
        })
    }

    pub(super) fn encode(self) -> [u8; Self::SIZE] {
        let mut value = [self.first | STUB; Self::SIZE];
        value[1..9].copy_from_slice(&self.page.to_le_bytes());
        (value[9], value[10]) = (self.index, self.head_size);
        value[11..].copy_from_slice(&self.size.to_le_bytes());
        value
    }

    /// Returns the bytes by which the hot record, with its tree, is larger than the stub.
    pub(super) fn missing_size(self) -> u64 {
        u64::from(self.head_size) + u64::from(self.size) - Self::SIZE as u64
    }

    /// Returns the bytes of memory that the stub saves.
    pub(super) fn spared_size(self) -> u64 {
        self.missing_size() - self.missing_size() / PAGE_PART
    }
}
