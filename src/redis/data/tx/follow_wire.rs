//! The form in which FOLLOW SYNCED and a conditional START or STOP are relayed to a shard, each in a batch of its own.
//!
//! A node does not know the protocol of other shards, and a leader of protocol 19 closes the link at a request that it
//! can't decode. So the request is wrapped in a FOLLOW APPLY without a slot, which that leader answers with an error.
//! This module can go when protocol 19 does.

use base::proto::{Args, Stored};

const WRAPPER: [&[u8]; 3] = [b"FOLLOW", b"APPLY", b""];

/// The request has at least three words, so the result has as many as FOLLOW APPLY needs.
#[cold]
pub(super) fn wrap_condition(args: Args<'_>) -> Stored {
    let mut words = Stored::default();
    WRAPPER.into_iter().chain(args.iter()).for_each(|word| words.push_word(word));
    words.end_request();
    words
}

/// Returns `None` if the batch is not a wrapped request.
#[cold]
pub(super) fn unwrap_condition(batch: &Stored) -> Option<Stored> {
    let args = batch.iter().next().filter(|args| args.iter().take(WRAPPER.len()).eq(WRAPPER))?;
    let mut words = Stored::default();
    words.push(args.from(WRAPPER.len()));
    Some(words)
}
