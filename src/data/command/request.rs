//! Parsed requests: those for databases 1 and 2, scripts, and subscriptions.

use super::{lcs::LcsAsk, op::Op};
use crate::messages::Topic;
use base::{proto::Args, record::Db};

/// A request for database 1 or 2. All keys and values are within their size limits.
#[derive(Clone, Copy, Debug)]
pub enum Command<'a> {
    DbSize,
    /// DEL, UNLINK.
    Del {
        keys: Args<'a>,
    },
    Echo {
        message: &'a [u8],
    },
    /// EXISTS, TOUCH.
    Exists {
        keys: Args<'a>,
    },
    FlushAll,
    FlushDb,
    Keys {
        /// See [`super::glob`].
        pattern: &'a [u8],
    },
    Lcs {
        /// Exactly two keys.
        keys: Args<'a>,
        ask: LcsAsk,
    },
    MGet {
        keys: Args<'a>,
    },
    MSet {
        /// Alternating keys and values.
        pairs: Args<'a>,
    },
    MemoryUsage {
        key: &'a [u8],
    },
    /// A command that reads before it writes, which databases 1 and 2 reject.
    NeedsStrong {
        /// The command in capital letters.
        name: &'static str,
    },
    /// An operation on one key: GET, SET and the like.
    Op {
        op: Op<'a>,
    },
    Ping {
        message: Option<&'a [u8]>,
    },
    RandomKey,
    Records {
        /// The cursor: a slot, and two numbers for the position in that slot.
        at: [u64; 3],
    },
    Scan {
        /// 0, or the cursor from the previous reply.
        cursor: u64,
        pattern: Option<&'a [u8]>,
        /// Approximate number of records to examine.
        count: u64,
        /// Whether TYPE names a type other than string, so that no key in database 1 or 2 can match.
        nothing: bool,
    },
    Select {
        db: Db,
    },
    Time,
    Unwatch,
}

impl Command<'_> {
    /// Whether the command reads or flushes the node's own replica, whatever the consistency level. Such a command
    /// can't be part of a transaction.
    #[must_use]
    pub const fn is_about_replica(&self) -> bool {
        matches!(
            self,
            Self::DbSize
                | Self::FlushAll
                | Self::FlushDb
                | Self::Keys { .. }
                | Self::MemoryUsage { .. }
                | Self::RandomKey
                | Self::Records { .. }
                | Self::Scan { .. }
        )
    }
}

/// EVAL, EVALSHA and their read-only forms.
#[derive(Clone, Copy, Debug)]
pub struct Eval<'a> {
    pub script: Script<'a>,
    /// KEYS followed by ARGV.
    pub(super) operands: Args<'a>,
    pub(super) key_count: usize,
    pub read_only: bool,
}

impl<'a> Eval<'a> {
    /// Returns KEYS and ARGV.
    #[must_use]
    pub fn operands(&self) -> (Args<'a>, Args<'a>) {
        (self.operands.first(self.key_count), self.operands.from(self.key_count))
    }
}

/// The script of EVAL or EVALSHA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script<'a> {
    /// The script's SHA-1 in hexadecimal.
    Hash(&'a [u8]),
    Text(&'a [u8]),
}

/// SUBSCRIBE, UNSUBSCRIBE, and their variants for patterns and shard channels.
#[derive(Clone, Copy, Debug)]
pub struct Subscribe<'a> {
    pub topic: Topic,
    pub is_on: bool,
    /// The channels or patterns. Unsubscribing without any ends all subscriptions of this kind.
    pub names: Args<'a>,
}
