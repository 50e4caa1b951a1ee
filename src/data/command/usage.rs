//! What OBJECT FREQ and OBJECT IDLETIME ask. The tables store no usage, so the node that runs them supplies it.

pub const FREQUENCY_NEEDS_LFU: &str = "ERR An LFU maxmemory policy is not selected, access frequency not \
    tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to \
    adjust.";
pub const IDLE_TIME_UNDER_LFU: &str = "ERR An LFU maxmemory policy is selected, idle time not tracked. \
    Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.";
/// Redis has no such error, because it stores an access time in every key.
pub const IDLE_TIME_NEEDS_LRU: &str = "ERR An LRU maxmemory policy is not selected, idle time not tracked. \
    Without maxmemory, such a policy tracks keys and evicts none.";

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
    /// Returns the error under a policy that is neither LRU nor LFU.
    #[must_use]
    pub const fn untracked(self) -> &'static str {
        match self {
            Self::Frequency => FREQUENCY_NEEDS_LFU,
            Self::IdleTime => IDLE_TIME_NEEDS_LRU,
        }
    }
}
