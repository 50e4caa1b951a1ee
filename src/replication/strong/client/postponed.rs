//! Reads whose replies don't fit while other clients have yet to read theirs.
//!
//! The size of a reply shows only when the request runs. So a read runs with [`crate::Allowance::read_work_max`], and
//! if it exceeds that, its replies are dropped and it stays queued. It runs again once the limit has grown by half or
//! has ended, and after `progress-timeout` with the limit of any other request.

use super::{
    session::{Class, Postponed, Session},
    sessions::Sessions,
};
use crate::{replication::raft_log::RaftLog, turn::Turn};
use base::{proto::reply::error_code, time::Instant};

/// How the next attempt of a session runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadLimit {
    Lowered(usize),
    Usual,
    Wait,
}

impl ReadLimit {
    #[cold]
    pub(crate) fn of(session: &mut Session, now: Instant, log: &RaftLog) -> Self {
        let is_read = |class| matches!(class, Class::Copy | Class::Read);
        let batch = session.batches.front().filter(|it| is_read(it.class) && !it.blocks);
        let Some((batch, limit)) = batch.zip(log.allowance.read_work_max) else {
            return Self::Usual;
        };
        match batch.postponed {
            Some(Postponed { since, .. }) if since + log.timing.progress <= now => Self::Usual,
            Some(Postponed { work_max, .. }) if limit < work_max + work_max / 2 => {
                session.progress_at = now;
                Self::Wait
            }
            _ => Self::Lowered(limit),
        }
    }

    /// Lets `attempt` run with this limit.
    pub(crate) fn apply(self, turn: &mut Turn<'_>, attempt: impl FnOnce(&mut Turn<'_>)) {
        let usual = turn.limits.work_size_max;
        if let Self::Lowered(limit) = self {
            turn.limits.work_size_max = usual.min(limit);
        }
        if !matches!(self, Self::Wait) {
            attempt(turn);
        }
        turn.limits.work_size_max = usual;
    }

    /// Postpones the batch if the attempt that has just run has exceeded this limit.
    pub(crate) fn maybe_postpone(self, session: &mut Session, now: Instant) {
        let (Self::Lowered(work_max), Some(batch)) = (self, session.batches.front_mut()) else {
            return;
        };
        let (replies, style) = (&session.replies, batch.requests.context.style);
        if (0..replies.len()).any(|at| error_code(replies.bytes(at, at + 1), style) == Some("OOM"))
        {
            let since = batch.postponed.map_or(now, |earlier| earlier.since);
            batch.postponed = Some(Postponed { since, work_max });
            session.restart();
        }
    }
}

/// Whether a read waits for memory.
#[must_use]
pub fn has_postponed_reads(sessions: &Sessions) -> bool {
    sessions.queued_batches().any(|batch| batch.postponed.is_some())
}
