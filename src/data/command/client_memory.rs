//! The value of `maxmemory-clients`: the limit on the buffers of all clients.

use std::fmt;

use super::tuning::{self, Reason};
use base::proto::integer;

/// A lower limit counts as this one, as in Redis, so that a client can still connect and raise it.
const LIMIT_MIN: usize = 128 * 1024;
const NOT_A_SHARE: &str = "argument must be a memory or percent value";

/// Zero stands for the node's default limit. In Redis it stands for no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientMemory {
    Bytes(u64),
    /// A share of `maxmemory`.
    Percent(u64),
}

impl ClientMemory {
    pub(super) fn parse(value: &[u8]) -> Result<Self, Reason> {
        match value.strip_suffix(b"%").map(integer) {
            None => Ok(Self::Bytes(tuning::bytes(value).ok_or(NOT_A_SHARE)? as u64)),
            Some(Some(percent @ 0..=100)) => Ok(Self::Percent(percent as u64)),
            Some(Some(101..)) => Err("percentage argument must be less or equal to 100".into()),
            Some(_) => Err(NOT_A_SHARE.into()),
        }
    }

    /// The limit in bytes, unless the default applies. `memory_max` is the value of `maxmemory`.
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
