//! The form in which protocol 20 relays FOLLOW SYNCED and a conditional START or STOP to a shard: wrapped in a FOLLOW
//! APPLY without a slot. This module can go when protocol 20 does.

use base::proto::Stored;

const WRAPPER: [&[u8]; 3] = [b"FOLLOW", b"APPLY", b""];

/// Returns `None` if the batch is not a wrapped request.
#[cold]
pub(super) fn unwrap_condition(batch: &Stored) -> Option<Stored> {
    let args = batch.iter().next().filter(|args| args.iter().take(WRAPPER.len()).eq(WRAPPER))?;
    let mut words = Stored::default();
    words.push(args.from(WRAPPER.len()));
    Some(words)
}
