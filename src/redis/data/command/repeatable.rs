//! The writes that a client may send again after a closed connection, without any harm.
//!
//! A write that is in doubt normally gets INDOUBT, at which the workers of Celery and RQ exit. They outlive a closed
//! connection, but clients may resend a request after that. So only the writes listed here end with a close.
//!
//! Most idempotent commands are not listed, because a repeated SET could overwrite the newer value of another client,
//! and a repeated ZREM reports that it has removed nothing.

use super::{Spec, draining::WritesByKey, may_block};
use base::proto::Args;

/// The writes with which workers record their own tasks and heartbeats. Each sets or removes something that belongs to
/// one worker or one delivery, or is the same for all of them.
const BOOKKEEPING: WritesByKey = WritesByKey(&[
    // Celery, whose keys may have a prefix.
    (&["hdel", "hset"], &["*unacked"]),
    (&["zadd", "zrem"], &["*unacked_index"]),
    (&["set"], &["*unacked_mutex"]),
    (&["sadd", "srem"], &["*_kombu.binding.*"]),
    // RQ.
    (&["expire", "hset"], &["rq:worker:*"]),
    (&["set"], &["rq:clean_*"]),
]);

/// Whether it does no harm if a client sends this command twice. A blocking pop then takes another element, as it would
/// have done next anyway.
#[must_use]
pub fn is_harmless_to_repeat(called: &Spec, args: Args<'_>) -> bool {
    let increments = args.iter().any(|word| word.eq_ignore_ascii_case(b"incr"));
    !called.may_write
        || (called.pops && may_block(called, args))
        || (BOOKKEEPING.has(called, args) && !increments)
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::proto::Stored;

    #[test]
    fn only_blocking_pops_and_the_bookkeeping_of_workers_may_be_repeated() {
        let is_harmless = |request: &str| {
            let mut stored = Stored::default();
            request.split(' ').for_each(|word| stored.push_word(word.as_bytes()));
            stored.end_request();
            is_harmless_to_repeat(Spec::of(stored.get(0)).unwrap(), stored.get(0))
        };
        let harmless = [
            "GET a",
            "BRPOP jobs 1",
            "XREADGROUP GROUP g c BLOCK 1 STREAMS s >",
            "ZADD unacked_index 1 tag",
            "HDEL shop:unacked tag",
            "EXPIRE rq:worker:one 480",
        ];
        let harmful = [
            "RPOP jobs",
            "XREADGROUP GROUP g c STREAMS s >",
            "SET a 1",
            "ZREM jobs one",
            "ZADD unacked_index INCR 1 tag",
            "HINCRBY rq:worker:one failed_job_count 1",
        ];
        assert_eq!(harmless.map(is_harmless), [true; 6]);
        assert_eq!(harmful.map(is_harmless), [false; 6]);
    }
}
