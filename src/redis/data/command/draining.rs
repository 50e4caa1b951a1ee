//! The commands that add data, but run while the memory is full, because the workers of a job queue need them.
//!
//! Without them a queue that has filled the memory could never drain. The leader undoes such a request if it takes the
//! data too far beyond their limit ([`Headroom`](crate::tx::Headroom)).

use super::{Spec, glob};
use base::proto::Args;

/// A longer key is not compared with the patterns.
const KEY_SIZE_MAX: usize = 1024;

/// The writes with which workers register, and record the jobs that they have taken. Only the key tells them from the
/// writes of producers. Each library adds a job with a transaction or script that also needs a write which is not
/// listed, or with such a write alone.
const BOOKKEEPING: WritesByKey = WritesByKey(&[
    // BullMQ. Its other scripts for workers begin with a move or a removal.
    (&["set"], &["*:*:*:lock", "*:*:stalled-check"]),
    (&["hset"], &["bull:*", "{bull}:*"]),
    (&["rpush"], &["*:*:*:logs"]),
    // Celery, whose keys may have a prefix.
    (&["sadd", "zadd"], &["*_kombu.binding*"]),
    (&["hset", "set", "zadd"], &["*unacked", "*unacked_index", "*unacked_mutex"]),
    (&["set", "setex"], &["*celery-task-meta-*"]),
    (&["lpush"], &["*.reply.celery.pidbox"]),
    // RQ.
    (&["hincrby", "hincrbyfloat", "hset", "sadd"], &["rq:worker:*", "rq:workers", "rq:workers:*"]),
    (&["hset"], &["rq:execution:*", "rq:job:*", "rq:scheduler:*"]),
    (&["set"], &["rq:clean_*", "rq:scheduler-lock:*"]),
    (&["xadd"], &["rq:results:*"]),
    (&["zadd"], &["rq:executions:*", "rq:failed:*", "rq:finished:*", "rq:wip:*"]),
    // Sidekiq, which would otherwise lose a job that has failed.
    (&["zadd"], &["dead", "retry"]),
    (&["incrby"], &["stat:failed*", "stat:processed*"]),
]);

/// A set of writes. Each row has commands, and patterns for their key.
pub(super) struct WritesByKey(
    pub(super) &'static [(&'static [&'static str], &'static [&'static str])],
);

impl WritesByKey {
    pub(super) fn has(&self, called: &Spec, args: Args<'_>) -> bool {
        let rows = self.0.iter().filter(|(commands, _)| commands.contains(&called.name));
        let mut patterns = rows.flat_map(|(_, patterns)| *patterns);
        let is_listed = |key| patterns.any(|pattern| glob::matches(pattern.as_bytes(), key));
        args.get(1).filter(|key| key.len() <= KEY_SIZE_MAX).is_some_and(is_listed)
    }
}

/// Whether a command is refused in a strong database, while those that add data get the error `shortage`.
#[must_use]
pub fn is_refused(shortage: &str, called: &Spec, args: Args<'_>) -> bool {
    called.is("denyoom") && !(is_of_memory(shortage) && is_for_workers(called, args))
}

/// Whether a command counts against the excess, if it runs despite the error `shortage`.
pub(crate) fn uses_excess(shortage: &str, called: &Spec) -> bool {
    is_of_memory(shortage) && (called.is("denyoom") || called.is_move())
}

pub(crate) fn is_of_memory(shortage: &str) -> bool {
    shortage.starts_with("OOM")
}

fn is_for_workers(called: &Spec, args: Args<'_>) -> bool {
    called.is_move() || BOOKKEEPING.has(called, args)
}
