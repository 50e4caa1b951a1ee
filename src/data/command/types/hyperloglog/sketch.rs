//! Reads and writes the dense and the sparse encoding. Clients can write arbitrary bytes into a string, so its contents
//! are never trusted.

use super::estimate::{self, Histogram, REGISTERS};
use crate::command::{error::CommandError::Fixed, types::words::Checked};

const MAGIC: &[u8] = b"HYLL";
const HEADER_SIZE: usize = 16;
const ENCODING_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
/// The offset and the mask of the bit that marks the cached count as stale.
pub(super) const STALE_AT: usize = 15;
pub(super) const STALE: u8 = 0x80;
pub(super) const DENSE_SIZE: usize = HEADER_SIZE + REGISTERS * 6 / 8;
/// A sparse string that would be longer than this is converted to dense, as with Redis' default setting.
const SPARSE_SIZE_MAX: usize = 3000;
const SPARSE_VALUE_MAX: u8 = 32;
const NOT_A_SKETCH: &str = "WRONGTYPE Key is not a valid HyperLogLog string value.";
const CORRUPT: &str = "INVALIDOBJ Corrupted HLL object detected";

pub(super) type Registers = [u8; REGISTERS];

/// A HyperLogLog string with a valid header and, if it is dense, the right size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sketch<'a>(&'a [u8]);

/// Consecutive registers that have the same value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) value: u8,
    pub(super) len: usize,
}

impl<'a> Sketch<'a> {
    /// A sketch in which all registers are zero.
    pub(super) const EMPTY: Self = Self(b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x7f\xff");

    pub(super) fn of(bytes: &'a [u8]) -> Checked<'static, Self> {
        let fits = match bytes.get(ENCODING_AT) {
            Some(&DENSE) => bytes.len() == DENSE_SIZE,
            Some(&SPARSE) => bytes.len() >= HEADER_SIZE,
            _ => false,
        };
        if fits && bytes.starts_with(MAGIC) { Ok(Self(bytes)) } else { Err(Fixed(NOT_A_SKETCH)) }
    }

    pub(super) const fn bytes(self) -> &'a [u8] {
        self.0
    }

    pub(super) const fn is_dense(self) -> bool {
        self.0[ENCODING_AT] == DENSE
    }

    pub(super) fn count(self) -> Checked<'static, i64> {
        if let Some(cached) = self.0[..HEADER_SIZE].last_chunk()
            && self.0[STALE_AT] & STALE == 0
        {
            return Ok(i64::from_le_bytes(*cached));
        }
        let mut histogram: Histogram = [0; 64];
        if self.is_dense() {
            self.fours().flatten().for_each(|value| histogram[usize::from(value)] += 1);
        } else {
            self.runs()?.for_each(|run| histogram[usize::from(run.value)] += run.len as u32);
        }
        Ok(estimate::count(&histogram))
    }

