//! Parsers for the flags that take a time. [`base::duration`] defines the syntax.

use std::time::Duration;

use base::duration::{self, DurationError, Unit};

/// Parses a time whose unit is the second unless it names another.
pub(super) fn seconds(text: &str) -> Result<Duration, DurationError> {
    duration::micros(text, Unit::SECOND).map(Duration::from_micros)
}

/// Like [`seconds`], but refuses 0.
pub(super) fn positive_seconds(text: &str) -> Result<Duration, String> {
    match seconds(text) {
        Ok(Duration::ZERO) => Err("it must be a time above 0, like 2s".to_owned()),
        other => other.map_err(|error| error.to_string()),
    }
}
