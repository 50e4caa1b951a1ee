//! The monotonic and wall clocks of each node. They follow the cluster's simulated time, and a test may offset
//! the wall clock.

use base::time::{Instant, Now};

/// The wall-clock time at which a cluster starts.
const EPOCH_MS: u64 = 1_700_000_000_000;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Clocks {
    pub(super) wall_offset_ms: i64,
}

impl Clocks {
    pub(super) const fn read(&self, time: Instant) -> Now {
        let wall_ms = EPOCH_MS + time.as_micros() / 1000;
        Now { mono: time, wall_ms: wall_ms.saturating_add_signed(self.wall_offset_ms) }
    }
}
