//! Finds a place among elements that are in the order of their bytes.
//!
//! A search waits for memory more than it compares. But hashes are spread evenly, and so are most scores and ids within
//! one node. So the first bytes of a node and of the next one tell about where to look, and that is looked at first.

use std::{hint::select_unpredictable, ops::Range};

/// What is looked for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe<'a> {
    bytes: &'a [u8],
    prefix: u64,
}

/// A place in a node, from 0 at its start to [`Guess::WHOLE`] at its end. A wrong one costs only time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Guess(usize);

/// The first bytes of an element as a number. A lower one belongs to a lower element.
#[inline(always)]
pub(super) fn prefix(element: &[u8]) -> u64 {
    if let Some(first) = element.first_chunk() {
        return u64::from_be_bytes(*first);
    }
    element.iter().zip((0..8).rev()).map(|(byte, at)| u64::from(*byte) << (8 * at)).sum()
}

impl<'a> Probe<'a> {
    #[inline(always)]
    pub(super) fn of(bytes: &'a [u8]) -> Self {
        Self { bytes, prefix: prefix(bytes) }
    }

    /// Whether an element with this prefix is less. Its bytes are seldom asked for.
    #[inline(always)]
    pub(super) fn is_above<'e>(self, prefix: u64, element: impl FnOnce() -> &'e [u8]) -> bool {
        if prefix == self.prefix { element() < self.bytes } else { prefix < self.prefix }
    }

    /// Where it would be among prefixes that are spread evenly over a range.
    #[inline(always)]
    pub(super) fn guess(self, all: &Range<u64>) -> Guess {
        let step = all.end.wrapping_sub(all.start) / Guess::WHOLE as u64 + 1;
        Guess((self.prefix.wrapping_sub(all.start) / step).min(Guess::WHOLE as u64) as usize)
    }
}

impl Guess {
    const WHOLE: usize = 256;

    /// The place among so many elements or bytes.
    #[inline(always)]
    pub(super) const fn among(self, count: usize) -> usize {
        self.0 * count / Self::WHOLE
    }

    /// How many of `len` elements are less than a probe. It begins with the `width` that are around the guess.
    #[inline(always)]
    pub(super) fn count(self, len: usize, width: usize, is_less: impl Fn(usize) -> bool) -> usize {
        let start = self.among(len).saturating_sub(width / 2).min(len.saturating_sub(width));
        let end = len.min(start + width);
        let some = if start > 0 && !is_less(start - 1) {
            0..start - 1
        } else if end < len && is_less(end) {
            end + 1..len
        } else {
            start..end
        };
        bisect(some, is_less)
    }
}

/// The first rank of these whose element is not less than a probe, or their end.
#[inline(always)]
pub(super) fn bisect(mut some: Range<usize>, is_less: impl Fn(usize) -> bool) -> usize {
    while !some.is_empty() {
        let middle = (some.start + some.end) / 2;
        some = select_unpredictable(is_less(middle), middle + 1..some.end, some.start..middle);
    }
    some.start
}
