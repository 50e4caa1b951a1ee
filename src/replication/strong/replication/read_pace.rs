//! How much of its log a leader reads at a time for a follower that is far behind.
//!
//! The leader's clients wait while it decodes and sends a chunk. So while their writes commit without that follower,
//! the chunks are small, with a pause between them. They grow with that pause and with the log, so that the follower
//! catches up also over a slow link and under a heavy load.

use base::time::{Instant, Millis};
use raft::Index;

/// The leader is busy for this long after a commit.
const BUSY_FOR: Millis = Millis(20);
/// The least time between two chunks while the leader is busy.
const PAUSE: Millis = Millis(1);
/// The size that each millisecond since the last chunk allows.
const SIZE_PER_MILLI: u64 = 128 * 1024;
/// A chunk has at least this many times the bytes that were logged since the last one.
const LEAD_MIN: u64 = 4;

#[derive(Clone, Debug, Default)]
pub(super) struct ReadPace {
    commit: Index,
    busy_until: Instant,
    paused_until: Option<Instant>,
    /// When the last chunk was planned, and where the log ended then.
    last: Option<(Instant, Index)>,
}

/// Left out of the state's hash, like Raft's timers.
impl std::hash::Hash for ReadPace {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}

impl ReadPace {
    #[inline]
    pub(super) fn on_turn(&mut self, now: Instant, commit: Index) {
        self.paused_until = None;
        if std::mem::replace(&mut self.commit, commit) != commit {
            self.busy_until = now + BUSY_FOR;
        }
    }

    /// Called when a chunk is wanted. Returns whether it may be read now.
    pub(super) fn may_read(&mut self, now: Instant) -> bool {
        let next_at = self.last.map(|(then, _)| (then + PAUSE).min(self.busy_until));
        self.paused_until = next_at.filter(|at| now < *at);
        self.paused_until.is_none()
    }

    /// Returns when the chunk may be read that was refused in this turn.
    pub(super) const fn paused_until(&self) -> Option<Instant> {
        self.paused_until
    }

    /// Returns the most bytes for the next chunk. The log ends at `end`, and `size_after` measures its last entries.
    pub(super) fn next_size(
        &mut self,
        now: Instant,
        end: Index,
        size_after: impl FnOnce(Index) -> u64,
    ) -> u64 {
        let (then, earlier_end) = self.last.replace((now, end)).unwrap_or((now, end));
        if now >= self.busy_until {
            return u64::MAX;
        }
        let by_time = SIZE_PER_MILLI.saturating_mul(now.since(then).0.max(1));
        by_time.max(LEAD_MIN * size_after(earlier_end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_small_only_while_writes_commit_and_the_follower_gains() {
        let mut pace = ReadPace::default();
        let mut size = |ms, commit, logged| {
            let now = Instant::ZERO + Millis(ms);
            pace.on_turn(now, Index(commit));
            pace.next_size(now, Index(commit), |_| logged)
        };
        assert_eq!(size(100, 1, 0), SIZE_PER_MILLI);
        assert_eq!(size(101, 2, 1000), SIZE_PER_MILLI);
        assert_eq!(size(110, 3, 1000), 9 * SIZE_PER_MILLI);
        assert_eq!(size(111, 4, 1 << 20), 4 << 20);
        assert_eq!(size(131, 4, 0), u64::MAX);
        let now = Instant::ZERO + Millis(131);
        assert!(pace.may_read(now));
        pace.on_turn(now, Index(5));
        assert!(!pace.may_read(now));
        assert_eq!(pace.paused_until(), Some(now + PAUSE));
    }
}
