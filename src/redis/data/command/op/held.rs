//! What a key holds, as a command sees it.

use base::record::{Record, Version};

/// The value of a key that is neither deleted nor expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held<'a> {
    pub value: &'a [u8],
    /// When the value expires, in Unix milliseconds.
    pub expires_at_ms: Option<u64>,
    pub version: Version,
}

impl<'a> Held<'a> {
    /// Returns the value of `record` as a reader sees it at `wall_ms`, or `None` if it is deleted or expired.
    #[must_use]
    pub fn of(record: &Record<'a>, wall_ms: u64) -> Option<Self> {
        let value = record.visible(wall_ms)?;
        Some(Self { value, expires_at_ms: record.expires_at_ms, version: record.version })
    }
}
