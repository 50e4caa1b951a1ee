//! FOLLOW, with which `quorate import --follow` makes the cluster repeat the writes of another server
//! (`docs/internals/moving.md`). Each shard has its own state. FOLLOW APPLY runs other commands, so it is in
//! `tx`, with the subcommands that exist only in its payload.

use super::{
    CommandError::{self, Fixed},
    Spec,
    args::NOT_AN_INTEGER,
    follow_group,
    follow_slots::{SLOTS_MOVE, slots_move},
    parse::{arity, word},
    run::words::Done,
    spec::{
        Group,
        Run::{self, Function},
        specs,
    },
};
use crate::{
    store::strong::{
        self, FENCE_STREAM, Following, POSITION_SIZE_MAX, SOURCE_SIZE_MAX, STAGED_STREAM,
        STANDBY_SCHEME, STREAM_NAME_SIZE_MAX, STREAMS_MAX, Standing, StrongDb, share_an_address,
    },
    tx::Tx,
};
use base::{
    probe::{Mutant, planted},
    proto::{Args, integer, reply::ReplyWriter},
    shards::{ShardId, SlotSet},
};

pub(crate) const NOT_FOLLOWING: &str = "NOTFOLLOWING this cluster follows no source";
const OTHER_EPOCH: &str = "CONFLICT this cluster has been promoted or demoted meanwhile";
const BAD_SOURCE: &str = "ERR a source is described by one line of 1 to 512 bytes in UTF-8, without a user, a \
    password or @";

pub(super) const ROWS: &[Spec] = &specs! {
    "follow" -2 Server [] "" ""
        "FOLLOW subcommand [argument ...]"
        "Repeat the writes of another server, for quorate import --follow";
};

pub(super) const SUBCOMMANDS: &[Spec] = &specs! {
    "follow|apply" -6 Server [] "admin noscript" ""
        "FOLLOW APPLY slot stream expected new [payload ...]"
        "Run the source's commands atomically and store the new position, if the stream is at the expected one"
        => Run::Batch;
    "follow|help" 2 Server [] "loading stale" ""
        "FOLLOW HELP" "Print this help";
    "follow|scripts" -2 Server [] "admin noscript" ""
        "FOLLOW SCRIPTS [sha1]" "List the cached scripts, or show one";
    "follow|set" 5 Server [] "admin noscript" ""
        "FOLLOW SET epoch CHECK|GROUP|WATCH value"
        "Store what quorate promote asks of the feeder, or what that has found"
        => Function(set);
    "follow|start" -3 Server [] "admin noscript" ""
        "FOLLOW START source [epoch [FENCED [stream position ...]]|IFEPOCH epoch]"
        "Refuse all writes but FOLLOW APPLY, and stop expiring and evicting keys"
        => Function(start);
    "follow|status" 2 Server [] "admin noscript" ""
        "FOLLOW STATUS" "Show each shard's number, source, slots and positions"
        => Function(status);
    "follow|stop" -2 Server [] "admin noscript" ""
        "FOLLOW STOP [IFEPOCH epoch] [stream id offset ...]"
        "Stop following and accept writes, if the streams have reached the offsets"
        => Function(stop);
    "follow|synced" -6 Server [] "admin noscript" ""
        "FOLLOW SYNCED unix-ms stream id offset [stream id offset ...]"
        "Record that the copy has the source's writes up to a time, if the streams have reached the offsets"
        => Function(synced);
};

fn start<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let is_fit = |text: &&str| {
        (1..=SOURCE_SIZE_MAX).contains(&text.len())
            && !text.contains(|it: char| it.is_control() || it == '@')
    };
    let source = str::from_utf8(word(args, 2)).ok().filter(is_fit).ok_or(Fixed(BAD_SOURCE))?;
    if slots_move(tx) {
        return Err(Fixed(SLOTS_MOVE));
    }
    let hands_over = word(args, 4).eq_ignore_ascii_case(b"fenced");
    if !hands_over && check_epoch(tx, args, 3)?.max(4) < args.len() {
        return Err(arity(Spec::of(args)?));
    }
    match tx.following().source() {
        _ if hands_over => hand_over(tx, source, args)?,
        _ if args.len() == 4 => become_standby(tx, source, unsigned(word(args, 3))?)?,
        Some(other) if other != source => {
            reply.error(format_args!(
                "ERR this cluster already follows {other}; quorate promote --detach ends that"
            ));
            return Ok(());
        }
        Some(_) => {}
        None => tx.start_following(source),
    }
    reply.ok();
    Ok(())
}

