//! What a key holds, as a command sees it.

use base::record::{Record, Version};

/// The value of a key that is neither deleted nor expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held<'a> {
    pub value: &'a [u8],
    /// In Unix milliseconds.
    pub expires_at_ms: Option<u64>,
    pub version: Version,
}

impl<'a> Held<'a> {
    /// What a reader sees of a record at `wall_ms`.
    #[must_use]
    pub fn of(record: &Record<'a>, wall_ms: u64) -> Option<Self> {
        let value = record.visible(wall_ms)?;
        Some(Self { value, expires_at_ms: record.expires_at_ms, version: record.version })
    }
}
