//! Commands without keys, as they run inside a transaction or a script. Outside of those, the client's node answers
//! them.

use super::words::Done;
use crate::{
    command::{
        CommandError::Fixed,
        about,
        op::Answer,
        parse::{word, wrong_count},
    },
    tx::Tx,
};
use base::proto::{Args, reply::ReplyWriter};

/// The work of INFO, as a number of keys that could be read in that time.
const INFO_KEYS: usize = 256;

pub(crate) fn ping<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    match args.len() {
        1 => reply.simple("PONG"),
        2 => return echo(tx, args, reply),
        _ => return Err(wrong_count(args)),
    }
    Ok(())
}

pub(crate) fn echo<'a>(_: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    reply.bulk(word(args, 1));
    Ok(())
}

pub(crate) fn time<'a>(tx: &mut Tx<'_>, _: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    Answer::time(tx.options.wall_ms).write(reply);
    Ok(())
}

pub(crate) fn lolwut<'a>(_: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    about::lolwut(args, reply)
}

/// INFO in a script. In a transaction, the client's node answers it.
pub(crate) fn info<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let node = tx.info().ok_or(Fixed("ERR INFO is not available here"))?;
    let speaks_cluster = tx.caller.speaks_cluster;
    reply.lines(&node.render(args.from(1), tx.tables(), speaks_cluster).map_err(Fixed)?);
    tx.outcome.charge(INFO_KEYS, 0);
    Ok(())
}

/// Only replies with OK, because the watched keys were checked before the transaction started.
pub(crate) fn unwatch<'a>(_: &mut Tx<'_>, _: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    reply.ok();
    Ok(())
}