/// Makes a fenced source the standby of its successor, at positions up to which that has only the keys of this cluster.
/// The source stays fenced until its feeder has begun. A late request moves no position back, and none once it has.
fn hand_over<'a>(tx: &mut Tx<'_>, source: &str, args: Args<'a>) -> Done<'a> {
    let (epoch, pairs) = (unsigned(word(args, 3))?, args.from(5));
    if !pairs.len().is_multiple_of(2) || pairs.len() / 2 >= STREAMS_MAX {
        return Err(arity(Spec::of(args)?));
    }
    let mut positions = Vec::new();
    for (stream, position) in pairs.pairs() {
        let mut parts = position.split(|byte| *byte == b':');
        let (id, offset) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        if stream.is_empty()
            || !is_word(stream, STREAM_NAME_SIZE_MAX)
            || !is_word(position, POSITION_SIZE_MAX)
        {
            return Err(CommandError::Syntax);
        }
        positions.push((stream, position, id, unsigned(offset)?));
    }
    let following = tx.following();
    let addresses = source.trim_start_matches(STANDBY_SCHEME);
    let is_taken = following.standby_source().is_some_and(|it| !share_an_address(it, addresses));
    if (is_taken || follow_group::is_outdated(following)) && !planted(Mutant::HandsOverTwice) {
        return Err(Fixed("CONFLICT another cluster has taken the place of this one"));
    }
    if following.standing() != Standing::Fenced && !planted(Mutant::RepeatsStandbyEpoch) {
        let is_done = following.epoch() == epoch && following.standby_source().is_some();
        return if is_done { Ok(()) } else { Err(Fixed(OTHER_EPOCH)) };
    }
    become_standby(tx, source, epoch)?;
    tx.set_position(FENCE_STREAM.as_bytes(), b"1");
    for (stream, position, id, offset) in positions {
        if !tx.following().has_reached(stream, id, offset) {
            tx.set_position(stream, position);
        }
    }
    Ok(())
}

/// Whether this can be the name of a stream, or a position.
pub(crate) fn is_word(word: &[u8], size_max: usize) -> bool {
    word.len() <= size_max && word.iter().all(u8::is_ascii_graphic)
}

/// Begins a new epoch as a standby, which keeps the keys and forgets whose copy they are. In the current epoch only the
/// source's addresses change. An epoch that has ended never begins again, so neither the setting `standby-of`, which
/// asks for epoch 1, nor a late request undoes a promotion.
fn become_standby(tx: &mut Tx<'_>, source: &str, epoch: u64) -> Done<'static> {
    if !source.starts_with(STANDBY_SCHEME) {
        return Err(Fixed("ERR with an epoch, the source is quorate://HOST:PORT,..."));
    }
    let current = tx.following().epoch();
    if epoch != current || tx.following().standby_source().is_none() {
        let has_keys = StrongDb::all().any(|db| tx.tables().keys.counts(db).keys > 0);
        if epoch <= current && !planted(Mutant::RepeatsStandbyEpoch) {
            return Err(Fixed(OTHER_EPOCH));
        } else if (current, epoch) == (0, 1) && (has_keys || tx.following().is_on()) {
            return Err(Fixed("ERR this cluster is in use; quorate demote makes it a standby"));
        }
        tx.stop_following();
        tx.set_following_field(Following::CHECK, &[]);
        tx.set_following_field(Following::WATCH, &[]);
        tx.set_following_field(Following::EPOCH, &epoch.to_le_bytes());
    }
    if tx.following().source() != Some(source) {
        tx.start_following(source);
    }
    let mut former = &source[STANDBY_SCHEME.len()..];
    while former.len() > POSITION_SIZE_MAX {
        former = former.rsplit_once(',').map_or("", |(first, _)| first);
    }
    tx.set_following_field(Following::FORMER, former.as_bytes());
    follow_group::on_demoted(tx)
}

fn set<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let field = match &word(args, 3).to_ascii_lowercase()[..] {
        b"check" => Following::CHECK,
        // Views are merged, so they need no epoch.
        b"group" => return follow_group::merge(tx, word(args, 4)).map(|()| reply.ok()),
        b"watch" => Following::WATCH,
        _ => return Err(CommandError::Syntax),
    };
    let value = word(args, 4);
    if value.len() > POSITION_SIZE_MAX {
        return Err(Fixed("ERR the value has more than 256 bytes"));
    } else if unsigned(word(args, 2))? != tx.following().epoch() {
        return Err(Fixed(OTHER_EPOCH));
    }
    tx.set_following_field(field, value);
    reply.ok();
    Ok(())
}

