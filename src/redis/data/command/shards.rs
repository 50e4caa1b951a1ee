//! SHARDS. The subcommands that change the assignment (the list of shards and the slots of each) run on the
//! leader of the first shard and go through its log. They are all safe to repeat. The client's node answers the other
//! subcommands.

use super::{
    CommandError::{self, Fixed},
    Spec,
    parameters::bytes,
    parse::{ends_with, word},
    run::words::Done,
    spec::{Group, Run::Function, specs},
};
use crate::tx::Tx;
use base::{
    members::MemberAddress,
    proto::{Args, integer, reply::ReplyWriter},
    shards::{ShardId, ShardState, TargetAssignment},
};

pub(super) const ROWS: &[Spec] = &specs! {
    "shards" -1 Server [] "loading stale" ""
        "SHARDS [subcommand]" "Show the shards of the cluster, or change them";
};

pub(super) const SUBCOMMANDS: &[Spec] = &specs! {
    "shards|add" -3 Server [] "admin noscript loading stale" ""
        "SHARDS ADD host:port [YES]"
        "Start adding the empty cluster at this address as a shard, and return the shard's number"
        => Function(add);
    "shards|balance" -2 Server [] "admin noscript loading stale" ""
        "SHARDS BALANCE [bytes per second]" "Move slots until each shard has its share; a rate of 0 means no limit"
        => Function(balance);
    "shards|crossslot" -2 Server [] "admin noscript loading stale" ""
        "SHARDS CROSSSLOT [JSON]"
        "Show the requests at this node that would fail with CROSSSLOT if there were several shards";
    "shards|help" 2 Server [] "loading stale" ""
        "SHARDS HELP" "Print this help";
    "shards|json" 2 Server [] "loading stale" ""
        "SHARDS JSON" "Show the shards and the progress of moves as JSON";
    "shards|recover" 2 Server [] "admin noscript loading stale" ""
        "SHARDS RECOVER"
        "Let a shard that restarted from older data continue and accept the loss; send it to its leader";
    "shards|remove" 3 Server [] "admin noscript loading stale" ""
        "SHARDS REMOVE id" "Move all slots of a shard to the others, and then remove it"
        => Function(remove);
    "shards|stop" 2 Server [] "admin noscript loading stale" ""
        "SHARDS STOP" "Begin no further moves until SHARDS BALANCE"
        => Function(stop);
};

fn add<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let accepts = ends_with(args, 3, "yes")?;
    check_not_following(tx)?;
    let add = |assignment: &mut TargetAssignment, address| {
        if !assignment.has_several() {
            assignment.accepts_cross_slot = accepts;
        }
        assignment.add(address)
    };
    let added = MemberAddress::parse(&String::from_utf8_lossy(word(args, 2)))
        .map_err(|error| format!("ERR {error}"))
        .and_then(|address| change(tx, |assignment| add(assignment, address)));
    match added {
        Ok(id) => reply.integer(id.0.into()),
        Err(error) => reply.error(error),
    }
    Ok(())
}

fn remove<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let id = integer(word(args, 2)).and_then(|id| u16::try_from(id).ok());
    let id = id.ok_or(Fixed("ERR a shard is named by its number; SHARDS lists them"))?;
    check_not_following(tx)?;
    answer(change(tx, |assignment| assignment.remove(ShardId(id))), reply)
}

/// The positions of a shard that follows a source are valid only for the slots that it has.
fn check_not_following(tx: &mut Tx<'_>) -> Done<'static> {
    if tx.following().standby_source().is_some() {
        return Err(Fixed(
            "ERR the shards of a standby can't change; run quorate promote --detach, change them, and run \
             quorate demote",
        ));
    } else if tx.following().is_on() {
        return Err(Fixed(
            "ERR shards can't be added or removed while the cluster follows a source; quorate promote --detach ends \
             that",
        ));
    }
    Ok(())
}

fn stop<'a>(tx: &mut Tx<'_>, _: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    answer(set_pace(tx, true, None), reply)
}

fn balance<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    if args.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let rate = args.get(2).map(|rate| bytes(rate).and_then(|rate| u64::try_from(rate).ok()));
    let rate =
        rate.map(|rate| rate.ok_or(Fixed("ERR the rate is a size like 20mb, or 0 for no limit")));
    answer(set_pace(tx, false, rate.transpose()?), reply)
}

fn set_pace(tx: &mut Tx<'_>, is_stopped: bool, rate: Option<u64>) -> Result<(), String> {
    change(tx, |assignment| {
        (assignment.is_stopped, assignment.rate) = (is_stopped, rate.unwrap_or(assignment.rate));
        Ok(())
    })
}

fn answer<'a>(outcome: Result<(), String>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    match outcome {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error),
    }
    Ok(())
}

/// Applies `edit` to the assignment, and logs the result if it differs.
fn change<T>(
    tx: &mut Tx<'_>,
    edit: impl FnOnce(&mut TargetAssignment) -> Result<T, &'static str>,
) -> Result<T, String> {
    let (held, slots) = (tx.tables().metadata.shard_state().cloned(), tx.tables().keys.slots());
    let mut shard_state = held.unwrap_or_else(|| {
        ShardState::new(ShardId::FIRST, 0, TargetAssignment::first(tx.rng.bits(), slots))
    });
    let before = shard_state.assignment.clone();
    let outcome = edit(&mut shard_state.assignment).map_err(|why| format!("ERR {why}"))?;
    if shard_state.assignment != before {
        shard_state.assignment.number += 1;
        tx.set_shard_state(&shard_state);
    }
    Ok(outcome)
}
