//! INCR, INCRBYFLOAT and their relatives.
//!
//! INCRBYFLOAT is exact as long as both numbers have at most 17 decimal places and the sum at most 20
//! digits before the point. Beyond that it does what Redis always does ([`Long`]): it adds in 80-bit
//! floating point and shows 17 decimal places.

use super::errors::OVERFLOW;
use super::{
    answer::Answer,
    decimal,
    errors::{NOT_A_FLOAT, NOT_AN_INTEGER},
    held::{Effect, Held},
    long::Long,
};
use base::proto::integer;

const NAN_OR_INFINITY: &str = "ERR increment would produce NaN or Infinity";

#[inline]
pub(super) fn increment<'a, 'h>(held: Option<Held<'_>>, by: i64) -> (Effect<'a>, Answer<'h>) {
    let Some(before) = held.map_or(Some(0), |held| integer(held.value)) else {
        return (Effect::None, Answer::error(NOT_AN_INTEGER));
    };
    match before.checked_add(by) {
        Some(sum) => {
            let digits = itoa::Buffer::new().format(sum).as_bytes().to_vec();
            (Effect::put(digits, held), Answer::Integer(sum))
        }
        None => (Effect::None, Answer::error(OVERFLOW)),
    }
}

pub(super) fn increment_float<'a, 'h>(
    held: Option<Held<'_>>,
    by: &[u8],
) -> (Effect<'a>, Answer<'h>) {
    match float_sum(held.map_or(b"0", |held| held.value), by) {
        Ok(sum) => {
            let sum = sum.into_bytes();
            (Effect::put(sum.clone(), held), Answer::Bulk(sum.into()))
        }
        Err(error) => (Effect::None, Answer::error(error)),
    }
}

pub(in crate::command) fn float_sum(before: &[u8], by: &[u8]) -> Result<String, &'static str> {
    let exact = decimal::parse(before).zip(decimal::parse(by));
    if let Some(sum) = exact.and_then(|(a, b)| a.checked_add(b)) {
        return Ok(decimal::show(sum));
    }
    let (value, step) = Long::parse(before).zip(Long::parse(by)).ok_or(NOT_A_FLOAT)?;
    value.plus(step).show().ok_or(NAN_OR_INFINITY)
}

/// Whether INCRBYFLOAT takes this text as a number. Infinity is one, though no sum may be.
#[must_use]
pub fn is_float(text: &[u8]) -> bool {
    decimal::parse(text).is_some() || Long::parse(text).is_some()
}
