//! Parsers for the values of parameters. Their errors use Redis' wording.

use std::{borrow::Cow, ops::RangeInclusive};

use base::proto;

/// Why a parameter rejects a value.
pub type Reason = Cow<'static, str>;

/// Redis' error for a value that is not a memory size.
pub const NO_MEMORY_VALUE: &str = "argument must be a memory value";
/// A longer form of [`NO_MEMORY_VALUE`] that shows how to write a size.
pub const NOT_A_SIZE: &str =
    "argument must be a memory value: a whole number with a unit, like 2gb, or 1536mb for 1.5gb";
pub(crate) const NOT_AN_INTEGER: &str = "argument couldn't be parsed into an integer";

pub(crate) fn integer<T: TryFrom<i64>>(
    text: &[u8],
    range: RangeInclusive<i64>,
) -> Result<T, Reason> {
    within(proto::integer(text).ok_or(NOT_AN_INTEGER)?, range)
}

/// Parses a size as [`bytes`] does, and checks its range.
pub(crate) fn size<T: TryFrom<i64>>(text: &[u8], range: RangeInclusive<i64>) -> Result<T, Reason> {
    within(bytes(text).ok_or(NO_MEMORY_VALUE)?, range)
}

fn within<T: TryFrom<i64>>(number: i64, range: RangeInclusive<i64>) -> Result<T, Reason> {
    T::try_from(number).ok().filter(|_| range.contains(&number)).ok_or_else(|| {
        format!("argument must be between {} and {} inclusive", range.start(), range.end()).into()
    })
}

/// Parses a number of bytes with an optional Redis unit, such as `mb`, or binary unit, such as `mib`. Only
/// the units of Kubernetes, such as `Mi`, may follow a fraction.
#[must_use]
pub fn bytes(text: &[u8]) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    if let [number @ .., prefix, b'i'] = &text[..] {
        let power = b"kmgt".iter().position(|known| known == prefix)? + 1;
        return multiply(number.trim_ascii_end(), 1 << (10 * power));
    }
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (number, unit) = text.split_at(digits);
    let unit = match unit.trim_ascii_start() {
        b"" | b"b" => 1,
        b"k" => 1000,
        b"kb" | b"kib" => 1 << 10,
        b"m" => 1_000_000,
        b"mb" | b"mib" => 1 << 20,
        b"g" => 1_000_000_000,
        b"gb" | b"gib" => 1 << 30,
        _ => return None,
    };
    proto::integer(number)?.checked_mul(unit)
}

/// Multiplies `unit` by a decimal number, and rounds down.
fn multiply(number: &[u8], unit: u128) -> Option<i64> {
    let number = str::from_utf8(number).ok()?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = format!("{whole}{fraction}");
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.parse::<u128>().ok()?.checked_mul(unit)? / divisor).try_into().ok()
}

pub(crate) fn boolean(text: &[u8]) -> Result<bool, Reason> {
    match &text.to_ascii_lowercase()[..] {
        b"yes" => Ok(true),
        b"no" => Ok(false),
        _ => Err("argument must be 'yes' or 'no'".into()),
    }
}

pub(crate) const fn yes_or_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}
