//! The monotonic and wall clocks of each node. They follow the cluster's simulated time unless a test skews them.

use base::time::{Instant, Now};

/// The wall-clock time at which a cluster starts.
const EPOCH_MS: u64 = 1_700_000_000_000;
const MILLION: u64 = 1_000_000;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Clocks {
    /// The reading of the monotonic clock when the cluster starts.
    pub(super) origin_us: u64,
    /// How much faster than the cluster's time both clocks run, in parts per million.
    pub(super) gain_ppm: u64,
    pub(super) wall_offset_ms: i64,
}

impl Clocks {
    pub(super) const fn read(&self, time: Instant) -> Now {
        let passed = time.as_micros() + time.as_micros() * self.gain_ppm / MILLION;
        Now {
            mono: Instant::from_micros(self.origin_us + passed),
            wall_ms: (EPOCH_MS + passed / 1000).saturating_add_signed(self.wall_offset_ms),
        }
    }

    /// Returns the earliest cluster time at which the monotonic clock has reached `mono`.
    pub(super) fn time_of(&self, mono: Instant) -> Instant {
        let passed = mono.as_micros().saturating_sub(self.origin_us);
        let gained = passed.saturating_mul(self.gain_ppm) / (MILLION + self.gain_ppm);
        Instant::from_micros(passed - gained)
    }
}
