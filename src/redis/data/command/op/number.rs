//! The arithmetic of INCRBYFLOAT and INCREX.
//!
//! INCRBYFLOAT is exact as long as both numbers have at most 17 decimal places and the sum has at most 20 digits before
//! the point. Beyond that it does what Redis always does ([`Long`]): it adds in 80-bit floating point and prints 17
//! decimal places.

use std::cmp::Ordering;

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

/// A number that adds like [`float_sum`], and can also be compared.
#[derive(Clone, Copy, Debug)]
pub(in crate::command) struct Float {
    /// The number in the units of [`decimal`], if it has that form. It is used in preference to `long`.
    exact: Option<i128>,
    long: Long,
}

impl Float {
    pub(in crate::command) const ZERO: Self = Self { exact: Some(0), long: Long::ZERO };

    pub(in crate::command) fn of(text: &[u8]) -> Option<Self> {
        Some(Self { exact: decimal::parse(text), long: Long::parse(text)? })
    }

    /// Returns the largest finite number.
    pub(in crate::command) fn largest() -> Self {
        Self { exact: None, long: Long::largest() }
    }

    pub(in crate::command) fn finite(self) -> Option<Self> {
        self.long.is_finite().then_some(self)
    }

    pub(in crate::command) fn negated(self) -> Self {
        Self { exact: self.exact.and_then(i128::checked_neg), long: self.long.negated() }
    }

    pub(in crate::command) fn sum(self, other: Self) -> Self {
        let exact = self.exact.zip(other.exact).and_then(|(a, b)| a.checked_add(b));
        Self { exact, long: self.long.plus(other.long) }
    }

    /// Formats the number in decimal. Returns `None` unless it is finite.
    pub(in crate::command) fn show(self) -> Option<String> {
        self.exact.map(decimal::show).or_else(|| self.long.show())
    }
}

impl PartialEq for Float {
    fn eq(&self, other: &Self) -> bool {
        self.partial_cmp(other) == Some(Ordering::Equal)
    }
}

impl PartialOrd for Float {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        match self.exact.zip(other.exact) {
            Some((own, other)) => Some(own.cmp(&other)),
            None => self.long.partial_cmp(&other.long),
        }
    }
}
