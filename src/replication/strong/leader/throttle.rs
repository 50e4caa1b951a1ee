//! Decides when the next slice of a slot move may be sent. The assignment may limit the rate. In addition, a leader
//! that is serving requests sends one slice at a time, and pauses after each for twice as long as it took. So neither
//! shard spends more than about a third of its time on the move. Such a leader also pauses between slices when it
//! deletes the keys that have moved away.

use base::time::{Instant, Millis};

/// A leader counts as busy for this long after a request. No pause is longer.
const BUSY: Millis = Millis(100);
/// The length of a pause, as a multiple of the time that its slice took. With 1, clients keep less than half of their
/// throughput.
const REST_FACTOR: u64 = 2;
/// Time from one slice of deletions to the next: several times as long as a slice takes.
const CLEARING_PAUSE: Millis = Millis(2);

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Throttle {
    sent_at: Instant,
    /// Bytes of the last slice.
    size: u64,
    /// When the other shard reported that it had committed the last slice.
    taken_at: Option<Instant>,
    busy_until: Instant,
    cleared_at: Instant,
}

impl Throttle {
    pub(crate) fn on_requests(&mut self, now: Instant) {
        self.busy_until = now + BUSY;
    }

    pub(crate) const fn on_sent(&mut self, now: Instant, size: u64) {
        (self.sent_at, self.size, self.taken_at) = (now, size, None);
    }

    pub(crate) fn on_taken(&mut self, now: Instant) {
        self.taken_at.get_or_insert(now);
    }

    pub(crate) const fn on_cleared(&mut self, now: Instant) {
        self.cleared_at = now;
    }

    pub(crate) fn next_clearing(&self) -> Instant {
        (self.cleared_at + CLEARING_PAUSE).min(self.busy_until)
    }

    /// Returns when the next slice may be sent. `rate` is in bytes per second, and 0 means no limit. `is_taken` means
    /// that the other shard has committed all that was sent.
    pub(crate) fn next_send(&self, rate: u64, is_taken: bool) -> Instant {
        let sent = self.sent_at.as_micros();
        let by_rate = sent + (self.size * 1_000_000).checked_div(rate).unwrap_or(0);
        let rested = match self.taken_at {
            Some(at) => {
                let rest = REST_FACTOR * at.as_micros().saturating_sub(sent);
                Instant::from_micros(at.as_micros() + rest).min(at + BUSY)
            }
            None if is_taken => Instant::ZERO,
            None => self.busy_until,
        };
        Instant::from_micros(by_rate).max(rested.min(self.busy_until))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_leader_rests_twice_as_long_as_a_slice_took_and_an_idle_one_only_for_the_rate() {
        let (at, mut throttle) = (|ms: u64| Instant::from_micros(ms * 1000), Throttle::default());
        throttle.on_sent(at(1000), 500);
        assert_eq!([0, 1000].map(|rate| throttle.next_send(rate, false)), [at(1000), at(1500)]);
        throttle.on_requests(at(1001));
        assert_eq!(throttle.next_send(0, false), at(1101));
        throttle.on_taken(at(1003));
        assert_eq!([0, 1000].map(|rate| throttle.next_send(rate, true)), [at(1009), at(1500)]);
        throttle.on_sent(at(2000), 500);
        throttle.on_taken(at(5000));
        throttle.on_requests(at(5050));
        assert_eq!(throttle.next_send(0, true), at(5100));
    }

    #[test]
    fn only_a_busy_leader_pauses_between_deletions() {
        let (now, mut throttle) = (Instant::ZERO + BUSY, Throttle::default());
        throttle.on_cleared(now);
        assert!(throttle.next_clearing() <= now);
        throttle.on_requests(now);
        assert_eq!(throttle.next_clearing(), now + CLEARING_PAUSE);
    }
}
