//! The addition of INCRBYFLOAT.
//!
//! INCRBYFLOAT is exact as long as both numbers have at most 17 decimal places and the sum has at most 20 digits before
//! the point. Beyond that it does what Redis always does ([`Long`]): it adds in 80-bit floating point and prints 17
//! decimal places.

use super::{decimal, errors::NOT_A_FLOAT, long::Long};

const NAN_OR_INFINITY: &str = "ERR increment would produce NaN or Infinity";

pub(in crate::command) fn float_sum(before: &[u8], by: &[u8]) -> Result<String, &'static str> {
    let exact = decimal::parse(before).zip(decimal::parse(by));
    if let Some(sum) = exact.and_then(|(a, b)| a.checked_add(b)) {
        return Ok(decimal::show(sum));
    }
    let (value, step) = Long::parse(before).zip(Long::parse(by)).ok_or(NOT_A_FLOAT)?;
    value.plus(step).show().ok_or(NAN_OR_INFINITY)
}

/// Whether INCRBYFLOAT accepts `text` as a number. Infinity is accepted, although an infinite sum is an error.
pub(in crate::command) fn is_float(text: &[u8]) -> bool {
    decimal::parse(text).is_some() || Long::parse(text).is_some()
}