fn stop<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let first = check_epoch(tx, args, 2)?;
    // A promotion that gives up lifts its fence by a staged stream. Another one may have used that fence meanwhile.
    if word(args, 2).starts_with(STAGED_STREAM.as_bytes())
        && tx.following().standby_source().is_some()
    {
        return Err(Fixed(OTHER_EPOCH));
    }
    match unmet_condition(tx, args, first)? {
        Some(error) if tx.following().is_on() => reply.error(error),
        _ => {
            let standing = tx.following().standing();
            tx.stop_following();
            if standing != Standing::Open {
                // Only a request that lifts a fence names no epoch.
                follow_group::on_stopped(tx, first > 2 || standing != Standing::Fenced)?;
            }
            reply.ok();
        }
    }
    Ok(())
}

fn synced<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let (unmet, time_ms) = (unmet_condition(tx, args, 3)?, unsigned(word(args, 2))?);
    if !tx.following().is_on() {
        return Err(Fixed(NOT_FOLLOWING));
    }
    if let Some(error) = unmet {
        reply.error(error);
        return Ok(());
    }
    let latest_ms = tx.following().synced_ms().unwrap_or(0).max(time_ms);
    tx.set_following_field(Following::SYNCED, &latest_ms.to_le_bytes());
    reply.ok();
    Ok(())
}

/// Checks the condition `IFEPOCH epoch`, if argument `at` begins one. Returns the index of the next argument.
fn check_epoch(tx: &mut Tx<'_>, args: Args<'_>, at: usize) -> Result<usize, CommandError<'static>> {
    if args.len() < at + 2 || !word(args, at).eq_ignore_ascii_case(b"ifepoch") {
        return Ok(at);
    }
    let is_current = unsigned(word(args, at + 1))? == tx.following().epoch();
    is_current.then_some(at + 2).ok_or(Fixed(OTHER_EPOCH))
}

/// Parses the triples `stream id offset` from argument `first` on. Returns the error for the first stream that is
/// behind, if there is one.
fn unmet_condition<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    first: usize,
) -> Result<Option<String>, CommandError<'a>> {
    if !(args.len() - first).is_multiple_of(3) {
        return Err(arity(Spec::of(args)?));
    }
    let (following, mut unmet) = (tx.following(), None);
    for at in (first..args.len()).step_by(3) {
        let (stream, id, offset) =
            (word(args, at), word(args, at + 1), unsigned(word(args, at + 2))?);
        if unmet.is_none() && !following.has_reached(stream, id, offset) {
            let name = stream[..stream.len().min(STREAM_NAME_SIZE_MAX)].escape_ascii();
            let stored = String::from_utf8_lossy(following.position(stream));
            unmet = Some(format!("BEHIND stream '{name}' is at '{stored}'"));
        }
    }
    Ok(unmet)
}

fn unsigned(word: &[u8]) -> Result<u64, CommandError<'static>> {
    integer(word).and_then(|number| u64::try_from(number).ok()).ok_or(Fixed(NOT_AN_INTEGER))
}

/// Replies with a list of one shard. The client's node joins the lists of all shards.
fn status<'a>(tx: &mut Tx<'_>, _: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let (shown, tables) = (tx.shown_slots(), tx.tables());
    let slots = shown.unwrap_or_else(|| SlotSet::of(0..tables.keys.slots()));
    let ends = Vec::from_iter(slots.ranges().iter().flat_map(|run| [run.start, run.end - 1]));
    let following = tables.metadata.following();
    reply.array(1);
    let notes = [Following::WATCH, Following::CHECK].map(|name| following.field(name));
    let group = strong::Group::of(following);
    let has_notes = group.is_some() || notes.iter().any(|value| !value.is_empty());
    let has_epoch = has_notes || following.epoch() > 0;
    let optional = 2 * usize::from(has_epoch) + 2 * usize::from(has_notes);
    reply.array(4 + optional + usize::from(group.is_some()));
    reply.integer(tables.metadata.shard_state().map_or(ShardId::FIRST, |own| own.me).0.into());
    match following.source() {
        Some(source) => reply.bulk(source.as_bytes()),
        None => reply.null(),
    }
    reply.array(ends.len());
    ends.into_iter().for_each(|slot| reply.integer(slot.into()));
    reply.array(2 * following.positions().len());
    for (stream, position) in following.positions() {
        reply.bulk(stream);
        reply.bulk(position);
    }
    if has_epoch {
        reply.integer(following.epoch() as i64);
        reply.bulk(following.field(Following::FORMER));
    }
    if has_notes {
        notes.iter().for_each(|value| reply.bulk(value));
    }
    if let Some(group) = group {
        reply.bulk(group.to_string().as_bytes());
    }
    Ok(())
}
