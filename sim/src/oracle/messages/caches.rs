//! A client that tracks keys never keeps a stale value unwarned.
//!
//! Its cache takes replies and invalidations in the order in which they come. So an invalidation that overtakes the
//! reply with the old value leaves that value there. A later read does not replace a cached value either: the change
//! between the two must be told too.

use super::{Answer, Heard, History, Request, Transcript};
use crate::{
    case::{Deed, Manner},
    oracle::{Failure, Kind},
};

pub const ORACLE: &str = "caches";

/// `current` says what a read of a key would find now. If nobody can know, no client may have cached it.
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

/// The keys and reads that were not invalidated.
fn cached<'a>(history: &'a History, transcript: &Transcript) -> Vec<(u8, &'a Request)> {
    let mut cache = Vec::new();
    let Manner::Caches { no_loop, .. } = transcript.manner else { return cache };
    for (_, heard) in &transcript.heard {
        match heard {
            Heard::Answer(number) => {
                let request = &history.requests[*number];
                match (request.deed, &request.answer) {
                    (Deed::Get(key, _), Answer::Nil | Answer::Value(_)) => {
                        cache.push((key, request))
                    }
                    (Deed::Set(key, _), _) if no_loop => cache.retain(|(other, _)| *other != key),
                    _ => {}
                }
            }
            Heard::Invalid(Some(keys)) => cache.retain(|(key, _)| !keys.contains(key)),
            Heard::Invalid(None) => cache.clear(),
            Heard::Message { .. } | Heard::Wrong(_) => {}
        }
    }
    cache
}
