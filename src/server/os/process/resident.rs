//! Keeps the node informed of the resident memory of its process, and of the limit that the system sets.

use std::io;

use super::memory::{self, Purger};
use base::time::{Instant, Millis, Now};
use node::Node;

/// How often a busy loop measures the resident memory.
const MEASURE_EVERY: Millis = Millis(10);
/// How often the limits are read. That of a container can change while it runs.
const LIMITS_EVERY: Millis = Millis(5000);
/// In the last quarter of the limit, free memory is returned whenever the process has grown by the limit divided by
/// this.
const GROWTH_PART: u64 = 64;

pub(crate) struct ResidentMemory {
    purger: Purger,
    measure_at: Instant,
    /// The lowest measurement since the purger was last hurried.
    lowest: u64,
    /// See [`memory::limits`].
    limits: (Option<u64>, Option<u64>),
    limits_at: Instant,
}

impl ResidentMemory {
    pub(crate) fn start() -> io::Result<Self> {
        Ok(Self {
            purger: Purger::start()?,
            measure_at: Instant::ZERO,
            lowest: 0,
            limits: (None, None),
            limits_at: Instant::ZERO,
        })
    }

    /// See [`memory::limits`].
    pub(crate) fn limits(&mut self, now: Instant) -> (Option<u64>, Option<u64>) {
        if self.limits_at <= now {
            (self.limits, self.limits_at) = (memory::limits(), now + LIMITS_EVERY);
        }
        self.limits
    }

    #[inline]
    pub(crate) fn maybe_report(&mut self, node: &mut Node, now: Now) {
        if now.mono < self.measure_at {
            return;
        }
        self.measure_at = now.mono + MEASURE_EVERY;
        let Some(resident) = memory::resident_bytes().0 else { return };
        node.handle_resident(now, resident);
        let limit = node.settings().process_limit;
        self.lowest = self.lowest.min(resident);
        let has_grown = resident > limit / 4 * 3 && resident - self.lowest > limit / GROWTH_PART;
        if has_grown || node.waits_for_memory() {
            self.purger.hurry();
            self.lowest = resident;
        }
    }
}
