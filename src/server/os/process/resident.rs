//! Keeps the node informed of the resident memory of its process, and of the limit that the system sets.

use std::io;

use super::memory::{self, Purger};
use base::time::{Instant, Millis, Now};
use node::Node;

/// How often a busy loop measures the resident memory.
const MEASURE_EVERY: Millis = Millis(10);
/// The same in the last eighth of the limit, where a few turns can take what is left.
const MEASURE_NEAR_LIMIT_EVERY: Millis = Millis(1);
const NEAR_LIMIT_PART: u64 = 8;
/// How often the limits are read. That of a container can change while it runs.
const LIMITS_EVERY: Millis = Millis(5000);
/// In the upper half of the limit, the loop itself returns free memory whenever the process has grown by what was left
/// divided by this, or by the limit divided by [`GROWTH_MIN_PART`] if that is more.
const GROWTH_PART: u64 = 8;
const GROWTH_MIN_PART: u64 = 256;

pub(crate) struct ResidentMemory {
    purger: Purger,
    measure_at: Instant,
    /// The lowest measurement since the loop has last returned free memory.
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
        let Some(mut resident) = memory::resident_bytes().0 else { return };
        let limit = node.settings().process_limit;
        self.lowest = self.lowest.min(resident);
        let growth_max =
            (limit.saturating_sub(self.lowest) / GROWTH_PART).max(limit / GROWTH_MIN_PART);
        let has_grown = limit > 0 && resident > limit / 2 && resident - self.lowest > growth_max;
        if has_grown || node.evicts_for_memory() {
            // The loop can free memory faster than the purger returns it, so here it waits.
            memory::purge();
            resident = memory::resident_bytes().0.unwrap_or(resident);
            self.lowest = resident;
        } else if node.waits_for_memory() {
            self.purger.hurry();
        }
        if limit > 0 && resident > limit - limit / NEAR_LIMIT_PART {
            self.measure_at = now.mono + MEASURE_NEAR_LIMIT_EVERY;
        }
        node.handle_resident(now, resident);
    }
}
