//! Finds a position among elements that are sorted bytewise.
//!
//! A search spends more time waiting for memory than comparing. But hashes are spread evenly, and so are most scores
//! and ids within one tree node. So the search interpolates between the first bytes of a node and those of the next
//! node, and looks around that guess first.

use std::{hint::select_unpredictable, ops::Range};

/// The byte string that is searched for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe<'a> {
    bytes: &'a [u8],
    prefix: u64,
}

/// A guessed position in a tree node, from 0 at its start to [`Guess::WHOLE`] at its end. A wrong guess only costs
/// time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Guess(usize);

/// Returns the first eight bytes of an element as a number. A lower number implies a lower element.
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

    /// Whether the element with this prefix is less than the probe. `element` is called only if the prefixes are equal.
    #[inline(always)]
    pub(super) fn is_above<'e>(self, prefix: u64, element: impl FnOnce() -> &'e [u8]) -> bool {
        if prefix == self.prefix { element() < self.bytes } else { prefix < self.prefix }
    }

    /// Guesses the probe's position, assuming that prefixes are spread evenly over the range `all`.
    #[inline(always)]
    pub(super) fn guess(self, all: &Range<u64>) -> Guess {
        let step = all.end.wrapping_sub(all.start) / Guess::WHOLE as u64 + 1;
        Guess((self.prefix.wrapping_sub(all.start) / step).min(Guess::WHOLE as u64) as usize)
    }
}

impl Guess {
    const WHOLE: usize = 256;

    /// Scales the guess to an index among `count` elements or bytes.
    #[inline(always)]
    pub(super) const fn among(self, count: usize) -> usize {
        self.0 * count / Self::WHOLE
    }

    /// Returns how many of `len` sorted elements satisfy `is_less`. Tries the `width` elements around the guess first.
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

/// Returns the first rank in `some` for which `is_less` is false, or the end of the range.
#[inline(always)]
pub(super) fn bisect(mut some: Range<usize>, is_less: impl Fn(usize) -> bool) -> usize {
    while !some.is_empty() {
        let middle = (some.start + some.end) / 2;
        some = select_unpredictable(is_less(middle), middle + 1..some.end, some.start..middle);
    }
    some.start
}
