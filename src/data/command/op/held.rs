//! What a key holds before an operation, and what the operation changes.

use std::borrow::Cow;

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

/// What an operation changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<'a> {
    /// Deletes the key, which existed.
    Delete,
    /// Writes nothing; the answer shows the state of the key.
    None,
    Put {
        value: Cow<'a, [u8]>,
        /// In Unix milliseconds.
        expires_at_ms: Option<u64>,
    },
}

impl<'a> Effect<'a> {
    /// A new value with the expiry of the old one.
    pub(super) fn put(value: impl Into<Cow<'a, [u8]>>, held: Option<Held<'_>>) -> Self {
        let expires_at_ms = held.and_then(|held| held.expires_at_ms);
        Self::Put { value: value.into(), expires_at_ms }
    }

    #[must_use]
    pub const fn writes(&self) -> bool {
        !matches!(self, Self::None)
    }
}
