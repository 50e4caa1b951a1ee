//! Skips arrays that were refused.

use super::number::{Number, number_line};
use crate::limits::Limits;

/// The size of the shortest element: `$0\r\n\r\n`.
pub(super) const ELEMENT_SIZE_MIN: usize = 6;

/// The rest of a refused array, which is skipped as it arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Skip {
    /// Number of elements whose header has not arrived.
    missing: usize,
    /// Bytes of the current element that are still to be skipped, including its CRLF.
    bytes_to_skip: usize,
    /// Bytes that the remaining elements may still declare within the limit.
    allowed: usize,
}

/// The result of feeding input to a [`Skip`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skipped {
    /// The end of the array can't be found, or is too far away.
    Lost,
    /// The next request begins after this many bytes.
    Done(usize),
    /// This many bytes belong to the array, and more are to come. 0 if a header is incomplete.
    More(usize),
}

impl Skip {
    /// Starts to skip an array with `missing` elements left. Returns `None` if even empty elements would exceed the
    /// limit.
    pub(super) fn new(missing: usize, limits: &Limits) -> Option<Self> {
        let allowed =
            limits.request_skipped_max.checked_sub(missing.checked_mul(ELEMENT_SIZE_MIN)?)?;
        Some(Self { missing, bytes_to_skip: 0, allowed })
    }

    pub fn take(&mut self, buf: &[u8]) -> Skipped {
        let mut pos = 0;
        loop {
            let passed = self.bytes_to_skip.min(buf.len() - pos);
            self.bytes_to_skip -= passed;
            pos += passed;
            if self.bytes_to_skip > 0 {
                return Skipped::More(pos);
            }
            if self.missing == 0 {
                return Skipped::Done(pos);
            }
            match buf.get(pos) {
                Some(b'$') => {}
                Some(_) => return Skipped::Lost,
                None => return Skipped::More(pos),
            }
            let (size, next) = match number_line(buf, pos + 1) {
                Number::Incomplete => return Skipped::More(pos),
                Number::Invalid | Number::Overlong => return Skipped::Lost,
                Number::Valid { value, next } => (usize::try_from(value).ok(), next),
            };
            let Some(size) = size.filter(|size| *size <= self.allowed) else {
                return Skipped::Lost;
            };
            self.allowed -= size;
            self.bytes_to_skip = size + 2;
            self.missing -= 1;
            pos = next;
        }
    }
}
