//! EXPIRE and related commands. A time to live counts from when the leader executes the command.

use super::words::{Done, count, key};
use crate::{
    command::{op::End, parse::expiry::expire_options},
    tx::Tx,
};
use base::proto::{Args, reply::ReplyWriter};

/// EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT. `SCALE` is the number of milliseconds per unit.
pub(crate) fn expire<'a, const SCALE: i64, const ABSOLUTE: bool>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: &mut ReplyWriter<'_>,
) -> Done<'a> {
    let names = if ABSOLUTE { ["expireat", "pexpireat"] } else { ["expire", "pexpire"] };
    let (expiry, when) = expire_options(names[usize::from(SCALE == 1)], args, SCALE, ABSOLUTE)?;
    let (key, end) = (key(tx, args, 1)?, expiry.end(None, tx.times()));
    let is_met = tx.meet(key).is_some_and(|header| when.is_met(header.expires_at_ms(), end));
    match end {
        _ if !is_met => {}
        End::Open(at_ms) => tx.set_expiry(key, at_ms),
        End::Over => drop(tx.delete(key)),
    }
    count(is_met, reply)
}

pub(crate) fn persist<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    reply: &mut ReplyWriter<'_>,
) -> Done<'a> {
    let key = key(tx, args, 1)?;
    let expires = tx.meet(key).is_some_and(|header| header.expires_at_ms().is_some());
    if expires {
        tx.set_expiry(key, None);
    }
    count(expires, reply)
}
