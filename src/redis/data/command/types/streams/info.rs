//! The subcommands of XINFO.
//!
//! There is no radix tree here. `radix-tree-keys` and `radix-tree-nodes` approximate what Redis would show for the same
//! number of small entries.

use super::{
    id::Id,
    layout::{Consumer, Group},
    nodes::NODE_LEN_MAX,
    producers::{Idempotence, producers},
    progress::Summary,
    stream::{ALL_IDS, Stream},
    words::{NO_KEY, name, no_group},
};
use crate::{
    command::{
        error::CommandError,
        room::Room,
        types::words::{Checked, Done, Reply, is, key, number, word},
    },
    store::Key,
    tx::Tx,
};
use base::proto::Args;

/// The default maximum length of each list in XINFO STREAM FULL.
const DEFAULT_COUNT: usize = 10;
/// About the bytes that a pending entry takes in a reply, and a group or a consumer, without their names.
const PENDING_SIZE: usize = 32;
const DESCRIPTION_SIZE: usize = 96;

pub(super) fn stream<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (key, wall_ms, mut room) = (key(tx, args, 2)?, tx.options.wall_ms, Room::for_reply(tx));
    let stream = existing(tx, key)?;
    let (full, entries) = (full_count(args)?, stream.entries());
    if let Some(count_max) = full {
        stream.shapes().take_room(stream.all.range(entries.clone()).take(count_max), &mut room)?;
        // Each pending entry of a group repeats the name of its consumer.
        for (name, group) in stream.groups() {
            let listed = stream.pending_in(group, None, ALL_IDS).take(count_max);
            room.take_all(
                listed.map(|pending| PENDING_SIZE + stream.owner_name(group, pending).len()),
            )?;
            let of_consumers = stream
                .pending_count(group, None)
                .min(count_max.saturating_mul(stream.consumers(group).len()));
            room.take(of_consumers * PENDING_SIZE + DESCRIPTION_SIZE + name.len())?;
            room.take_all(stream.consumers(group).map(|(name, _)| DESCRIPTION_SIZE + name.len()))?;
        }
    }
    let (summary, shapes, entries) = (stream.summary(), stream.shapes(), stream.all.range(entries));
    let nodes = entries.len().div_ceil(NODE_LEN_MAX);
    reply.map(if full.is_some() { 15 } else { 16 });
    put_count("length", entries.len(), reply);
    put_count("radix-tree-keys", nodes, reply);
    put_count("radix-tree-nodes", nodes + 1, reply);
    put_id("last-generated-id", summary.last_id, reply);
    put_id("max-deleted-entry-id", summary.max_deleted_id, reply);
    put_number("entries-added", Some(summary.added as i64), reply);
    put_id("recorded-first-entry-id", summary.first_id, reply);
    put_producers(stream, wall_ms, reply);
    if let Some(count_max) = full {
        reply.bulk(b"entries");
        shapes.write(entries.take(count_max), reply);
        put_list("groups", stream.groups().len(), reply);
        for (name, group) in stream.groups() {
            reply.map(8);
            put_name(&name, reply);
            put_progress(summary, group, reply);
            put_pending((stream, group), None, count_max, reply);
            put_consumers((stream, group), count_max, reply);
        }
        return Ok(());
    }
    put_count("groups", stream.groups().len(), reply);
    let ends =
        [("first-entry", entries.clone().next()), ("last-entry", entries.clone().next_back())];
    for (field, element) in ends {
        reply.bulk(field.as_bytes());
        match element {
            Some(element) => shapes.entry(element).write(reply),
            None => reply.null(),
        }
    }
    Ok(())
}

pub(super) fn groups<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let mut room = Room::for_reply(tx);
    let stream = existing(tx, key(tx, args, 2)?)?;
    room.take_all(stream.groups().map(|(name, _)| DESCRIPTION_SIZE + name.len()))?;
    let summary = stream.summary();
    reply.array(stream.groups().len());
    for (name, group) in stream.groups() {
        reply.map(6);
        put_name(&name, reply);
        put_count("consumers", stream.consumers(group).len(), reply);
        put_count("pending", stream.pending_count(group, None), reply);
        put_progress(summary, group, reply);
    }
    Ok(())
}

pub(super) fn consumers<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (key, wall_ms, mut room) = (key(tx, args, 2)?, tx.options.wall_ms, Room::for_reply(tx));
    let stream = existing(tx, key)?;
    let group = stream.group(name(args, 3)?).ok_or_else(|| no_group(args))?;
    room.take_all(stream.consumers(group).map(|(name, _)| DESCRIPTION_SIZE + name.len()))?;
    let since = |ms| wall_ms.saturating_sub(ms) as i64;
    reply.array(stream.consumers(group).len());
    for (name, consumer) in stream.consumers(group) {
        reply.map(4);
        put_name(&name, reply);
        put_count("pending", stream.pending_count(group, Some(consumer)), reply);
        put_number("idle", Some(since(consumer.seen_ms)), reply);
        put_number("inactive", Some(consumer.active_ms.map_or(-1, since)), reply);
    }
    Ok(())
}

