//! Parsers for commands on strings: SET and MSETEX with their options, DELEX, and the commands on parts of a value.
//!
//! A `size_max` parameter is the maximum size of a value in the database that the command is for.

use super::{
    Checked, checked_key, checked_value,
    expiry::{self, Timed},
    number, word, wrong_count,
};
use crate::command::{
    error::CommandError,
    op::{
        Action, Condition, Expiry, SetReply, Unit,
        errors::{NOT_A_FLOAT, TOO_LONG},
        is_float,
    },
};
use base::proto::{Args, integer};

/// Parses the options of SET, in any order: at most one condition and at most one expiry. A repeated option counts
/// once.
pub(in crate::command) fn set_options(
    args: Args<'_>,
    size_max: usize,
) -> Checked<'_, (Condition<'_>, SetReply, Expiry)> {
    let (mut condition, mut reply, mut end) = (Condition::Always, SetReply::Outcome, None);
    let mut options = args.from(3).iter();
    while let Some(option) = options.next() {
        let mut operand = || options.next().ok_or(CommandError::SetSyntax);
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        let wanted = if is("get") {
            reply = SetReply::Held;
            continue;
        } else if is("keepttl") {
            Timed::Fixed(Expiry::Keep).replace(&mut end, CommandError::SetSyntax)?;
            continue;
        } else if let Some(timed) = expiry::timed(option, &mut operand)? {
            timed.replace(&mut end, CommandError::SetSyntax)?;
            continue;
        } else if is("nx") {
            Condition::Absent
        } else if is("xx") {
            Condition::Present
        } else {
            compared(option, operand, size_max)?.ok_or(CommandError::SetSyntax)?
        };
        if condition != Condition::Always && condition != wanted {
            return Err(CommandError::SetSyntax);
        }
        condition = wanted;
    }
    let expiry = end.unwrap_or(Timed::Fixed(Expiry::Never)).expiry("set")?;
    Ok((condition, reply, expiry))
}

/// Parses `option` as IFEQ, IFNE, IFDEQ or IFDNE, taking its argument from `operand`. Returns `None` for any other
/// option.
fn compared<'a>(
    option: &[u8],
    mut operand: impl FnMut() -> Checked<'a, &'a [u8]>,
    size_max: usize,
) -> Checked<'a, Option<Condition<'a>>> {
    let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
    Ok(Some(if is("ifeq") {
        Condition::Equal(checked_value(operand()?, size_max)?)
    } else if is("ifne") {
        Condition::Different(checked_value(operand()?, size_max)?)
    } else if is("ifdeq") {
        Condition::DigestEqual(digest(operand()?)?)
    } else if is("ifdne") {
        Condition::DigestDifferent(digest(operand()?)?)
    } else {
        return Ok(None);
    }))
}

/// Parses 16 hexadecimal digits, as DIGEST returns them.
fn digest<'a>(text: &[u8]) -> Checked<'a, u64> {
    let digits = str::from_utf8(text)
        .ok()
        .filter(|text| text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit()));
    let hash = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
    hash.ok_or(CommandError::Fixed("ERR must be exactly 16 hexadecimal characters"))
}

pub(in crate::command) fn del_ex_condition(
    args: Args<'_>,
    size_max: usize,
) -> Checked<'_, Condition<'_>> {
    match args.len() {
        2 => Ok(Condition::Always),
        4 => compared(word(args, 2), || Ok(word(args, 3)), size_max)?
            .ok_or(CommandError::Fixed("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")),
        _ => Err(wrong_count(args)),
    }
}

/// Validates and returns the keys and values of MSET and MSETNX.
pub(in crate::command) fn pairs(args: Args<'_>, size_max: usize) -> Checked<'_, Args<'_>> {
    let pairs = args.from(1);
    if !pairs.len().is_multiple_of(2) {
        return Err(wrong_count(args));
    }
    checked_pairs(pairs, size_max)
}

fn checked_pairs(pairs: Args<'_>, size_max: usize) -> Checked<'_, Args<'_>> {
    for (key, value) in pairs.pairs() {
        checked_key(key)?;
        checked_value(value, size_max)?;
    }
    Ok(pairs)
}

