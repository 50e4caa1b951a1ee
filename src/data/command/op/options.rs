//! What the options of commands on one key mean, in any database.

use xxhash_rust::xxh3::xxh3_64;

use super::held::Held;

/// Why there is no answer about a key that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// GETEX with a time that is out of range.
    ExpireTime,
    /// OBJECT FREQ.
    Frequency,
    /// OBJECT IDLETIME.
    IdleTime,
    /// GETEX with a time that is not a number.
    NotAnInteger,
}

/// The condition under which SET writes, or DELEX deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition<'a> {
    /// NX.
    Absent,
    Always,
    /// IFNE: also if the key does not exist.
    Different(&'a [u8]),
    /// IFDNE: also if the key does not exist.
    DigestDifferent(u64),
    /// IFDEQ.
    DigestEqual(u64),
    /// IFEQ.
    Equal(&'a [u8]),
    /// XX.
    Present,
}

/// What SET answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetReply {
    /// SETNX: 1 if it wrote, else 0.
    Flag,
    /// GET: the old value, whether or not it wrote.
    Held,
    /// OK if it wrote, else nil.
    Outcome,
}

/// When a value expires. Times are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Expiry {
    /// At this Unix time.
    At(i64),
    /// After this time, by the clock of the node that assigns the version.
    In(i64),
    /// When it would have expired before.
    Keep,
    Never,
}

/// Under which conditions EXPIRE sets a new time; always if no flag is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::command) struct When {
    /// NX: the key never expires.
    pub(in crate::command) never: bool,
    /// XX: the key expires.
    pub(in crate::command) ends: bool,
    /// GT: the new time is later. Never is the latest.
    pub(in crate::command) later: bool,
    /// LT: the new time is earlier.
    pub(in crate::command) earlier: bool,
}

/// Which time TTL and its relatives answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TimeForm {
    /// In milliseconds, not in seconds.
    pub millis: bool,
    /// As a Unix time, not as time to live.
    pub absolute: bool,
}

/// The unit of positions in a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Unit {
    Bit,
    Byte,
}

impl Condition<'_> {
    /// Whether it looks at the value.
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
