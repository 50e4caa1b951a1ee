//! What a client wants of a key.

use xxhash_rust::xxh3::xxh3_64;

use super::held::Held;
use base::record::VALUE_SIZE_MAX;

/// The last bit that a value can have.
pub const BIT_OFFSET_MAX: u32 = (VALUE_SIZE_MAX * 8 - 1) as u32;

/// An operation on one key. Keys have at most [`base::record::KEY_SIZE_MAX`] bytes, values at most
/// [`VALUE_SIZE_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Op<'a> {
    pub key: &'a [u8],
    pub action: Action<'a>,
}

/// Each answers what Redis answers to the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action<'a> {
    Append {
        value: &'a [u8],
    },
    BitCount {
        /// The first and the last position, from the end if negative; `None` for all.
        range: Option<(i64, i64)>,
        unit: Unit,
    },
    Delete,
    /// DELEX.
    DeleteIf {
        /// Not [`Condition::Absent`].
        condition: Condition<'a>,
    },
    /// The XXH3 hash of the value as 16 hexadecimal digits.
    Digest,
    /// OBJECT ENCODING.
    Encoding,
    Exists,
    /// EXPIRE and its relatives. A time in the past deletes the key.
    Expire {
        /// [`Expiry::At`] or [`Expiry::In`].
        expiry: Expiry,
        when: When,
    },
    /// By a lock script: changes the expiry if the key has this value. Answers 1 if so, else 0.
    Extend {
        value: &'a [u8],
        /// In milliseconds.
        by: i64,
        /// Counts from the current expiry, not from now.
        add: bool,
        /// Does nothing if the key never expires.
        ends: bool,
        /// Does nothing if the new time is in the past; else that deletes the key.
        keeps: bool,
    },
    Get,
    GetBit {
        /// Beyond the value all bits are 0.
        offset: u32,
    },
    /// GETDEL.
    GetDelete,
    /// GETEX with an option.
    GetExpire {
        /// Not [`Expiry::Keep`].
        expiry: Expiry,
    },
    GetRange {
        /// From the end if negative.
        start: i64,
        /// Included; from the end if negative.
        end: i64,
    },
    /// INCR, DECR and their relatives.
    Increment {
        by: i64,
    },
    /// INCRBYFLOAT.
    IncrementFloat {
        /// A number by [`super::is_float`].
        by: &'a [u8],
    },
    /// By a script: INCRBY if the key exists, else nil.
    IncrementHeld {
        by: i64,
    },
    Persist,
    /// OBJECT REFCOUNT.
    RefCount,
    /// An error if the key exists, else nil: Redis checks some arguments only after the key.
    Refused(Refusal),
    /// SET, SETNX, SETEX, GETSET.
    Set {
        value: &'a [u8],
        condition: Condition<'a>,
        reply: SetReply,
        /// A time in the past deletes the key.
        expiry: Expiry,
    },
    SetBit {
        /// At most [`BIT_OFFSET_MAX`].
        offset: u32,
        on: bool,
    },
    SetRange {
        /// Zeros fill the gap behind a shorter value.
        offset: u32,
        value: &'a [u8],
    },
    Strlen,
    /// TTL and its relatives.
    Ttl {
        form: TimeForm,
    },
    Type,
    /// The key's version as 32 hexadecimal digits, which sort like versions.
    Version,
}

/// Why there is no answer about a key that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
pub struct When {
    /// NX: the key never expires.
    pub never: bool,
    /// XX: the key expires.
    pub ends: bool,
    /// GT: the new time is later. Never is the latest.
    pub later: bool,
    /// LT: the new time is earlier.
    pub earlier: bool,
}

/// Which time TTL and its relatives answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeForm {
    /// In milliseconds, not in seconds.
    pub millis: bool,
    /// As a Unix time, not as time to live.
    pub absolute: bool,
}

/// The unit of positions in a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Bit,
    Byte,
}

impl<'a> Op<'a> {
    #[must_use]
    pub const fn new(key: &'a [u8], action: Action<'a>) -> Self {
        Self { key, action }
    }

    /// Whether it never writes.
    #[must_use]
    pub const fn is_read(&self) -> bool {
        matches!(
            self.action,
            Action::BitCount { .. }
                | Action::Digest
                | Action::Encoding
                | Action::Exists
                | Action::Get
                | Action::GetBit { .. }
                | Action::GetRange { .. }
                | Action::RefCount
                | Action::Refused(_)
                | Action::Strlen
                | Action::Ttl { .. }
                | Action::Type
                | Action::Version
        )
    }

    /// Whether its answer may be the held value, or a part of it.
    #[must_use]
    pub const fn shows_value(&self) -> bool {
        matches!(
            self.action,
            Action::Get
                | Action::GetDelete
                | Action::GetExpire { .. }
                | Action::GetRange { .. }
                | Action::Set { reply: SetReply::Held, .. }
        )
    }

    /// Whether it reads before it writes: what it writes or answers depends on the held value. That
    /// does not hold for a plain SET, nor for DEL, whose count is only informative.
    #[must_use]
    pub const fn is_conditional(&self) -> bool {
        match self.action {
            Action::Set {
                condition: Condition::Always,
                reply: SetReply::Outcome,
                expiry: Expiry::At(_) | Expiry::In(_) | Expiry::Never,
                ..
            }
            | Action::Delete => false,
            _ => !self.is_read(),
        }
    }
}

impl<'a> Action<'a> {
    /// SET without options.
    #[must_use]
    pub const fn set(value: &'a [u8]) -> Self {
        let (condition, reply) = (Condition::Always, SetReply::Outcome);
        Self::Set { value, condition, reply, expiry: Expiry::Never }
    }
}

impl Condition<'_> {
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
