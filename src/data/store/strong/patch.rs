//! A change of a part of a record. A large record takes it in its place, so that it costs what it changes.

use std::ops::Range;

use base::record::{Encoded, Record, fields::Fields};

/// Where an encoded record has the size of its value.
const VALUE_SIZE: Range<usize> = 3..7;
/// A value that grows gets room for one part in so many more, so that a run of appends seldom moves it.
const SPARE_PART: usize = 8;

#[derive(Clone, Copy, Debug)]
pub(super) struct Patch<'a> {
    /// The record afterwards. Of the value it has only the bytes that are written at `offset`.
    pub(super) part: Record<'a>,
    pub(super) offset: usize,
    /// Of the value afterwards. Zeros fill what is neither old nor written.
    pub(super) size: usize,
}

impl<'a> Patch<'a> {
    /// Bytes of the record afterwards.
    pub(super) fn encoded_size(&self) -> usize {
        self.part.encoded_size() - self.bytes().len() + self.size
    }

    /// The patch that brings back `held` after this one, which must not shorten the value.
    pub(super) fn inverse<'h>(&self, held: Record<'h>) -> Patch<'h> {
        let value = held.value.unwrap_or_default();
        let [offset, end] =
            [self.offset, self.offset + self.bytes().len()].map(|at| at.min(value.len()));
        Patch {
            part: Record { value: Some(&value[offset..end]), ..held },
            offset,
            size: value.len(),
        }
    }

    /// Applies it to the value that is the end of `bytes`, from `start` on.
    pub(super) fn apply_to_value(&self, bytes: &mut Vec<u8>, start: usize) {
        bytes.resize(start + self.size, 0);
        bytes[start + self.offset..][..self.bytes().len()].copy_from_slice(self.bytes());
    }

    /// Applies it to an encoded record whose value has `old_size` bytes.
    pub(super) fn apply_to_record(&self, bytes: &mut Vec<u8>, old_size: usize) {
        let mut head = Vec::new();
        Record { value: Some(&[]), ..self.part }.encode(&mut head);
        head[VALUE_SIZE].copy_from_slice(&(self.size as u32).to_le_bytes());
        let (start, most) = (head.len(), head.len() + self.size.max(old_size));
        if most > bytes.capacity() {
            let spare = if self.size > old_size { old_size / SPARE_PART } else { 0 };
            bytes.reserve_exact(most + spare - bytes.len());
        }
        bytes.splice(..bytes.len() - old_size, head);
        self.apply_to_value(bytes, start);
        if self.size < old_size {
            bytes.shrink_to(bytes.len() + self.size / SPARE_PART);
        }
    }

    /// For undo, which never leaves the memory of its node.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        [self.offset, self.size].iter().for_each(|n| out.extend((*n as u32).to_le_bytes()));
        self.part.encode(out);
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut fields = Fields::of(bytes);
        let (offset, size) = (fields.u32()? as usize, fields.u32()? as usize);
        let part = Encoded::at_start_of(fields.rest()?).record();
        Some(Self { part, offset, size })
    }

    fn bytes(&self) -> &'a [u8] {
        self.part.value.unwrap_or_default()
    }
}
