//! When a failed index is built again.
//!
//! Only building it shows whether an index fits, and an attempt that fails fills the memory for a while. So the size of
//! the whole index is estimated from the part that was built, and attempts that rely on this estimate are spaced out.
//! The estimate can be far too high, for example if the scan began with the only documents. So it never rules out a
//! room that has grown by a quarter.

use base::{
    probe::{Mutant, planted},
    time::{Instant, Millis},
};

/// The room is ample once it has grown by a quarter, and by this many bytes.
const AMPLE_GAIN_MIN: u64 = 1 << 20;
/// A gain of less than the room divided by this is not worth an attempt.
const GAIN_MIN_PART: u64 = 256;
/// The estimate divided by this is taken for its error.
const ERROR_PART: u64 = 8;
/// The pause after an attempt without ample room, which doubles with each.
const PAUSE_MIN: Millis = Millis(1000);
const PAUSE_MAX: Millis = Millis(60_000);

/// What was known when an index ran out of memory.
#[derive(Clone, Copy, Debug)]
pub struct Failure {
    /// The bytes that it could use.
    pub(super) room: u64,
    /// The keys of database 0.
    pub(super) keys: u64,
    /// Estimates for the whole index.
    pub(super) documents: u64,
    pub(super) bytes_per_document: u64,
}

impl Failure {
    pub(super) const fn has_ample_room(self, free: u64) -> bool {
        free >= self.grown_room().saturating_add(AMPLE_GAIN_MIN)
    }

    const fn grown_room(self) -> u64 {
        self.room.saturating_add(self.room / 4)
    }

    /// Whether something has improved, so that the index may fit into `free` bytes now that the database has `keys`
    /// keys. Each key that is gone may have been a document.
    pub(super) fn may_fit(self, free: u64, keys: u64) -> bool {
        let gone = self.keys.saturating_sub(keys);
        let size = self.documents.saturating_sub(gone).saturating_mul(self.bytes_per_document);
        let has_improved = gone > 0 || free.saturating_sub(self.room) > self.room / GAIN_MIN_PART;
        let fits_estimate = has_improved && size - size / ERROR_PART <= free;
        (fits_estimate || free > self.grown_room()) && !planted(Mutant::IndexAwaitsAmpleRoom)
    }
}

/// Spaces out the attempts without ample room.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    pause_ms: u64,
    until: Option<Instant>,
}

impl Backoff {
    pub(super) fn is_over(self, now: Instant) -> bool {
        self.until.is_none_or(|until| until <= now)
    }

    pub(super) fn on_attempt(&mut self) {
        self.pause_ms = (2 * self.pause_ms).clamp(PAUSE_MIN.0, PAUSE_MAX.0);
    }

    /// Notes that an attempt is still running. The pause begins at its end.
    pub(super) fn on_building(&mut self, now: Instant) {
        self.until = Some(now + Millis(self.pause_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_needs_an_improvement_and_room_for_most_of_the_estimate() {
        let near = Failure { room: 99_000, keys: 500, documents: 100, bytes_per_document: 1000 };
        assert!(!near.may_fit(99_000, 500) && !near.may_fit(99_100, 600));
        assert!(near.may_fit(100_000, 500) && near.may_fit(99_000, 499));
        let far = Failure { documents: 400, ..near };
        assert!(!far.may_fit(99_000, 250) && far.may_fit(99_000, 200));
        let between = Failure { documents: 128, ..near };
        assert!(!between.may_fit(111_000, 500) && between.may_fit(112_000, 500));
    }

    #[test]
    fn no_estimate_rules_out_a_room_that_has_grown_by_a_quarter() {
        let far = Failure { room: 100_000, keys: 500, documents: 400, bytes_per_document: 50_000 };
        assert!(!far.may_fit(125_000, 500) && far.may_fit(125_001, 500));
    }

    #[test]
    fn the_pause_doubles_up_to_its_maximum() {
        let mut backoff = Backoff::default();
        assert!(backoff.is_over(Instant::ZERO));
        for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
            backoff.on_attempt();
            backoff.on_building(Instant::ZERO);
            let is_over = |ms| backoff.is_over(Instant::ZERO + Millis(ms));
            assert!(!is_over(1000 * seconds - 1) && is_over(1000 * seconds));
        }
    }
}
