//! Notices that the event loop has stood still, as after SIGSTOP or in a suspended machine.
//!
//! A loop that is busy with a long request is not frozen: if its node leads, all clients have waited for it.
//! In both cases the loop then needs some turns to see which connections have ended meanwhile.

use base::time::{Instant, Millis};

/// A process that has used less than a turn's duration divided by this number as processor time was not busy.
const BUSY_SHARE: u64 = 8;
/// After a freeze, the loop catches up with its sockets for at most this many turns, even if new connections keep
/// coming. That is enough for a full backlog, and for the events of 100,000 connections.
const WAKING_TURNS_MAX: u32 = 128;

#[derive(Debug)]
pub(crate) struct Freezes {
    /// Shorter stops don't count. The loop never sleeps for this long.
    span_min: Millis,
    ended_at: Option<Instant>,
    /// The processor time of the process shortly before the current turn.
    processor_us: Option<u64>,
    waking_turns: u32,
    /// Whether the loop is waking from a freeze, and not only from a long request.
    was_frozen: bool,
}

impl Freezes {
    pub(crate) const fn new(span_min: Millis) -> Self {
        Self { span_min, ended_at: None, processor_us: None, waking_turns: 0, was_frozen: false }
    }

    /// Records the user and system time of the process.
    pub(crate) fn on_measured(&mut self, times_us: Option<(u64, u64)>) {
        self.processor_us = times_us.map(|(user, system)| user + system);
    }

    /// Returns whether this turn may see events from the time of a freeze, or of a request that took as long.
    pub(crate) fn begin_turn(&mut self, now: Instant) -> bool {
        if self.ended_at.is_some_and(|at| at + self.span_min < now) {
            self.wake(true);
        }
        self.is_waking()
    }

    pub(crate) const fn was_frozen(&self) -> bool {
        self.is_waking() && self.was_frozen
    }

    pub(crate) const fn is_waking(&self) -> bool {
        self.waking_turns > 0
    }

    /// Records that the last poll has left no events behind. That of the first turn does not count, as it may have
    /// returned before the freeze.
    pub(crate) const fn on_caught_up(&mut self) {
        if self.waking_turns < WAKING_TURNS_MAX {
            self.waking_turns = 0;
        }
    }

    pub(crate) fn end_turn(
        &mut self,
        now: Instant,
        took: Millis,
        measure: impl FnOnce() -> Option<(u64, u64)>,
    ) {
        self.ended_at = Some(now);
        self.waking_turns = self.waking_turns.saturating_sub(1);
        if took > self.span_min {
            let times = self.processor_us.zip(measure());
            let used_us =
                times.map(|(before, (user, system))| (user + system).saturating_sub(before));
            self.wake(used_us.is_some_and(|used_us| used_us < took.0 * 1000 / BUSY_SHARE));
        }
    }

    const fn wake(&mut self, was_frozen: bool) {
        self.was_frozen = was_frozen || self.was_frozen();
        self.waking_turns = WAKING_TURNS_MAX;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_within_or_between_turns_is_a_freeze_and_a_long_request_is_not() {
        let is_frozen = |turn_ms, used_ms: u64, sleep_ms| {
            let (mut freezes, end) = (Freezes::new(Millis(1800)), Instant::ZERO + Millis(turn_ms));
            freezes.on_measured(Some((0, 0)));
            freezes.end_turn(end, Millis(turn_ms), || Some((used_ms * 1000, 0)));
            assert_eq!(freezes.begin_turn(end + Millis(sleep_ms)), turn_ms.max(sleep_ms) > 1800);
            freezes.was_frozen()
        };
        assert!(is_frozen(1, 1, 2000) && is_frozen(5000, 200, 0));
        assert!(!is_frozen(1, 1, 1000) && !is_frozen(1000, 0, 0) && !is_frozen(5000, 2000, 0));
    }
}
