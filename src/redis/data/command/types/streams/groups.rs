//! The subcommands of XGROUP, which create and remove groups and consumers.

use super::{
    changes::Changes,
    id::Id,
    layout::{Group, Metadata, STREAM},
    stream::Stream,
    words::{name, no_group},
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        types::words::{Checked, Done, Reply, count, is, key, number, word},
    },
    messages::Events,
    store::Key,
    tx::Tx,
};
use base::proto::Args;

const NO_KEY: &str = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use \
    the MKSTREAM option to create an empty stream automatically.";

pub(super) fn create<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (entries_read, makes_stream) = options(args, true)?;
    let (key, name, mut changes) = (key(tx, args, 2)?, name(args, 3)?, Changes::default());
    let stream = if makes_stream { Stream::to_change(tx, key)? } else { existing(tx, key)? };
    if args.len() > 8 {
        return Err(wrong_form(args));
    }
    let (metadata, id) = (stream.metadata(), word(args, 4));
    let last_id = if id == b"$" { metadata.last_id } else { Id::parse(id)? };
    if stream.group(name).is_some() {
        return Err(Fixed("BUSYGROUP Consumer Group name already exists"));
    }
    let entries_read = stream.summary().capped(entries_read);
    changes.put_metadata(Metadata { next_group: metadata.next_group + 1, ..metadata });
    changes.put_group(name, Group { number: metadata.next_group, last_id, entries_read });
    let mut edit = changes.edit(stream);
    if stream.exists() {
        tx.edit_quietly(key, &mut edit);
    } else {
        tx.edit(key, STREAM, &mut edit);
    }
    reply.ok();
    Ok(())
}

pub(super) fn set_id<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (entries_read, _) = options(args, false)?;
    let (key, name, mut changes) = (key(tx, args, 2)?, name(args, 3)?, Changes::default());
    let stream = existing(tx, key)?;
    let (group, id) = (stream.group(name).ok_or_else(|| no_group(args))?, word(args, 4));
    if args.len() > 7 {
        return Err(wrong_form(args));
    }
    let last_id = if id == b"$" { stream.metadata().last_id } else { Id::parse_or_limit(id)? };
    changes.put_group(
        name,
        Group { last_id, entries_read: stream.summary().capped(entries_read), ..group },
    );
    let mut edit = changes.edit(stream);
    tx.edit_quietly(key, &mut edit);
    tx.on_change(key);
    tx.notify((Events::STREAM, "xgroup-setid"), key);
    reply.ok();
    Ok(())
}

pub(super) fn destroy<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (key, name, mut changes) = (key(tx, args, 2)?, name(args, 3)?, Changes::default());
    let stream = existing(tx, key)?;
    let group = stream.group(name).inspect(|group| changes.remove_group(name, *group));
    let mut edit = changes.edit(stream);
    tx.edit_quietly(key, &mut edit);
    tx.on_change(key);
    count(group.is_some(), reply)
}

pub(super) fn create_consumer<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (key, consumer, wall_ms) = (key(tx, args, 2)?, name(args, 4)?, tx.options.wall_ms);
    let (stream, mut changes) = (existing(tx, key)?, Changes::default());
    let group = stream.group(name(args, 3)?).ok_or_else(|| no_group(args))?;
    let is_new = stream.consumer(group, consumer).is_none();
    if is_new {
        changes.put_consumer(group, consumer, stream.active_consumer(group, consumer, wall_ms));
    }
    let mut edit = changes.edit(stream);
    tx.edit_quietly(key, &mut edit);
    count(is_new, reply)
}

pub(super) fn delete_consumer<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (key, consumer_name) = (key(tx, args, 2)?, name(args, 4)?);
    let stream = existing(tx, key)?;
    let group = stream.group(name(args, 3)?).ok_or_else(|| no_group(args))?;
    let Some(consumer) = stream.consumer(group, consumer_name) else { return count(false, reply) };
    let pending = stream.pending_count(group, Some(consumer));
    let mut changes = Changes::default();
    changes.remove_consumer((stream, group), consumer_name, consumer);
    let mut edit = changes.edit(stream);
    tx.edit_quietly(key, &mut edit);
    tx.outcome.charge(pending, 0);
    count(pending, reply)
}

fn existing<'a, 't>(tx: &'t mut Tx<'_>, key: Key<'_>) -> Checked<'a, Stream<'t>> {
    Some(Stream::to_change(tx, key)?).filter(|stream| stream.exists()).ok_or(Fixed(NO_KEY))
}

/// Parses the options of CREATE or SETID. Returns ENTRIESREAD, and whether MKSTREAM is given.
fn options(args: Args<'_>, creates: bool) -> Checked<'_, (Option<u64>, bool)> {
    let (mut entries_read, mut makes_stream, mut at) = (None, false, 5);
    while let Some(option) = args.get(at) {
        if creates && is(option, "mkstream") {
            (makes_stream, at) = (true, at + 1);
        } else if is(option, "entriesread") && at + 1 < args.len() {
            let read @ -1.. = number(args, at + 1)? else {
                return Err(Fixed("ERR value for ENTRIESREAD must be positive or -1"));
            };
            (entries_read, at) = (u64::try_from(read).ok(), at + 2);
        } else {
            return Err(wrong_form(args));
        }
    }
    Ok((entries_read, makes_stream))
}

fn wrong_form(args: Args<'_>) -> CommandError<'_> {
    CommandError::SubcommandForm { command: "XGROUP", subcommand: word(args, 1) }
}
