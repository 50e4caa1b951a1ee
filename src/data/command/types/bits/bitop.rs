//! The commands that scan whole strings: BITOP and BITPOS.

use std::{collections::BTreeMap, ops::Range};

use crate::{
    command::{
        error::CommandError::{self, Fixed},
        types::words::{Checked, Done, Reply, count, is, key, number, word},
    },
    store::Key,
    tx::Tx,
};
use base::proto::Args;

/// Number of bytes that are compared at once.
const BLOCK_SIZE: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    And,
    Not,
    Or,
    Xor,
}

pub(super) fn bitop<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let operator = Operator::parse(word(args, 1))?;
    if operator == Operator::Not && args.len() > 4 {
        return Err(Fixed("ERR BITOP NOT must be called with a single source key."));
    }
    let (target, mut size, mut sources) = (key(tx, args, 2)?, 0, BTreeMap::new());
    for at in 3..args.len() {
        let source = key(tx, args, at)?;
        size = size.max(tx.read_part(source)?.map_or(0, |current| current.value.len()));
        // Each source is read at most once: a repeat changes nothing in AND and OR, and cancels the source in XOR.
        let counts: &mut bool = sources.entry(source.bytes).or_default();
        *counts = !*counts || operator != Operator::Xor;
    }
    sources.retain(|_, counts| *counts);
    let mut result = Vec::with_capacity(size);
    for (at, source) in sources.into_keys().enumerate() {
        let source = tx.get(tx.key(source))?.map_or(&[][..], |current| current.value);
        operator.combine(&mut result, source, at == 0);
    }
    result.resize(size, 0);
    store(tx, target, &result);
    count(size, reply)
}

/// Stores `new` under `key`. If the key holds a string that has no expiry and is not longer than `new`, only the part
/// that differs is logged, provided it is at most half of `new`.
fn store(tx: &mut Tx<'_>, key: Key<'_>, new: &[u8]) {
    if new.is_empty() {
        tx.delete(key);
        return;
    }
    let current = tx.get(key).ok().flatten().filter(|current| current.expires_at_ms.is_none());
    let changed =
        current.and_then(|current| Some((current.value.len(), difference(current.value, new)?)));
    match changed.filter(|(_, part)| part.len() <= new.len() / 2) {
        Some((size, part)) => tx.splice((key, size), part.start, &new[part]),
        None => tx.put(key, new, None),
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

impl Operator {
    fn parse<'a>(text: &[u8]) -> Checked<'a, Self> {
        let all = [("and", Self::And), ("not", Self::Not), ("or", Self::Or), ("xor", Self::Xor)];
        let found = all.into_iter().find(|(name, _)| is(text, name));
        found.map(|(_, operator)| operator).ok_or(CommandError::Syntax)
    }

    /// Combines `source` into `result`. Both count as padded with zeros, so the work is bounded by the size of
    /// `source`.
    fn combine(self, result: &mut Vec<u8>, source: &[u8], is_first: bool) {
        let (common, more) = source.split_at(source.len().min(result.len()));
        let pairs = result.iter_mut().zip(common);
        match self {
            Self::And => pairs.for_each(|(byte, other)| *byte &= other),
            Self::Not => return result.extend(source.iter().map(|byte| !byte)),
            Self::Or => pairs.for_each(|(byte, other)| *byte |= other),
            Self::Xor => pairs.for_each(|(byte, other)| *byte ^= other),
        }
        if self == Self::And && !is_first {
            result.truncate(source.len());
        } else {
            result.extend_from_slice(more);
        }
    }
}

pub(super) fn bitpos<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let wants_one = match number(args, 2)? {
        bit @ (0 | 1) => bit == 1,
        _ => return Err(Fixed("ERR The bit argument must be 1 or 0.")),
    };
    let start = match args.len() {
        3 => 0,
        4..=6 => number(args, 3)?,
        _ => return Err(CommandError::Syntax),
    };
    let unit = match args.get(5) {
        Some(unit) if is(unit, "bit") => 1,
        Some(unit) if !is(unit, "byte") => return Err(CommandError::Syntax),
        _ => 8,
    };
    let end = (args.len() > 4).then(|| number(args, 4)).transpose()?;
    let Some(value) = tx.read_part(key(tx, args, 1)?)?.map(|current| current.value) else {
        reply.integer(if wants_one { -1 } else { 0 });
        return Ok(());
    };
    let places = value.len() * 8 / unit;
    let place = |at: i64| if at < 0 { (at + places as i64).max(0) } else { at } as usize;
    let bits = place(start).min(places) * unit..(place(end.unwrap_or(-1)) + 1).min(places) * unit;
    // Without an explicit end, the string counts as followed by zeros.
    let behind = (!wants_one && end.is_none() && !bits.is_empty()).then_some(bits.end);
    let found = find(value, bits.clone(), wants_one).or(behind);
    tx.charge(0, found.unwrap_or(bits.end).saturating_sub(bits.start) / 8);
    reply.integer(found.map_or(-1, |at| at as i64));
    Ok(())
}

/// Returns the position of the first bit in `bits` that is 1 if `wants_one`, or else 0. The range must lie within the
/// string.
fn find(value: &[u8], bits: Range<usize>, wants_one: bool) -> Option<usize> {
    let (first, other) = (bits.start / 8, if wants_one { 0 } else { u8::MAX });
    let (head, rest) = value.get(first..bits.end.div_ceil(8))?.split_first()?;
    let (at, wanted) = match (head ^ other) & (u8::MAX >> (bits.start % 8)) {
        0 => {
            let blocks = rest.as_chunks().0.iter();
            let skipped = blocks.take_while(|block| **block == [other; BLOCK_SIZE]).count();
            let mut bytes = rest.iter().enumerate().skip(skipped * BLOCK_SIZE);
            let (at, byte) = bytes.find(|(_, byte)| **byte != other)?;
            (first + 1 + at, byte ^ other)
        }
        wanted => (first, wanted),
    };
    Some(at * 8 + wanted.leading_zeros() as usize).filter(|found| *found < bits.end)
}
