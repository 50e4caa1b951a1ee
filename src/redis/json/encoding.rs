//! The stored layout of a document. Logs, snapshots and backups contain it, so it must never change.
//!
//! ```text
//!   tag u8    bits 5-7: the type
//!             bits 0-4: the size of the payload up to 28; or 29, 30, 31 if the next fields have 1, 2, 4 bytes
//!   size      of the payload, unless the tag has it
//!   count     of the items or members; only in arrays and objects, whose tag never has the size
//!   payload   0 null, 1 false, 2 true   none; these types with a payload are reserved
//!             3 integer                 two's complement in 1 to 8 bytes, or 9 bytes above `i64::MAX`
//!             4 float                   IEEE 754 in 8 bytes, or in 4 if that is exact
//!             5 string                  UTF-8 without escapes
//!             6 array                   the items
//!             7 object                  for each member a string and a value, in the order of insertion
//! ```
//! Numbers are little-endian. Each field has the fewest bytes possible, so a document has only one encoding. No value
//! holds an offset, so a change affects only the value itself and the headers of the values around it.

pub(crate) const NULL: u8 = 0;
pub(crate) const FALSE: u8 = 1;
pub(crate) const TRUE: u8 = 2;
pub(crate) const INTEGER: u8 = 3;
pub(crate) const FLOAT: u8 = 4;
pub(crate) const STRING: u8 = 5;
pub(crate) const ARRAY: u8 = 6;
pub(crate) const OBJECT: u8 = 7;

pub(crate) const HEADER_SIZE_MAX: usize = 9;
const INLINE_SIZE_MAX: usize = 28;
const ONE_BYTE: u8 = 29;
const TWO_BYTES: u8 = 30;
const FOUR_BYTES: u8 = 31;

/// The fields before a payload.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Header {
    pub(crate) kind: u8,
    pub(crate) size: usize,
    pub(crate) count: usize,
}

impl Header {
    /// Reads the header at the start of `bytes`. Also returns its own size.
    #[inline(always)]
    pub(crate) fn read(bytes: &[u8]) -> Option<(Self, usize)> {
        let (tag, rest) = bytes.split_first()?;
        let (kind, low) = (tag >> 5, tag & 31);
        if low < ONE_BYTE {
            return Some((Self { kind, size: usize::from(low), count: 0 }, 1));
        }
        let width = 1 << (low - ONE_BYTE);
        let field = |bytes: &[u8]| match low {
            ONE_BYTE => bytes.first().map(|byte| usize::from(*byte)),
            TWO_BYTES => bytes.first_chunk().map(|bytes| usize::from(u16::from_le_bytes(*bytes))),
            _ => bytes.first_chunk().map(|bytes| u32::from_le_bytes(*bytes) as usize),
        };
        let size = field(rest)?;
        if kind < ARRAY {
            return Some((Self { kind, size, count: 0 }, 1 + width));
        }
        Some((Self { kind, size, count: field(&rest[width..])? }, 1 + 2 * width))
    }

    #[inline(always)]
    pub(crate) fn write(self, out: &mut Vec<u8>) {
        if self.kind < ARRAY && self.size <= INLINE_SIZE_MAX {
            out.push(self.kind << 5 | self.size as u8);
        } else {
            let (bytes, used) = self.with_fields();
            out.extend_from_slice(&bytes[..used]);
        }
    }

    /// Encodes a header whose size is not in the tag. Also returns the number of bytes used.
    fn with_fields(self) -> ([u8; 16], usize) {
        let (low, width) = match self.size {
            0..=0xff => (ONE_BYTE, 1),
            0x100..=0xffff => (TWO_BYTES, 2),
            _ => (FOUR_BYTES, 4),
        };
        let fields = self.size as u128 | (self.count as u128) << (8 * width);
        let bytes = (fields << 8 | u128::from(self.kind << 5 | low)).to_le_bytes();
        (bytes, if self.kind < ARRAY { 1 + width } else { 1 + 2 * width })
    }
}

/// Returns the size of the whole document that begins with `start`, or `None` if `start` ends within the header.
#[inline]
#[must_use]
pub fn encoded_size(start: &[u8]) -> Option<usize> {
    let (header, header_size) = Header::read(start)?;
    header_size.checked_add(header.size)
}

/// Reserves room for the header of an array or object, and returns its offset for [`close`].
#[inline]
pub(crate) fn open(out: &mut Vec<u8>) -> usize {
    out.extend_from_slice(&[0; HEADER_SIZE_MAX]);
    out.len() - HEADER_SIZE_MAX
}

/// Ends the array or object that was opened at `start`. Only a payload of less than 64 KiB has to move.
pub(crate) fn close(kind: u8, count: usize, start: usize, out: &mut Vec<u8>) {
    let size = out.len() - start - HEADER_SIZE_MAX;
    let (bytes, used) = Header { kind, size, count }.with_fields();
    out[start..start + HEADER_SIZE_MAX].copy_from_slice(&bytes[..HEADER_SIZE_MAX]);
    out.drain(start + used..start + HEADER_SIZE_MAX);
}

#[inline(always)]
pub(crate) fn write_scalar(kind: u8, payload: &[u8], out: &mut Vec<u8>) {
    Header { kind, size: payload.len(), count: 0 }.write(out);
    out.extend_from_slice(payload);
}

#[inline]
pub(crate) fn write_integer(integer: i128, out: &mut Vec<u8>) {
    let magnitude = if integer < 0 { !integer } else { integer };
    let size = (i128::BITS - magnitude.leading_zeros()) as usize / 8 + 1;
    write_scalar(INTEGER, &integer.to_le_bytes()[..size], out);
}

#[inline]
pub(crate) fn write_float(float: f64, out: &mut Vec<u8>) {
    if f64::from(float as f32) == float {
        write_scalar(FLOAT, &(float as f32).to_le_bytes(), out);
    } else {
        write_scalar(FLOAT, &float.to_le_bytes(), out);
    }
}
