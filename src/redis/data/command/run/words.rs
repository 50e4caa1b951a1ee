//! Helpers for arguments and replies that the functions of all commands share.

use crate::{
    command::{
        error::CommandError,
        parse::{checked_key, checked_value, word},
    },
    store::Key,
    tx::Tx,
};
use base::proto::{Args, reply::ReplyWriter};

pub(in crate::command) type Done<'a> = Result<(), CommandError<'a>>;

/// Returns the argument at `index`, validated as a key.
#[inline(always)]
pub(in crate::command) fn key<'a>(
    tx: &Tx<'_>,
    args: Args<'a>,
    index: usize,
) -> Result<Key<'a>, CommandError<'a>> {
    checked_key(word(args, index)).map(|key| tx.key(key))
}

/// Returns the argument at `index`, validated as a string or an element of a collection.
#[inline(always)]
pub(in crate::command) fn value<'a>(
    tx: &Tx<'_>,
    args: Args<'a>,
    index: usize,
) -> Result<&'a [u8], CommandError<'a>> {
    checked_value(word(args, index), tx.options.limits.value_size_max)
}

#[inline(always)]
pub(in crate::command) fn value_or_null(value: Option<&[u8]>, reply: &mut ReplyWriter<'_>) {
    match value {
        Some(value) => reply.bulk(value),
        None => reply.null(),
    }
}

/// Writes an integer reply: a count, a size, or 1 for true and 0 for false.
#[inline]
pub(in crate::command) fn count<'a>(
    number: impl Into<usize>,
    reply: &mut ReplyWriter<'_>,
) -> Done<'a> {
    reply.integer(number.into() as i64);
    Ok(())
}
