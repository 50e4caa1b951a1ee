//! What the functions of all commands share.

use crate::{
    command::{
        error::CommandError,
        parse::{checked_key, word},
    },
    store::Key,
    tx::Tx,
};
use base::proto::{Args, reply::ReplyWriter};

pub(super) type Done<'a> = Result<(), CommandError<'a>>;

/// The word at `index`, as a key.
#[inline(always)]
pub(super) fn key<'a>(
    tx: &Tx<'_>,
    args: Args<'a>,
    index: usize,
) -> Result<Key<'a>, CommandError<'a>> {
    checked_key(word(args, index)).map(|key| tx.key(key))
}

#[inline(always)]
pub(super) fn value_or_null(value: Option<&[u8]>, reply: &mut ReplyWriter<'_>) {
    match value {
        Some(value) => reply.bulk(value),
        None => reply.null(),
    }
}

/// A count, a size, or 1 for yes.
#[inline]
pub(super) fn count<'a>(number: impl Into<usize>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    reply.integer(number.into() as i64);
    Ok(())
}
