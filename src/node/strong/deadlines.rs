//! When a waiting request fails (`docs/protocol.md#deadlines`).
//!
//! A request waits for as long as the cluster makes progress, however slowly. It fails only if this node has had no
//! leader with a majority for [`Timing::request`], or if there is one but nothing has been replicated or committed for
//! [`Timing::progress`].

use base::{
    buffer::OutBuf,
    limits::Timing,
    proto::{Style, reply::ReplyWriter},
    time::Instant,
};
use data::tx::Replies;

const SUSPECT: &str = "ERR the leader stopped while it was running this request, so the request was not sent to the \
    next leader; nothing written";

/// What a node knows of the leader that its requests wait for.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Deadlines {
    has_leader: bool,
    /// The last time at which there seemed to be a leader with a majority.
    leader_at: Instant,
    /// The last sign of progress. It lies in the future while a leader of the last release has announced long work.
    progress_at: Instant,
    /// A number that changes when the log makes progress.
    position: u64,
}

impl Deadlines {
    #[inline]
    pub(crate) fn observe(&mut self, now: Instant, has_leader: bool, position: u64) {
        if std::mem::replace(&mut self.has_leader, has_leader) || has_leader {
            self.leader_at = now;
        }
        if std::mem::replace(&mut self.position, position) != position {
            self.on_progress(now);
        }
    }

    pub(crate) fn on_progress(&mut self, at: Instant) {
        self.progress_at = self.progress_at.max(at);
    }

    /// The leader has said until when it may be silent. That replaces what it said before.
    pub(crate) const fn expect_progress_at(&mut self, at: Instant) {
        self.progress_at = at;
    }

    /// This node, or one that it may be waiting for, has been busy until now. That time counts toward no deadline.
    pub(crate) fn postpone(&mut self, now: Instant) {
        self.leader_at = now;
        self.on_progress(now);
    }

    /// Whether there is a leader that has made progress within the time that a request waits for a leader.
    pub(crate) fn is_progressing(&self, now: Instant, timing: &Timing) -> bool {
        self.has_leader && now < self.progress_at + timing.request
    }

    /// When a request fails that has been waiting since `since`, if nothing changes.
    pub(crate) fn of(&self, since: Instant, timing: &Timing) -> Instant {
        if self.has_leader {
            return since.max(self.progress_at) + timing.progress;
        }
        // A lost leader is noticed only after it has been silent for a while.
        since.max(self.leader_at.before(timing.silence)) + timing.request
    }
}

/// The replies to `count` requests that are not retried, because they may be what stopped their leader (L14).
pub(crate) fn suspect_replies(count: usize, style: Style) -> Replies {
    let (mut replies, mut error) = (Replies::default(), OutBuf::new());
    ReplyWriter::new(&mut error, style).error(SUSPECT);
    (0..count).for_each(|_| replies.push(error.pending()));
    replies
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::time::Millis;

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
    fn without_a_leader_only_the_time_since_its_last_sign_counts() {
        let (mut deadlines, timing) = (Deadlines::default(), &Timing::DEFAULT);
        deadlines.observe(at(0), true, 1);
        deadlines.observe(at(8450), false, 1);
        deadlines.observe(at(9000), false, 1);
        assert_eq!(deadlines.of(at(1000), timing), at(9800));
        assert_eq!(deadlines.of(at(9000), timing), at(10_800));
    }
}
