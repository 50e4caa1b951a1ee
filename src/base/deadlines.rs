//! Decides when a waiting request fails (`docs/internals/requests.md#deadlines`).
//!
//! A request waits for as long as the cluster makes progress, however slowly. It fails only if there has been no
//! majority for [`Timing::request`], or if there is one but it has made no progress for [`Timing::progress`]. In the
//! strong databases, a majority means a leader that has one, or an election among connected members.

use crate::{limits::Timing, time::Instant};

/// What a node knows of the majority that its requests wait for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Deadlines {
    has_majority: bool,
    /// The last time at which there seemed to be a majority.
    majority_at: Instant,
    /// When progress was last seen.
    progress_at: Instant,
    /// A number that changes with each step of progress.
    position: u64,
}

/// Omits the times: the exhaustive search lets a deadline pass at any point, so they must not distinguish its states.
impl std::hash::Hash for Deadlines {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.has_majority.hash(state);
    }
}

impl Deadlines {
    #[inline]
    pub fn observe(&mut self, now: Instant, has_majority: bool, position: u64) {
        if std::mem::replace(&mut self.has_majority, has_majority) || has_majority {
            self.majority_at = now;
        }
        if std::mem::replace(&mut self.position, position) != position {
            self.on_progress(now);
        }
    }

    #[inline]
    pub fn on_progress(&mut self, at: Instant) {
        self.progress_at = self.progress_at.max(at);
    }

    /// Restarts the deadlines because this node, or one that it may be waiting for, has been busy until now. Busy time
    /// counts toward no deadline.
    pub fn postpone(&mut self, now: Instant) {
        self.majority_at = now;
        self.on_progress(now);
    }

    pub const fn has_majority(&self) -> bool {
        self.has_majority
    }

    /// Whether there is a majority, and it has made progress within the last `timing.request`.
    #[inline]
    pub fn is_progressing(&self, now: Instant, timing: &Timing) -> bool {
        self.has_majority && now < self.progress_at + timing.request
    }

    /// Returns the deadline of a request that has been waiting since `since`, assuming that nothing changes.
    #[inline]
    pub fn of(&self, since: Instant, timing: &Timing) -> Instant {
        if self.has_majority {
            return since.max(self.progress_at) + timing.progress;
        }
        // The loss of a node is noticed only after `timing.silence`, so count from that much earlier.
        since.max(self.majority_at.before(timing.silence)) + timing.request
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Millis;

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Millis(ms)
    }

    #[test]
    fn a_request_waits_while_the_log_moves() {
        let (mut deadlines, timing) = (Deadlines::default(), &Timing::DEFAULT);
        deadlines.observe(at(1000), true, 1);
        deadlines.observe(at(9000), true, 1);
        assert_eq!(deadlines.of(at(2000), timing), at(12_000));
        deadlines.observe(at(11_000), true, 2);
        assert_eq!(deadlines.of(at(2000), timing), at(21_000));
    }

    #[test]
    fn without_a_majority_only_the_time_since_its_last_sign_counts() {
        let (mut deadlines, timing) = (Deadlines::default(), &Timing::DEFAULT);
        deadlines.observe(at(0), true, 1);
        deadlines.observe(at(8450), false, 1);
        deadlines.observe(at(9000), false, 1);
        assert_eq!(deadlines.of(at(1000), timing), at(9800));
        assert_eq!(deadlines.of(at(9000), timing), at(10_800));
    }
}
