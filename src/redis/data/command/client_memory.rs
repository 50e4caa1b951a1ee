//! The settings `maxmemory-clients`, which limits the buffers of all clients together, and
//! `client-output-buffer-limit`, which limits the output buffer of each client.

use std::fmt;

use super::parameters::values::{Reason, bytes};
use base::{
    limits::{Limits, OutputLimit},
    proto::integer,
};

/// Lower limits are rounded up to this size, as in Redis, so that a client can still connect and raise the limit.
const LIMIT_MIN: usize = 128 * 1024;
const NOT_A_SHARE: &str = "argument must be a memory or percent value";
const WRONG_COUNT: &str = "Wrong number of arguments in buffer limit configuration.";
const WRONG_CLASS: &str = "Invalid client class specified in buffer limit configuration.";
const WRONG_LIMIT: &str =
    "Error in hard, soft or soft_seconds setting in buffer limit configuration.";

/// The value of `maxmemory-clients`. Zero selects the node's default limit, whereas in Redis it means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientMemory {
    Bytes(u64),
    /// A percentage of `maxmemory`.
    Percent(u64),
}

impl ClientMemory {
    pub(super) fn parse(value: &[u8]) -> Result<Self, Reason> {
        match value.strip_suffix(b"%").map(integer) {
            None => Ok(Self::Bytes(bytes(value).ok_or(NOT_A_SHARE)? as u64)),
            Some(Some(percent @ 0..=100)) => Ok(Self::Percent(percent as u64)),
            Some(Some(101..)) => Err("percentage argument must be less or equal to 100".into()),
            Some(_) => Err(NOT_A_SHARE.into()),
        }
    }

    /// Returns the limit in bytes, or `None` if the default applies. `memory_max` is the value of `maxmemory`.
    pub(super) fn limit(self, memory_max: u64) -> Option<usize> {
        let bytes = match self {
            Self::Bytes(bytes) => bytes,
            Self::Percent(percent) => memory_max / 100 * percent,
        };
        (bytes > 0).then(|| LIMIT_MIN.max(bytes as usize))
    }
}

impl fmt::Display for ClientMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(f, "{bytes}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

/// The value of `client-output-buffer-limit`: one limit for each of Redis' client classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimits {
    pub(super) normal: OutputLimit,
    pub(super) pubsub: OutputLimit,
    /// The limit for the Redis replicas that follow a node. Cluster members are not clients.
    pub replica: OutputLimit,
}

impl OutputLimits {
    pub(super) const fn new(limits: &Limits) -> Self {
        Self {
            normal: limits.unread_replies,
            pubsub: limits.unread_messages,
            replica: OutputLimit { hard: 256 << 20, soft: 64 << 20, soft_seconds: 60 },
        }
    }

    /// Parses groups of `CLASS HARD SOFT SECONDS`. The classes that `value` does not name keep their limits.
    pub(super) fn changed_by(mut self, value: &[u8]) -> Result<Self, Reason> {
        let value = String::from_utf8_lossy(value).to_ascii_lowercase();
        let words: Vec<&str> = value.split_ascii_whitespace().collect();
        let (groups @ [_, ..], []) = words.as_chunks() else { return Err(WRONG_COUNT.into()) };
        for [class, hard, soft, seconds] in groups {
            let limit = match *class {
                "normal" => &mut self.normal,
                "pubsub" => &mut self.pubsub,
                "replica" | "slave" => &mut self.replica,
                _ => return Err(WRONG_CLASS.into()),
            };
            let size = |text: &str| bytes(text.as_bytes()).ok_or(WRONG_LIMIT);
            *limit = OutputLimit {
                hard: size(hard)? as usize,
                soft: size(soft)? as usize,
                soft_seconds: seconds.parse().map_err(|_| WRONG_LIMIT)?,
            };
        }
        Ok(self)
    }
}

impl fmt::Display for OutputLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let classes = [("normal", self.normal), (" slave", self.replica), (" pubsub", self.pubsub)];
        classes.into_iter().try_for_each(|(class, OutputLimit { hard, soft, soft_seconds })| {
            write!(f, "{class} {hard} {soft} {soft_seconds}")
        })
    }
}
