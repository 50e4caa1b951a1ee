//! Checks client-side caching: a tracking client never keeps a stale value without receiving an invalidation.
//!
//! The client's cache applies replies and invalidations in the order in which they arrive. So an invalidation that
//! overtakes the reply with the old value leaves that value cached. A later read does not replace a cached value
//! either: a change between the two reads needs an invalidation too.

use super::{Answer, History, Received, Request, Transcript};
use crate::{
    case::{ClientKind, PubSubOp},
    oracle::{Failure, Kind},
};

pub const ORACLE: &str = "caches";

/// Checks that every value which is still cached at the end is current. `current` returns what a read of a key would
/// find now, or `None` if there is no leader to ask, in which case no client may have the key cached.
pub fn check_end(history: &History, current: impl Fn(u8) -> Option<Answer>) -> Result<(), Failure> {
    let open = history.transcripts.iter().filter(|transcript| transcript.is_open);
    for (key, read) in open.flat_map(|transcript| cached(history, transcript)) {
        let now = current(key);
        if now.as_ref() != Some(&read.answer) {
            let now = now.map_or_else(|| "nobody leads".to_owned(), |now| format!("it is {now:?}"));
            let detail = format!("[{read}] is still cached, though {now}");
            return Err(Failure::new(Kind::Safety, ORACLE, &detail));
        }
    }
    Ok(())
}

/// Returns the reads of a connection that were not invalidated, each with its key.
fn cached<'a>(history: &'a History, transcript: &Transcript) -> Vec<(u8, &'a Request)> {
    let mut cache = Vec::new();
    let ClientKind::Caches { no_loop, .. } = transcript.kind else { return cache };
    for (_, received) in &transcript.received {
        match received {
            Received::Answer(number) => {
                let request = &history.requests[*number];
                match (request.op, &request.answer) {
                    (PubSubOp::Get(key, _), Answer::Nil | Answer::Value(_)) => {
                        cache.push((key, request))
                    }
                    (PubSubOp::Set(key, _), _) if no_loop => {
                        cache.retain(|(other, _)| *other != key)
                    }
                    _ => {}
                }
            }
            Received::Invalid(Some(keys)) => cache.retain(|(key, _)| !keys.contains(key)),
            Received::Invalid(None) => cache.clear(),
            Received::Message { .. } | Received::Wrong(_) => {}
        }
    }
    cache
}
