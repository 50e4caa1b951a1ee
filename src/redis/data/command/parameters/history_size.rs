//! The value of `max-history-size`.
//!
//! Zero is refused. For other limits it means "unlimited", and such a guess must not remove the history.

use std::fmt;

use super::values::{Reason, bytes, integer};

/// A smaller size was probably meant to have a unit.
const BYTES_MIN: u64 = 1000;
const FORMS: &str = "it must be a size like 20gb, or a share of the disk from 1% to 100%; \
    keep-history 0 turns the history off";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistorySize {
    Bytes(u64),
    /// A percentage of the disk.
    Percent(u64),
}

impl HistorySize {
    pub const DEFAULT: Self = Self::Percent(10);

    pub(super) fn parse(text: &[u8]) -> Result<Self, Reason> {
        let size = match text.strip_suffix(b"%") {
            Some(percent) => integer(percent, 1..=100).ok().map(Self::Percent),
            None => bytes(text)
                .map(|size| size as u64)
                .filter(|size| *size >= BYTES_MIN)
                .map(Self::Bytes),
        };
        size.ok_or_else(|| FORMS.into())
    }

    /// Returns the limit in bytes on a disk of `total` bytes.
    #[must_use]
    pub const fn on_disk_of(self, total: u64) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Percent(percent) => total / 100 * percent,
        }
    }
}

impl fmt::Display for HistorySize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(f, "{bytes}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}
