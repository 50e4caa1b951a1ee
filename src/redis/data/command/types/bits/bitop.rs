//! The commands that scan whole strings: BITOP and BITPOS.

use std::{collections::BTreeMap, ops::Range};

use crate::{
    command::{
        error::CommandError::{self, Fixed},
        types::{
            rewrite::store,
            words::{Checked, Done, Reply, count, is, key, number, word},
        },
    },
    tx::Tx,
};
use base::proto::Args;

/// Number of bytes that are compared at once.
const BLOCK_SIZE: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    And,
    /// The bits of the first source that another one has too.
    AndOr,
    /// The bits of the first source that no other one has.
    Diff,
    /// The bits of the other sources that the first one does not have.
    Diff1,
    Not,
    /// The bits that exactly one source has.
    One,
    Or,
    Xor,
}

const OPERATORS: [(&str, Operator); 8] = [
    ("AND", Operator::And),
    ("ANDOR", Operator::AndOr),
    ("DIFF", Operator::Diff),
    ("DIFF1", Operator::Diff1),
    ("NOT", Operator::Not),
    ("ONE", Operator::One),
    ("OR", Operator::Or),
    ("XOR", Operator::Xor),
];

pub(super) fn bitop<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let operator = Operator::parse(args)?;
    let (target, mut size, mut sources) = (key(tx, args, 2)?, 0, BTreeMap::<_, usize>::new());
    for at in 3..args.len() {
        let source = key(tx, args, at)?;
        size = size.max(tx.read_part(source)?.map_or(0, |current| current.value.len()));
        if at > 3 || !operator.sets_first_apart() {
            *sources.entry(source.bytes).or_default() += 1;
        }
    }
    // The result is logged and stored, and ONE needs a second buffer.
    tx.meter.allocate_each(size, 3 + usize::from(operator == Operator::One))?;
    let (mut result, mut repeated) = (Vec::with_capacity(size), Vec::new());
    for (at, (source, times)) in sources.into_iter().enumerate() {
        let source = tx.get(tx.key(source))?.map_or(&[][..], |current| current.value);
        for _ in 0..operator.passes(times) {
            if operator == Operator::One {
                add_common(&mut repeated, &result, source);
            }
            operator.combine(&mut result, source, at == 0);
        }
    }
    result.resize(size, 0);
    if operator.sets_first_apart() {
        let first = tx.get(key(tx, args, 3)?)?.map_or(&[][..], |current| current.value);
        operator.apply_first(&mut result, first);
    }
    result.iter_mut().zip(repeated).for_each(|(byte, repeated)| *byte &= !repeated);
    if result.is_empty() {
        tx.delete(target);
    } else {
        tx.notify_if_overwritten(target, None);
        store(tx, target, &result, None);
    }
    count(size, reply)
}

/// Sets the bits in `common` that both `one` and `other` have.
fn add_common(common: &mut Vec<u8>, one: &[u8], other: &[u8]) {
    common.resize(common.len().max(one.len().min(other.len())), 0);
    let bytes = common.iter_mut().zip(one.iter().zip(other));
    bytes.for_each(|(byte, (one, other))| *byte |= one & other);
}

impl Operator {
    /// Parses the operator of a request, and checks the number of its sources.
    fn parse(args: Args<'_>) -> Checked<'_, Self> {
        let is_named = |(name, _): &(&str, _)| word(args, 1).eq_ignore_ascii_case(name.as_bytes());
        let (name, operator) = OPERATORS.into_iter().find(is_named).ok_or(CommandError::Syntax)?;
        let needs = match args.len() - 3 {
            2.. if operator == Self::Not => " must be called with a single source key.",
            1 if operator.sets_first_apart() => " must be called with at least two source keys.",
            _ => return Ok(operator),
        };
        Err(CommandError::Word("ERR BITOP ", name.as_bytes(), needs))
    }

    /// Whether the operator compares the first source with the union of the others.
    const fn sets_first_apart(self) -> bool {
        matches!(self, Self::AndOr | Self::Diff | Self::Diff1)
    }

    /// Returns how often a source that is named `times` times must be combined. More would not change the result.
    fn passes(self, times: usize) -> usize {
        match self {
            Self::One => times.min(2),
            Self::Xor => times % 2,
            _ => 1,
        }
    }

    /// Turns the union of the other sources into the result. `first` is not longer, and counts as padded with zeros.
    fn apply_first(self, union: &mut [u8], first: &[u8]) {
        let (common, rest) = union.split_at_mut(first.len());
        let pairs = common.iter_mut().zip(first);
        match self {
            Self::Diff => pairs.for_each(|(byte, first)| *byte = first & !*byte),
            Self::Diff1 => return pairs.for_each(|(byte, first)| *byte &= !first),
            _ => pairs.for_each(|(byte, first)| *byte &= first),
        }
        rest.fill(0);
    }

    /// Combines `source` into `result`. Both count as padded with zeros, so the work is bounded by the size of
    /// `source`.
    fn combine(self, result: &mut Vec<u8>, source: &[u8], is_first: bool) {
        let (common, more) = source.split_at(source.len().min(result.len()));
        let pairs = result.iter_mut().zip(common);
        match self {
            Self::And => pairs.for_each(|(byte, other)| *byte &= other),
            Self::Not => return result.extend(source.iter().map(|byte| !byte)),
            Self::Xor => pairs.for_each(|(byte, other)| *byte ^= other),
            // The other operators start from the union of their sources.
            _ => pairs.for_each(|(byte, other)| *byte |= other),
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
    tx.outcome.charge(0, found.unwrap_or(bits.end).saturating_sub(bits.start) / 8);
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
            let skipped = blocks.take_while(|block| is_all(block, other)).count();
            let mut bytes = rest.iter().enumerate().skip(skipped * BLOCK_SIZE);
            let (at, byte) = bytes.find(|(_, byte)| **byte != other)?;
            (first + 1 + at, byte ^ other)
        }
        wanted => (first, wanted),
    };
    Some(at * 8 + wanted.leading_zeros() as usize).filter(|found| *found < bits.end)
}

/// Whether all bytes of a block are `byte`. It reads all of them, which takes a few vector instructions and no call.
#[inline(always)]
fn is_all(block: &[u8; BLOCK_SIZE], byte: u8) -> bool {
    block.iter().fold(0, |differing, other| differing | (other ^ byte)) == 0
}
