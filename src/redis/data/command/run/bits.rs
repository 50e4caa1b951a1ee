//! Commands on the bits of a string. Bit 0 is the highest bit of the first byte.

use super::words::{Done, count, key};
use crate::{
    command::{op::mask, parse::strings::set_bit_options},
    tx::Tx,
};
use base::proto::{Args, reply::ReplyWriter};

pub(crate) fn setbit<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: &mut ReplyWriter<'_>) -> Done<'a> {
    let ((offset, on), key) =
        (set_bit_options(args, tx.options.limits.value_size_max)?, key(tx, args, 1)?);
    let (at, mask) = (offset as usize / 8, mask(offset.into()));
    let value = tx.get_part(key)?.map_or(&[][..], |held| held.value);
    let (held, size) = (value.get(at).copied(), value.len());
    let byte = held.unwrap_or(0);
    let new = if on { byte | mask } else { byte & !mask };
    // As in Redis, a bit that does not change does not trigger WATCH.
    if held != Some(new) {
        tx.splice((key, size), at, &[new]);
    }
    count(byte & mask != 0, reply)
}
