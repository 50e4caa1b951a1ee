//! What requests may do while a shard follows a source, and where FOLLOW APPLY runs.

use super::access::Tx;
use crate::{
    command::{Spec, args::word},
    store::strong::{Following, Standing},
};
use base::{
    probe::{Mutant, planted},
    proto::{Args, integer},
    shards::ShardId,
    slot::Slot,
};

pub const NO_COPY: &str =
    "LOADING this cluster has no complete copy of its source yet; quorate status shows why";

/// Returns the error for a command of a client, if the standing of the shard forbids it. DBSIZE is always allowed.
#[inline]
pub(super) fn refusal(tx: &mut Tx<'_>, called: &Spec) -> Option<String> {
    if refuses_writes(tx) && called.is("write") {
        write_refusal(tx.following())
    } else if refuses_reads(tx) && called.is("readonly") && called.name != "dbsize" {
        tx.following().is_on().then(|| NO_COPY.to_owned())
    } else {
        None
    }
}

/// Whether the shard follows a source, so that the running command must not write.
#[inline]
pub(super) const fn refuses_writes(tx: &Tx<'_>) -> bool {
    tx.peek_tables().metadata.following().is_on() && !tx.caller.is_source
}

/// Whether the shard has no complete copy of its source, so that the running command must not read keys.
#[inline]
fn refuses_reads(tx: &Tx<'_>) -> bool {
    tx.peek_tables().metadata.following().standing() == Standing::Copying
        && !tx.caller.is_source
        && !planted(Mutant::ServesIncompleteCopy)
}

#[cold]
fn write_refusal(following: &Following) -> Option<String> {
    let source = following.source()?;
    Some(match following.standby_source() {
        _ if following.standing() == Standing::Fenced => format!(
            "READONLY this cluster follows {source} and takes no other writes; it is fenced, and quorate status \
             says what to do"
        ),
        Some(source) => format!(
            "READONLY this cluster is a standby of {source} and takes no writes; quorate promote ends that"
        ),
        None => format!(
            "READONLY this cluster follows {source} and takes no other writes; quorate import --cut-over ends that"
        ),
    })
}

/// Returns the slot by which FOLLOW APPLY is routed, if it is valid.
pub(super) fn slot_of(args: Args<'_>, slots: u32) -> Option<Slot> {
    let slot = u32::try_from(integer(word(args, 2))?).ok()?;
    (slot < slots).then_some(Slot(slot))
}

/// Checks that a command of a batch is for this shard. Unlike in other requests its keys may be in several slots,
/// because no slot moves while the shard follows.
pub(super) fn check_shard(tx: &Tx<'_>, called: &Spec, args: Args<'_>) -> Result<(), String> {
    let Some(shard_state) = tx.peek_tables().metadata.shard_state() else { return Ok(()) };
    if called.changes_libraries() && shard_state.me != ShardId::FIRST {
        return Err("ERR only shard 0 changes the libraries of functions".to_owned());
    }
    let check = |key: &[u8]| match Slot::of(key, tx.peek_tables().keys.slots()).0 {
        slot if shard_state.serves(slot) => Ok(()),
        slot => Err(format!("ERR shard {} does not own slot {slot}", shard_state.me)),
    };
    match called.only_key(args) {
        Some(key) => check(key),
        None => called.keys_of(args).into_iter().try_for_each(|(key, _)| check(key)),
    }
}