fn existing<'a, 't>(tx: &'t mut Tx<'_>, key: Key<'_>) -> Checked<'a, Stream<'t>> {
    Some(Stream::read(tx, key)?).filter(|stream| stream.exists()).ok_or(NO_KEY)
}

/// Parses the options of XINFO STREAM. Returns the maximum length of each list with FULL, and `None` without it.
fn full_count(args: Args<'_>) -> Checked<'_, Option<usize>> {
    match args.len() {
        3 => Ok(None),
        4 if is(word(args, 3), "full") => Ok(Some(DEFAULT_COUNT)),
        6 if is(word(args, 3), "full") && is(word(args, 4), "count") => {
            let count_max = usize::try_from(number(args, 5)?).unwrap_or(DEFAULT_COUNT);
            Ok(Some(if count_max == 0 { usize::MAX } else { count_max }))
        }
        _ => Err(CommandError::SubcommandForm { command: "XINFO", subcommand: word(args, 1) }),
    }
}

fn put_consumers((stream, group): (Stream<'_>, Group), count_max: usize, reply: Reply<'_, '_>) {
    put_list("consumers", stream.consumers(group).len(), reply);
    for (name, consumer) in stream.consumers(group) {
        reply.map(5);
        put_name(&name, reply);
        put_number("seen-time", Some(consumer.seen_ms as i64), reply);
        put_number("active-time", Some(consumer.active_ms.map_or(-1, |ms| ms as i64)), reply);
        put_pending((stream, group), Some(consumer), count_max, reply);
    }
}

/// Writes the six fields about idempotent producers. They leave out what has expired at `wall_ms` and is still stored.
fn put_producers(stream: Stream<'_>, wall_ms: u64, reply: Reply<'_, '_>) {
    let (own, mut active, mut tracked) = (Idempotence::of(stream), 0, 0);
    for count in producers(stream).map(|(_, producer)| producer.tracked(stream, wall_ms)) {
        (active, tracked) = (active + usize::from(count > 0), tracked + count);
    }
    put_number("idmp-duration", Some(own.window.duration_s as i64), reply);
    put_number("idmp-maxsize", Some(own.window.ids_max as i64), reply);
    put_count("pids-tracked", active, reply);
    put_count("iids-tracked", tracked, reply);
    put_number("iids-added", Some(own.added(stream) as i64), reply);
    put_number("iids-duplicates", Some(own.duplicates as i64), reply);
}

/// Writes the fields `pel-count` and `pending`. Without an `owner`, the list covers the whole group and names the
/// consumer of each entry, and `nacked-count` precedes it.
fn put_pending(
    (stream, group): (Stream<'_>, Group),
    owner: Option<Consumer>,
    count_max: usize,
    reply: Reply<'_, '_>,
) {
    let all = stream.pending_in(group, owner, ALL_IDS);
    put_count("pel-count", all.len(), reply);
    if owner.is_none() {
        put_count("nacked-count", stream.released(group).len(), reply);
    }
    put_list("pending", all.len().min(count_max), reply);
    for pending in all.take(count_max) {
        reply.array(3 + usize::from(owner.is_none()));
        pending.id.write(reply);
        if owner.is_none() {
            reply.bulk(stream.owner_name(group, pending));
        }
        reply.integer(pending.delivered_ms as i64);
        reply.integer(pending.deliveries as i64);
    }
}

/// Writes the three fields that describe a group's progress.
fn put_progress(summary: Summary, group: Group, reply: Reply<'_, '_>) {
    put_id("last-delivered-id", group.last_id, reply);
    put_number("entries-read", group.entries_read.map(|read| read as i64), reply);
    put_number("lag", summary.lag(group), reply);
}

fn put_name(name: &[u8], reply: Reply<'_, '_>) {
    reply.bulk(b"name");
    reply.bulk(name);
}

fn put_id(field: &str, id: Id, reply: Reply<'_, '_>) {
    reply.bulk(field.as_bytes());
    id.write(reply);
}

fn put_list(field: &str, len: usize, reply: Reply<'_, '_>) {
    reply.bulk(field.as_bytes());
    reply.array(len);
}

fn put_count(field: &str, count: usize, reply: Reply<'_, '_>) {
    put_number(field, Some(count as i64), reply);
}

fn put_number(field: &str, number: Option<i64>, reply: Reply<'_, '_>) {
    reply.bulk(field.as_bytes());
    match number {
        Some(number) => reply.integer(number),
        None => reply.null(),
    }
}
