//! Operations on a key in a weaker database. The strong databases reuse the read operations.

use super::options::{Expiry, Refusal, TimeForm, Unit};
use base::buffer::ShortBytes;

/// An operation on one key. Keys have at most [`base::record::KEY_SIZE_MAX`] bytes, values at most
/// [`base::record::VALUE_SIZE_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Op<'a> {
    pub key: &'a [u8],
    /// Empty, unless the action is [`Action::Set`].
    pub value: &'a [u8],
    pub action: Action,
}

/// What an operation does. Each action replies as the corresponding Redis command does. What it writes never depends on
/// the current value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    BitCount {
        /// The first and the last position, counted from the end if negative. `None` means the whole value.
        range: Option<(i64, i64)>,
        unit: Unit,
    },
    Delete,
    /// The XXH3 hash of the value as 16 hexadecimal digits.
    Digest,
    /// OBJECT ENCODING.
    Encoding,
    Exists,
    Get,
    GetBit {
        /// The bit offset. All bits past the end of the value are 0.
        offset: u32,
    },
    GetRange {
        /// The first position, counted from the end if negative.
        start: i64,
        /// The last position (inclusive), counted from the end if negative.
        end: i64,
    },
    /// OBJECT REFCOUNT.
    RefCount,
    /// Replies with an error if the key exists and with nil otherwise, because Redis validates some arguments only
    /// after it has looked up the key.
    Refused(Refusal),
    /// SET without a condition, SETEX, PSETEX.
    Set {
        /// Never [`Expiry::Keep`]. A time in the past deletes the key.
        expiry: Expiry,
    },
    Strlen,
    /// TTL, PTTL, EXPIRETIME and PEXPIRETIME.
    Ttl {
        form: TimeForm,
    },
    Type,
    /// The key's version as 32 hexadecimal digits, which sort like versions.
    Version,
}

/// An operation that owns a copy of its key and value, so that it can be kept while it waits for other members.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeptOp {
    /// The key, and then the value.
    bytes: ShortBytes,
    key_size: usize,
    action: Action,
}

impl Action {
    /// Whether the action reads the whole value, regardless of the size of its reply.
    #[must_use]
    pub const fn scans_value(self) -> bool {
        matches!(self, Self::BitCount { .. } | Self::Digest)
    }
}

impl<'a> Op<'a> {
    /// Creates an operation that needs no value.
    #[must_use]
    pub const fn new(key: &'a [u8], action: Action) -> Self {
        Self { key, value: &[], action }
    }

    /// Creates a SET without options.
    #[must_use]
    pub const fn set(key: &'a [u8], value: &'a [u8]) -> Self {
        Self { key, value, action: Action::Set { expiry: Expiry::Never } }
    }

    /// Whether the operation is read-only.
    #[must_use]
    pub const fn is_read(&self) -> bool {
        !matches!(self.action, Action::Delete | Action::Set { .. })
    }

    /// Whether the reply may contain the key's value, or a part of it.
    #[must_use]
    pub const fn shows_value(&self) -> bool {
        matches!(self.action, Action::Get | Action::GetRange { .. })
    }

    #[inline]
    #[must_use]
    pub fn kept(&self) -> KeptOp {
        let bytes = if self.value.is_empty() {
            ShortBytes::from(self.key)
        } else {
            ShortBytes::from_vec([self.key, self.value].concat())
        };
        KeptOp { bytes, key_size: self.key.len(), action: self.action }
    }
}

impl KeptOp {
    #[inline]
    #[must_use]
    pub fn op(&self) -> Op<'_> {
        let (key, value) = self.bytes.split_at(self.key_size);
        Op { key, value, action: self.action }
    }

    /// Returns the combined size of the key and the value in bytes.
    #[inline]
    #[must_use]
    pub fn size(&self) -> usize {
        self.bytes.len()
    }
}
