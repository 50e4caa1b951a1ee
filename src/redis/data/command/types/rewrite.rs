//! Stores a string that a command has computed anew, and that is often much like the old one.

use std::ops::Range;

use crate::{store::Key, tx::Tx};

/// Number of bytes that are compared at once.
const BLOCK_SIZE: usize = 64;

/// Stores `new`, which is not empty, with the expiry time `end`. If the key holds a string that has this expiry and is
/// not longer than `new`, only the part that differs is logged, provided it is at most half of `new`.
pub(super) fn store(tx: &mut Tx<'_>, key: Key<'_>, new: &[u8], end: Option<u64>) {
    let current = tx.get(key).ok().flatten().filter(|current| current.expires_at_ms == end);
    let changed =
        current.and_then(|current| Some((current.value.len(), difference(current.value, new)?)));
    match changed.filter(|(_, part)| part.len() <= new.len() / 2) {
        Some((size, part)) => tx.splice((key, size), part.start, &new[part]),
        None => tx.put(key, new, end),
    }
}

/// Returns the range of `new` that must be written over `old` to make them equal, or `None` if `old` is longer. The
/// range is never empty, so that the write triggers WATCH.
fn difference(old: &[u8], new: &[u8]) -> Option<Range<usize>> {
    let blocks = || old.chunks(BLOCK_SIZE).zip(new.chunks(BLOCK_SIZE));
    let is_same = |(old, new): &(&[u8], &[u8])| old == new;
    let start = (blocks().take_while(is_same).count() * BLOCK_SIZE).min(new.len() - 1);
    let end = match new.len().checked_sub(old.len())? {
        0 => (blocks().len() - blocks().rev().take_while(is_same).count()) * BLOCK_SIZE,
        _ => new.len(),
    };
    Some(start..end.clamp(start + 1, new.len()))
}
