//! Parsers for the commands about a whole database, and for MEMORY USAGE.

use super::{Checked, checked_key, is_flush_mode, word};
use crate::command::{error::CommandError, op::errors::NOT_AN_INTEGER};
use base::proto::{Args, integer};

/// The default COUNT of SCAN, as in Redis.
const SCAN_COUNT: u64 = 10;
pub(in crate::command) const ONLY_IN_HSCAN: CommandError<'static> =
    CommandError::Fixed("ERR NOVALUES option can only be used in HSCAN");
const INVALID_CURSOR: CommandError<'_> = CommandError::Fixed("ERR invalid cursor");

/// The arguments of SCAN.
#[derive(Clone, Copy, Debug)]
pub struct ScanOptions<'a> {
    /// 0, or the cursor from the previous reply.
    pub cursor: u64,
    pub pattern: Option<&'a [u8]>,
    /// Approximate number of records to examine.
    pub count: u64,
    /// The TYPE option: the name of the only type to return.
    pub kind: Option<&'a [u8]>,
}

/// Parses SCAN.
///
/// # Errors
/// If the cursor or an option is invalid.
pub fn scan_options(args: Args<'_>) -> Result<ScanOptions<'_>, CommandError<'_>> {
    let cursor = cursor(word(args, 1))?;
    let (mut pattern, mut count, mut kind) = (None, SCAN_COUNT, None);
    let mut options = args.from(2).iter();
    while let Some(option) = options.next() {
        if option.eq_ignore_ascii_case(b"novalues") {
            return Err(ONLY_IN_HSCAN);
        }
        let operand = options.next().ok_or(CommandError::Syntax)?;
        if option.eq_ignore_ascii_case(b"match") {
            pattern = Some(operand);
        } else if option.eq_ignore_ascii_case(b"count") {
            let number = integer(operand).ok_or(CommandError::Fixed(NOT_AN_INTEGER))?;
            count = u64::try_from(number).ok().filter(|n| *n > 0).ok_or(CommandError::Syntax)?;
        } else if option.eq_ignore_ascii_case(b"type") {
            kind = Some(operand);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok(ScanOptions { cursor, pattern, count, kind })
}

/// Parses a scan cursor. As in Redis, an empty cursor means 0. Scripts start with one.
pub(in crate::command) fn cursor<'a>(text: &[u8]) -> Result<u64, CommandError<'a>> {
    if text.is_empty() { Ok(0) } else { unsigned(text).ok_or(INVALID_CURSOR) }
}

/// Parses the cursor of RECORDS: a slot, and two numbers for the position in that slot.
///
/// # Errors
/// If one of them is not a number.
pub fn records_cursor(args: Args<'_>) -> Result<[u64; 3], CommandError<'_>> {
    let at = [1, 2, 3].map(|index| unsigned(word(args, index)));
    let [Some(slot), Some(layout), Some(place)] = at else { return Err(INVALID_CURSOR) };
    Ok([slot, layout, place])
}

/// Parses the first and the last slot of SNAPSHOT. `None` stands for all slots.
///
/// # Errors
/// If the arguments are not such a range.
pub fn snapshot_slots(args: Args<'_>) -> Result<Option<[u16; 2]>, CommandError<'_>> {
    let slot = |index| u16::try_from(unsigned(word(args, index))?).ok();
    match (args.len(), slot(1), slot(2)) {
        (1, ..) => Ok(None),
        (3, Some(first), Some(last)) if first <= last => Ok(Some([first, last])),
        _ => Err(CommandError::Syntax),
    }
}

fn unsigned(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Validates the arguments of FLUSHALL or FLUSHDB.
///
/// # Errors
/// If there is any other than a flush mode.
pub fn check_flush(args: Args<'_>) -> Result<(), CommandError<'_>> {
    let fits = args.len() <= 2 && is_flush_mode(args.get(1));
    if fits { Ok(()) } else { Err(CommandError::Syntax) }
}

/// Parses MEMORY USAGE, and returns its key.
///
/// # Errors
/// If the key or an option is invalid.
pub fn memory_usage_key(args: Args<'_>) -> Result<&[u8], CommandError<'_>> {
    let key = checked_key(word(args, 2))?;
    match args.len() {
        3 => {}
        5 if word(args, 3).eq_ignore_ascii_case(b"samples") => samples(word(args, 4))?,
        _ => return Err(CommandError::Syntax),
    }
    Ok(key)
}

fn samples<'a>(count: &[u8]) -> Checked<'a, ()> {
    match integer(count) {
        Some(0..) => Ok(()),
        Some(_) => Err(CommandError::Syntax),
        None => Err(CommandError::Fixed(NOT_AN_INTEGER)),
    }
}
