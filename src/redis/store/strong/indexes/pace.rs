//! How much of a node's time indexing may take, in the steps of [`search::Work`].
//!
//! Each turn has a slice. A write earns further steps in proportion to its document, so that ordinary indexes keep up
//! with any rate of writes. A JSON path or a FILTER can't pause, and may overrun all of that. The node then rests from
//! the indexes that do so, and serves its clients at full speed meanwhile.

use base::time::{Instant, Millis};
use search::Work;

/// The steps of a slice for each byte of `Limits::index_slice`.
const SLICE_STEPS_PER_BYTE: usize = 16;
/// The same for a slice of the searches, whose steps can take longer.
const SEARCH_STEPS_PER_BYTE: usize = 2;
/// The least steps of that slice, which are enough to read two documents.
const SEARCH_STEPS_MIN: usize = 128;
/// The slices that a turn may take at most: a few tenths of a second.
const TURN_SLICES_MAX: usize = 128;
/// What a changed key earns: enough to index each byte of its document as text three times.
const EARNED_PER_KEY: usize = 4096;
const EARNED_PER_BYTE: usize = 32;
/// An index that overruns its budget by this many steps is costly.
const OVERRUN_MIN: usize = 1_000_000;
/// An overrun of this many steps delays the next one by a millisecond, about three times as long as they take.
const STEPS_PER_REST_MS: usize = 10_000;
const REST_MAX: Millis = Millis(5000);
/// How long building waits for evictions to make room.
const EVICTION_WAIT_MAX: Millis = Millis(5000);

#[derive(Clone, Debug, Default)]
pub struct Pace {
    /// The position in the changed keys up to which they have earned their steps.
    pub earned_until: u64,
    earned: usize,
    /// The steps of the overruns whose rest has not begun.
    overrun: usize,
    rests_until: Option<Instant>,
    waits_until: Option<Instant>,
    /// Where the next turn begins among the indexes, with the changed keys and with the scans.
    pub next_for_changes: usize,
    pub next_for_scans: usize,
}

impl Pace {
    /// Returns the budget of one slice, for `Limits::index_slice` bytes.
    #[must_use]
    pub const fn slice(size: usize) -> Work {
        Work::new(size.saturating_mul(SLICE_STEPS_PER_BYTE), Self::turn_max(size))
    }

    /// Returns the steps of a slice of the searches.
    #[must_use]
    pub fn search_steps(size: usize) -> u64 {
        size.saturating_mul(SEARCH_STEPS_PER_BYTE).max(SEARCH_STEPS_MIN) as u64
    }

    /// Returns the most steps that a turn takes.
    #[must_use]
    pub const fn turn_max(size: usize) -> usize {
        size.saturating_mul(SLICE_STEPS_PER_BYTE * TURN_SLICES_MAX)
    }

    /// Returns the budget for the changed keys: what they have earned, and `slices` slices.
    pub fn budget(&mut self, size: usize, slices: usize) -> Work {
        self.earned = self.earned.min(Self::turn_max(size));
        let steps = size.saturating_mul(SLICE_STEPS_PER_BYTE * slices);
        Work::new(self.earned.saturating_add(steps), Self::turn_max(size))
    }

    /// Notes that a key has changed. It has `size` bytes now, and will be compared with `prefixes` prefixes.
    pub const fn on_changed(&mut self, size: usize, prefixes: usize) {
        self.earned = self.earned.saturating_add(Self::earned_by(size) + prefixes);
    }

    /// Returns the steps that are enough for a document of `size` bytes in ordinary indexes.
    #[must_use]
    pub const fn earned_by(size: usize) -> usize {
        EARNED_PER_KEY + EARNED_PER_BYTE * size
    }

    pub const fn on_spent(&mut self, work: &Work) {
        self.earned = self.earned.saturating_sub(work.paid());
    }

    /// Steps can't be saved for a later index, or for one that is frozen.
    pub const fn on_caught_up(&mut self) {
        self.earned = 0;
    }

    /// Notes by how many steps an index has exceeded its budget. Returns whether that makes it costly.
    pub const fn on_overrun(&mut self, steps: usize) -> bool {
        if steps >= OVERRUN_MIN {
            self.overrun = self.overrun.saturating_add(steps);
        }
        steps >= OVERRUN_MIN
    }

    /// Whether the costly indexes must wait.
    #[must_use]
    pub const fn rests(&self) -> bool {
        self.overrun > 0 || self.rests_until.is_some()
    }

    /// Ends a rest that is over, or begins one after an overrun. Returns when the current rest ends.
    pub fn update_rest(&mut self, now: Instant) -> Option<Instant> {
        self.rests_until.take_if(|until| *until <= now);
        if self.overrun > 0 {
            let span = Millis((std::mem::take(&mut self.overrun) / STEPS_PER_REST_MS) as u64);
            self.rests_until = Some(now + span.min(REST_MAX));
        }
        self.rests_until
    }

    /// Returns until when building waits, if it does. It `needs_eviction` while the memory is nearly full.
    pub fn wait_for_eviction(&mut self, now: Instant, needs_eviction: bool) -> Option<Instant> {
        self.waits_until =
            needs_eviction.then(|| self.waits_until.unwrap_or(now + EVICTION_WAIT_MAX));
        self.waits_until.filter(|until| *until > now)
    }
}
