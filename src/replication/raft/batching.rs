//! Group commit across the members: decides when a leader releases new entries to its disk and its followers.
//!
//! A batch costs each member a sync and two messages, however few writes it has. So while one batch is in flight, the
//! leader collects the next. That only delays entries, as a slow network or disk would, so safety is not affected.

use std::ops::Range;

use crate::entry::Index;
use base::time::{Instant, Millis};

/// The next batch waits at most this long after the start of the last one.
const DELAY_MAX: Millis = Millis(5);
/// Entries of this many bytes gain nothing from waiting for more.
pub(crate) const BATCH_SIZE_MAX: u64 = 256 * 1024;
/// If a commit takes more than this many times as long as the leader's sync, the followers are far away. The next batch
/// then waits only for that sync, so that a write still takes one round trip.
const NEAR_FACTOR: u64 = 2;
/// Entries wait only if the leader's syncs take this long. A disk that takes no time is not being synced, and a slower
/// one makes large batches by itself.
const SYNC_MICROS: Range<u64> = 1..DELAY_MAX.0 * 1000 / NEAR_FACTOR;
/// A new measurement moves an average by one part in this many.
const SMOOTHING: u64 = 16;

/// The state of a leader's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Indexes {
    pub(crate) last: Index,
    pub(crate) durable: Index,
    pub(crate) commit: Index,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Batching {
    /// The last entry of the last batch, and when that was released.
    released: Index,
    released_at: Instant,
    next: NextBatch,
    /// [`DELAY_MAX`] after the last turn in which entries had to wait.
    busy_until: Instant,
    sync: Latency,
    commit: Latency,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum NextBatch {
    #[default]
    Empty,
    Waiting,
    /// The last batch is done. This one waits for one more turn, in which the clients that have just got their replies
    /// can join it. Otherwise they would stay split into two groups that take turns.
    Closing,
}

impl Batching {
    /// Returns the last entry that may be sent. Later ones cause no disk write, but may join one that is due.
    pub(crate) const fn released(&self) -> Index {
        self.released
    }

    /// Whether writes are arriving faster than batches finish.
    pub(crate) fn is_busy(&self, now: Instant) -> bool {
        now < self.busy_until
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        match self.next {
            NextBatch::Empty => None,
            NextBatch::Waiting => Some(self.released_at + DELAY_MAX),
            NextBatch::Closing => Some(self.released_at),
        }
    }

    /// Releases the new entries, unless they `may_wait` and have something to wait for.
    pub(crate) fn end_turn(&mut self, now: Instant, log: Indexes, may_wait: bool) {
        self.sync.on_reached(now, log.durable);
        self.commit.on_reached(now, log.commit);
        if log.last == self.released {
            return;
        }
        let is_near = self.commit.micros <= NEAR_FACTOR * self.sync.micros;
        let is_done = log.commit >= self.released || (!is_near && log.durable >= self.released);
        let may_wait = may_wait
            && SYNC_MICROS.contains(&self.sync.micros)
            && now < self.released_at + DELAY_MAX;
        if may_wait && !is_done {
            (self.next, self.busy_until) = (NextBatch::Waiting, now + DELAY_MAX);
        } else if may_wait && is_near && self.next == NextBatch::Waiting {
            self.next = NextBatch::Closing;
        } else {
            (self.released, self.released_at, self.next) = (log.last, now, NextBatch::Empty);
            self.sync.on_released(now, log.last);
            self.commit.on_released(now, log.last);
        }
    }
}

/// The average time from the release of a batch until an index of the log reaches it. One batch at a time is measured.
#[derive(Clone, Copy, Debug, Default)]
struct Latency {
    micros: u64,
    measured: Option<(Index, Instant)>,
}

impl Latency {
    fn on_released(&mut self, now: Instant, last: Index) {
        self.measured.get_or_insert((last, now));
    }

    fn on_reached(&mut self, now: Instant, index: Index) {
        if let Some((_, began)) = self.measured.take_if(|(last, _)| *last <= index) {
            let took = now.as_micros().saturating_sub(began.as_micros());
            self.micros = (self.micros * (SMOOTHING - 1) + took) / SMOOTHING;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a turn, and returns the last released entry.
    fn turn(batching: &mut Batching, micros: u64, [last, durable, commit]: [u64; 3]) -> u64 {
        let log = Indexes { last: Index(last), durable: Index(durable), commit: Index(commit) };
        batching.end_turn(Instant::from_micros(micros), log, true);
        batching.released().0
    }

    /// Returns a leader whose entry 1 took these times, and which has released entry 2 after 10 ms.
    fn after(sync_micros: u64, commit_micros: u64) -> Batching {
        let mut batching = Batching::default();
        assert_eq!(turn(&mut batching, 0, [1, 0, 0]), 1);
        turn(&mut batching, sync_micros, [1, 1, 0]);
        turn(&mut batching, commit_micros, [1, 1, 1]);
        assert_eq!(turn(&mut batching, 10_000, [2, 1, 1]), 2);
        batching
    }

    #[test]
    fn a_single_writer_never_waits() {
        let batching = &mut after(500, 700);
        assert_eq!(turn(batching, 10_700, [3, 2, 2]), 3);
        assert!(!batching.is_busy(Instant::from_micros(10_700)));
    }

    #[test]
    fn entries_wait_for_near_followers_and_one_more_turn() {
        let batching = &mut after(500, 700);
        assert_eq!(turn(batching, 10_500, [3, 2, 1]), 2);
        assert_eq!(turn(batching, 10_700, [4, 2, 2]), 2);
        assert!(batching.next_timer().is_some_and(|at| at.as_micros() <= 10_700));
        assert_eq!(turn(batching, 10_800, [5, 2, 2]), 5);
        assert_eq!(batching.next_timer(), None);
    }

    #[test]
    fn entries_do_not_wait_for_far_followers() {
        let batching = &mut after(500, 4000);
        assert_eq!(turn(batching, 10_200, [3, 1, 1]), 2);
        assert_eq!(turn(batching, 10_500, [3, 2, 1]), 3);
    }

    #[test]
    fn entries_do_not_wait_without_syncs() {
        assert_eq!(turn(&mut after(0, 100), 10_000, [3, 1, 1]), 3);
    }

    #[test]
    fn a_stalled_batch_delays_the_next_one_only_briefly() {
        let batching = &mut after(500, 700);
        assert_eq!(turn(batching, 14_999, [3, 1, 1]), 2);
        assert_eq!(batching.next_timer(), Some(Instant::from_micros(15_000)));
        assert_eq!(turn(batching, 15_000, [3, 1, 1]), 3);
    }
}
