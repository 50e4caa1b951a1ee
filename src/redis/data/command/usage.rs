//! What OBJECT FREQ and OBJECT IDLETIME ask. The tables store no usage, so the node that runs them supplies it.

pub const FREQUENCY_NEEDS_LFU: &str = "ERR An LFU maxmemory policy is not selected, access frequency not \
    tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to \
    adjust.";
pub const IDLE_TIME_UNDER_LFU: &str = "ERR An LFU maxmemory policy is selected, idle time not tracked. \
    Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";

/// What OBJECT asks about the usage of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// The logarithmic counter of Redis, from 0 to 255.
    Frequency,
    /// Seconds since the last use.
    IdleTime,
}

/// A measure of a key, or the error if the eviction policy does not track it.
pub type Estimate = Result<u64, &'static str>;

/// What a node knows about the usage of keys.
pub trait KeyUsage: std::fmt::Debug {
    /// # Errors
    /// If the eviction policy does not track the measure.
    fn estimate(&self, measure: Measure, key: &[u8]) -> Estimate;
}

impl Measure {
    /// Returns the answer under a policy that is neither LRU nor LFU. Any key may just have been used then, and an idle
    /// time must never be too high, because scripts delete keys by it.
    ///
    /// # Errors
    /// For the frequency, as in Redis.
    pub const fn untracked(self) -> Estimate {
        match self {
            Self::Frequency => Err(FREQUENCY_NEEDS_LFU),
            Self::IdleTime => Ok(0),
        }
    }
}
