//! A document is stored in chunks, so that a small change rewrites only a few of them.
//!
//! The document is the concatenation of its chunks, and the first chunk holds at least the root's header. A reader may
//! assume nothing else: the sizes below are not part of the stored layout.

use std::{iter::from_fn, ops::Range};

use crate::editor::{Patch, spliced};

/// The usual size of a chunk in bytes. Four chunks fill a leaf of the store.
const SIZE: usize = 1016;
/// A chunk is split above this size. The store keeps one such chunk in the record of its key.
const SIZE_MAX: usize = SIZE * 3 / 2;
/// A chunk that shrinks below this size is joined with the next one.
const SIZE_MIN: usize = SIZE / 4;

/// Consecutive chunks, and the bytes that replace them.
#[derive(Clone, Debug)]
pub struct Rewrite {
    pub chunks: Range<usize>,
    pub bytes: Vec<u8>,
}

/// Cuts a document, or the bytes of a [`Rewrite`], into chunks.
#[inline]
pub fn split(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    from_fn(move || match bytes.len() {
        0 => None,
        size @ ..=SIZE_MAX => bytes.split_off(..size),
        _ => bytes.split_off(..SIZE),
    })
}

/// Returns the chunks that `patch` changes, in ascending order. The chunks of the document `old` have these `sizes`.
pub fn rewrites(old: &[u8], sizes: &mut dyn Iterator<Item = usize>, patch: &Patch) -> Vec<Rewrite> {
    let (mut rewrites, mut splices) = (Vec::new(), &patch.splices[..]);
    // The current run of chunks starts with the chunk `first`, covers `range`, and has the next `taken` splices.
    let (mut first, mut range, mut taken, mut growth) = (0, 0..0, 0, 0);
    for (index, size) in sizes.enumerate() {
        range.end += size;
        let is_last = range.end == old.len();
        while let Some(splice) = splices.get(taken)
            && (splice.old.start < range.end || is_last)
        {
            growth += splice.growth();
            taken += 1;
        }
        if let Some(last) = splices[..taken].last() {
            let is_small = range.len().saturating_add_signed(growth) < SIZE_MIN;
            if !is_last && (last.old.end > range.end || is_small) {
                continue;
            }
            let bytes = spliced(old, range.clone(), &splices[..taken]);
            rewrites.push(Rewrite { chunks: first..index + 1, bytes });
            splices = &splices[taken..];
        }
        (first, range.start, taken, growth) = (index + 1, range.end, 0, 0);
    }
    rewrites
}