    /// Raises each of `registers` to the value that it has in this sketch, if that is higher.
    pub(super) fn merge_into(self, registers: &mut Registers) -> Checked<'static, ()> {
        if self.is_dense() {
            for (four, own) in registers.as_chunks_mut::<4>().0.iter_mut().zip(self.fours()) {
                *four = std::array::from_fn(|at| four[at].max(own[at]));
            }
            return Ok(());
        }
        let mut at = 0;
        for Run { value, len } in self.runs()? {
            if value > 0 {
                registers[at..at + len]
                    .iter_mut()
                    .for_each(|current| *current = value.max(*current));
            }
            at += len;
        }
        Ok(())
    }

    /// For a dense sketch, returns the offset and the new contents of the three bytes that hold register `index`, or
    /// `None` if `value` does not raise it.
    pub(super) fn patch(self, (index, value): (usize, u8)) -> Option<(usize, [u8; 3])> {
        let at = HEADER_SIZE + index / 4 * 3;
        let mut four = unpack(*self.0.get(at..)?.first_chunk()?);
        (std::mem::replace(&mut four[index % 4], value) < value).then(|| (at, pack(four)))
    }

    /// For a sparse sketch, returns its bytes with the `wanted` registers raised, or `None` if none changes. `wanted`
    /// has pairs of index and value, and must be sorted. The result is dense if it does not fit the sparse encoding.
    pub(super) fn raised(self, mut wanted: &[(usize, u8)]) -> Checked<'static, Option<Vec<u8>>> {
        let (mut runs, mut at, mut is_raised) = (Vec::with_capacity(self.0.len()), 0, false);
        for Run { value, len } in self.runs()? {
            let end = at + len;
            while let [(index, new), rest @ ..] = wanted
                && *index < end
            {
                let is_highest = rest.first().is_none_or(|(next, _)| next != index);
                if is_highest && *new > value {
                    runs.extend([Run { value, len: index - at }, Run { value: *new, len: 1 }]);
                    (at, is_raised) = (index + 1, true);
                }
                wanted = rest;
            }
            runs.push(Run { value, len: end - at });
            at = end;
        }
        Ok(is_raised.then(|| self.with_runs(&runs)))
    }

    /// Encodes `runs` with this sketch's header and a stale count. The result is sparse if possible.
    pub(super) fn with_runs(self, runs: &[Run]) -> Vec<u8> {
        self.sparse_with(runs).unwrap_or_else(|| {
            let (mut registers, mut at) = ([0; REGISTERS], 0);
            for Run { value, len } in runs {
                registers[at..at + len].fill(*value);
                at += len;
            }
            self.dense_with(&registers)
        })
    }

    /// Encodes `registers` densely, with this sketch's header and a stale count.
    pub(super) fn dense_with(self, registers: &Registers) -> Vec<u8> {
        let mut bytes = self.header(DENSE, DENSE_SIZE);
        registers.as_chunks().0.iter().for_each(|four| bytes.extend(pack(*four)));
        bytes
    }

    /// Returns the runs of a sparse sketch. Fails unless they cover each register exactly once.
    pub(super) fn runs(self) -> Checked<'static, impl Iterator<Item = Run>> {
        let mut rest = &self.0[HEADER_SIZE..];
        let runs = std::iter::from_fn(move || {
            let first = *rest.split_off_first()?;
            let (value, more) = match first >> 6 {
                0 => (0, usize::from(first)),
                1 => {
                    // A truncated run is made longer than any sketch, so that the check below fails.
                    let low = rest.split_off_first().map_or(REGISTERS, |low| usize::from(*low));
                    (0, (usize::from(first & 0x3f) << 8) + low)
                }
                _ => ((first >> 2 & 0x1f) + 1, usize::from(first & 3)),
            };
            Some(Run { value, len: more + 1 })
        });
        let covered: usize = runs.clone().take(REGISTERS + 1).map(|run| run.len).sum();
        if covered == REGISTERS { Ok(runs) } else { Err(Fixed(CORRUPT)) }
    }

    fn sparse_with(self, runs: &[Run]) -> Option<Vec<u8>> {
        let mut bytes = self.header(SPARSE, HEADER_SIZE + 2 * runs.len());
        let mut runs = runs.iter().copied().filter(|run| run.len > 0).peekable();
        while let Some(Run { value, mut len }) = runs.next() {
            while let Some(same) = runs.next_if(|next| next.value == value) {
                len += same.len;
            }
            match value {
                0 if len <= 64 => bytes.push(len as u8 - 1),
                0 => bytes.extend((0x4000 | (len as u16 - 1)).to_be_bytes()),
                1..=SPARSE_VALUE_MAX => {
                    let lens = (0..len).step_by(4).map(|done| (len - done).min(4) as u8);
                    bytes.extend(lens.map(|len| 0x80 | (value - 1) << 2 | (len - 1)));
                }
                _ => return None,
            }
        }
        (bytes.len() <= SPARSE_SIZE_MAX).then_some(bytes)
    }

    fn header(self, encoding: u8, capacity: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(capacity);
        bytes.extend(&self.0[..HEADER_SIZE]);
        bytes[ENCODING_AT] = encoding;
        bytes[STALE_AT] |= STALE;
        bytes
    }

    /// Iterates over the registers of a dense sketch, four at a time.
    fn fours(self) -> impl Iterator<Item = [u8; 4]> {
        self.0[HEADER_SIZE..].as_chunks().0.iter().copied().map(unpack)
    }
}

#[inline(always)]
const fn unpack([a, b, c]: [u8; 3]) -> [u8; 4] {
    [a & 0x3f, (a >> 6 | b << 2) & 0x3f, (b >> 4 | c << 4) & 0x3f, c >> 2]
}

#[inline(always)]
const fn pack([a, b, c, d]: [u8; 4]) -> [u8; 3] {
    [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2]
}
