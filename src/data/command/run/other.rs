//! Commands without keys, as they run inside a transaction or a script. Outside of those, the client's node answers
//! them.

use super::words::Done;
use crate::{
    command::{
        op::Answer,
        parse::{word, wrong_count},
    },
    tx::Tx,
};
use base::proto::{Args, reply::ReplyWriter};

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
    Answer::time(tx.wall_ms).write(reply);
    Ok(())
}

/// Only replies with OK, because the watched keys were checked before the transaction started.
pub(crate) fn unwatch<'a>(_: &mut Tx<'_>, _: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    reply.ok();
    Ok(())
}
