//! The options of single-key commands, shared by all databases.

use xxhash_rust::xxh3::xxh3_64;

use super::held::Held;

/// An error that is returned only if the key exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// GETEX with a time that is out of range.
    ExpireTime,
    /// GETEX with a time that is not a number.
    NotAnInteger,
}

/// The condition under which SET writes, or DELEX deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition<'a> {
    /// NX.
    Absent,
    Always,
    /// IFNE, which is also met if the key does not exist.
    Different(&'a [u8]),
    /// IFDNE, which is also met if the key does not exist.
    DigestDifferent(u64),
    /// IFDEQ.
    DigestEqual(u64),
    /// IFEQ.
    Equal(&'a [u8]),
    /// XX.
    Present,
}

/// The kind of reply that SET or one of its variants gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetReply {
    /// SETNX: 1 if the key was set, else 0.
    Flag,
    /// The GET option: the old value, whether or not the key was set.
    Held,
    /// OK if the key was set, else nil.
    Outcome,
}

/// When a value expires. Times are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Expiry {
    /// At this Unix time.
    At(i64),
    /// After this duration, by the clock of the node that assigns the version.
    In(i64),
    /// KEEPTTL: the key keeps its current expiry.
    Keep,
    Never,
}

/// The conditions under which EXPIRE sets a new expiry. With no flag set, it always does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::command) struct When {
    /// NX: only if the key has no expiry.
    pub(in crate::command) never: bool,
    /// XX: only if the key has an expiry.
    pub(in crate::command) ends: bool,
    /// GT: only if the new expiry is later. No expiry counts as later than any time.
    pub(in crate::command) later: bool,
    /// LT: only if the new expiry is earlier.
    pub(in crate::command) earlier: bool,
}

/// The form in which TTL, PTTL, EXPIRETIME and PEXPIRETIME return an expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimeForm {
    /// Whether the time is in milliseconds instead of seconds.
    pub millis: bool,
    /// Whether the time is a Unix time instead of a time to live.
    pub absolute: bool,
}

/// The unit of positions in a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unit {
    Bit,
    Byte,
}

impl Condition<'_> {
    /// Whether the condition depends on the key's value, and not only on its existence.
    pub(in crate::command) const fn compares(self) -> bool {
        !matches!(self, Self::Absent | Self::Always | Self::Present)
    }

    #[inline]
    #[must_use]
    pub fn is_met(self, held: Option<Held<'_>>) -> bool {
        match self {
            Self::Absent => held.is_none(),
            Self::Always => true,
            Self::Different(operand) => held.is_none_or(|held| held.value != operand),
            Self::DigestDifferent(hash) => held.is_none_or(|held| xxh3_64(held.value) != hash),
            Self::DigestEqual(hash) => held.is_some_and(|held| xxh3_64(held.value) == hash),
            Self::Equal(operand) => held.is_some_and(|held| held.value == operand),
            Self::Present => held.is_some(),
        }
    }
}