/// Parses MSETEX into its keys and values, the condition that every key must meet, and their expiry.
pub(in crate::command) fn mset_ex_options(
    args: Args<'_>,
    size_max: usize,
) -> Checked<'_, (Args<'_>, Condition<'_>, Expiry)> {
    let count = integer(word(args, 1)).filter(|count| (1..=i32::MAX.into()).contains(count));
    let count = count.ok_or(CommandError::Fixed("ERR invalid numkeys value"))? as usize;
    if count > args.from(2).len() / 2 {
        return Err(CommandError::Fixed("ERR wrong number of key-value pairs"));
    }
    let (mut condition, mut end) = (Condition::Always, None);
    let mut options = args.from(2 + 2 * count).iter();
    while let Some(option) = options.next() {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        if is("nx") && condition != Condition::Present {
            condition = Condition::Absent;
        } else if is("xx") && condition != Condition::Absent {
            condition = Condition::Present;
        } else if is("keepttl") {
            Timed::Fixed(Expiry::Keep).replace(&mut end, CommandError::Syntax)?;
        } else {
            let timed = expiry::timed(option, || options.next().ok_or(CommandError::Syntax))?;
            timed.ok_or(CommandError::Syntax)?.replace(&mut end, CommandError::Syntax)?;
        }
    }
    let expiry = end.unwrap_or(Timed::Fixed(Expiry::Never)).expiry("msetex")?;
    Ok((checked_pairs(args.from(2).first(2 * count), size_max)?, condition, expiry))
}

/// Parses GETRANGE and SUBSTR.
pub(in crate::command) fn range(args: Args<'_>) -> Checked<'_, Action> {
    Ok(Action::GetRange { start: number(args, 2)?, end: number(args, 3)? })
}

/// Returns the amount that DECRBY adds, which is its negated argument.
pub(in crate::command) fn decrement(args: Args<'_>) -> Checked<'_, i64> {
    number(args, 2)?.checked_neg().ok_or(CommandError::Fixed("ERR decrement would overflow"))
}

/// Validates and returns the increment of INCRBYFLOAT.
pub(in crate::command) fn float(args: Args<'_>) -> Checked<'_, &[u8]> {
    Some(word(args, 2)).filter(|by| is_float(by)).ok_or(CommandError::Fixed(NOT_A_FLOAT))
}

/// Returns the offset and the bytes of SETRANGE. If the bytes are empty, nothing is written, so the offset may exceed
/// `size_max`.
pub(in crate::command) fn overwritten(
    args: Args<'_>,
    size_max: usize,
) -> Checked<'_, (usize, &[u8])> {
    let offset = usize::try_from(number(args, 2)?);
    let offset = offset.map_err(|_| CommandError::Fixed("ERR offset is out of range"))?;
    let part = checked_value(word(args, 3), size_max)?;
    if !part.is_empty() && offset > size_max - part.len() {
        return Err(CommandError::Fixed(TOO_LONG));
    }
    Ok((offset, part))
}

/// Parses the offset of a bit in a value of at most 512 MiB.
fn bit_offset<'a>(args: Args<'_>) -> Checked<'a, u32> {
    let offset = integer(word(args, 2)).and_then(|offset| u32::try_from(offset).ok());
    offset.ok_or(CommandError::Fixed("ERR bit offset is not an integer or out of range"))
}

pub(in crate::command) fn get_bit(args: Args<'_>) -> Checked<'_, Action> {
    Ok(Action::GetBit { offset: bit_offset(args)? })
}

pub(in crate::command) fn set_bit_options(
    args: Args<'_>,
    size_max: usize,
) -> Checked<'_, (u32, bool)> {
    let offset = bit_offset(args)?;
    match integer(word(args, 3)) {
        Some(0 | 1) if offset as usize / 8 >= size_max => Err(CommandError::Fixed(TOO_LONG)),
        Some(bit @ (0 | 1)) => Ok((offset, bit == 1)),
        _ => Err(CommandError::Fixed("ERR bit is not an integer or out of range")),
    }
}

pub(in crate::command) fn bit_count(args: Args<'_>) -> Checked<'_, Action> {
    let range = match args.len() {
        2 => None,
        4 | 5 => Some((number(args, 2)?, number(args, 3)?)),
        _ => return Err(CommandError::Syntax),
    };
    let unit = match args.get(4) {
        None => Unit::Byte,
        Some(unit) if unit.eq_ignore_ascii_case(b"byte") => Unit::Byte,
        Some(unit) if unit.eq_ignore_ascii_case(b"bit") => Unit::Bit,
        Some(_) => return Err(CommandError::Syntax),
    };
    Ok(Action::BitCount { range, unit })
}
