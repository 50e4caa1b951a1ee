//! A few elements in one run of bytes.
//!
//! ```text
//!   the elements, one after the other
//!   where each but the first one begins, u16 each
//!   their number, u16
//! ```
//! Integers are little-endian. No elements are no bytes. Only the last element can end beyond 64 KiB.

use std::ops::Range;

/// Bytes that a pack needs for an element besides its own.
pub(super) const ELEMENT_COST: usize = 2;

#[derive(Clone, Copy, Debug, Default)]
pub struct Pack<'a> {
    data: &'a [u8],
    /// Of all elements but the first, and then their number.
    starts: &'a [[u8; 2]],
}

#[inline(always)]
const fn number(bytes: [u8; 2]) -> usize {
    u16::from_le_bytes(bytes) as usize
}

impl<'a> Pack<'a> {
    /// `bytes` are a pack.
    #[inline(always)]
    #[must_use]
    pub fn of(bytes: &'a [u8]) -> Self {
        let len = bytes.last_chunk().map_or(0, |len| number(*len));
        let (data, starts) = bytes.split_at(bytes.len() - ELEMENT_COST * len);
        Self { data, starts: starts.as_chunks().0 }
    }

    /// Whether bytes from outside are one.
    #[must_use]
    pub fn is_valid(bytes: &[u8]) -> bool {
        let len = bytes.last_chunk().map_or(0, |len| number(*len));
        if len == 0 || ELEMENT_COST * len > bytes.len() {
            return bytes.is_empty();
        }
        let pack = Pack::of(bytes);
        (0..=len).map(|at| pack.start(at)).is_sorted()
    }

    #[inline(always)]
    pub(super) const fn len(self) -> usize {
        self.starts.len()
    }

    pub(super) const fn size(self) -> usize {
        self.data.len() + ELEMENT_COST * self.len()
    }

    /// # Panics
    /// If there is no such element.
    #[inline(always)]
    pub(super) fn get(self, at: usize) -> &'a [u8] {
        &self.data[self.span(at..at + 1)]
    }

    /// How many elements are less than `probe`, if all are in order.
    #[inline]
    pub(super) fn rank_of(self, probe: &[u8]) -> usize {
        let (mut low, mut high, wanted) = (0, self.len(), prefix(probe));
        while low < high {
            let middle = low.midpoint(high);
            let (element, own) = (self.get(middle), prefix(self.get(middle)));
            if own < wanted || (own == wanted && element < probe) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Where the bytes of some elements are.
    #[inline(always)]
    pub(super) fn span(self, some: Range<usize>) -> Range<usize> {
        self.start(some.start)..self.start(some.end)
    }

    #[inline(always)]
    fn start(self, at: usize) -> usize {
        match at {
            0 => 0,
            _ if at >= self.len() => self.data.len(),
            _ => number(self.starts[at - 1]),
        }
    }
}

/// The first bytes of an element as a number. A lower one belongs to a lower element.
#[inline(always)]
pub(super) fn prefix(element: &[u8]) -> u64 {
    element.first_chunk().map_or_else(
        || element.iter().zip((0..8).rev()).map(|(byte, at)| u64::from(*byte) << (8 * at)).sum(),
        |first| u64::from_be_bytes(*first),
    )
}

/// Puts an element at a rank. It must leave each element's start below 64 KiB.
pub(super) fn insert(bytes: &mut Vec<u8>, at: usize, element: &[u8]) {
    let (old, size) = (bytes.len(), element.len());
    let (len, start) = (Pack::of(bytes).len(), Pack::of(bytes).start(at));
    // Where the start of the next element is noted. That of the last one is not.
    let noted = old - ELEMENT_COST * (len - at.saturating_sub(1));
    bytes.resize(old + size + ELEMENT_COST, 0);
    bytes.copy_within(noted..old, noted + size + ELEMENT_COST);
    bytes.copy_within(start..noted, start + size);
    bytes[start..][..size].copy_from_slice(element);
    let (starts, _) = bytes[noted + size..].as_chunks_mut();
    starts[0] = (start as u16).to_le_bytes();
    shift(&mut starts[usize::from(at > 0)..], size as u16, len + 1);
}

/// Takes out some elements.
pub(super) fn remove(bytes: &mut Vec<u8>, some: Range<usize>) {
    let (old, pack) = (bytes.len(), Pack::of(bytes));
    let (len, span, data) = (pack.len(), pack.span(some.clone()), pack.data.len());
    if some.len() == len {
        return bytes.clear();
    }
    // The new first element needs no start, so its start goes in place of that of the old one.
    let noted = data + ELEMENT_COST * some.start.saturating_sub(1);
    let after = noted + ELEMENT_COST * some.len();
    bytes.copy_within(span.end..noted, span.start);
    bytes.copy_within(after..old, noted - span.len());
    bytes.truncate(old - span.len() - ELEMENT_COST * some.len());
    let (starts, _) = bytes[noted - span.len()..].as_chunks_mut();
    shift(starts, (span.len() as u16).wrapping_neg(), len - some.len());
}

/// Moves these starts, and writes the number of elements that ends them.
#[inline]
fn shift(starts: &mut [[u8; 2]], by: u16, len: usize) {
    let Some((count, starts)) = starts.split_last_mut() else { return };
    for start in starts {
        *start = u16::from_le_bytes(*start).wrapping_add(by).to_le_bytes();
    }
    *count = (len as u16).to_le_bytes();
}

/// A new pack of some elements of each of these.
pub(super) fn joined(parts: &[(Pack<'_>, Range<usize>)]) -> Vec<u8> {
    let len: usize = parts.iter().map(|(_, some)| some.len()).sum();
    let size: usize = parts.iter().map(|(pack, some)| pack.span(some.clone()).len()).sum();
    let mut bytes = Vec::with_capacity(size + ELEMENT_COST * len);
    parts.iter().for_each(|(pack, some)| bytes.extend(&pack.data[pack.span(some.clone())]));
    let sizes = parts.iter().flat_map(|(pack, some)| some.clone().map(|at| pack.get(at).len()));
    let mut start = 0;
    for (at, size) in sizes.enumerate() {
        start += size;
        bytes.extend((if at + 1 == len { len } else { start } as u16).to_le_bytes());
    }
    bytes
}
