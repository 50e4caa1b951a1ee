//! Commands on strings.

use super::{
    expiry::apply_end,
    words::{Done, count, key, value_or_null},
};
use crate::{
    command::{
        error::CommandError::Fixed,
        lcs,
        op::{
            Condition, End, Expiry, SetReply,
            errors::{NOT_AN_INTEGER, OVERFLOW, TOO_LONG},
            float_sum,
        },
        parse::{expiry, keys, number, several, strings, value, word},
    },
    store::strong::Prefetched,
    tx::Tx,
};
use base::{
    limits::REPLY_SIZE_MAX,
    proto::{Args, integer, reply::ReplyWriter},
    record::VALUE_SIZE_MAX,
};

type Reply<'r, 'o> = &'r mut ReplyWriter<'o>;

const REPLY_TOO_LARGE: &str =
    "ERR the reply would have more than 500 MiB; ask for fewer values at a time; nothing written";
const _: () = assert!(REPLY_SIZE_MAX == 500 << 20);

pub(crate) fn get<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    tx.read_as_reply(key(tx, args, 1)?, |value| value_or_null(value, reply));
    Ok(())
}

pub(crate) fn set<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    if args.len() > 3 {
        return set_if(tx, (args, 2), strings::set_options(args)?, reply);
    }
    let value = value(args, 2)?;
    tx.put(key(tx, args, 1)?, value, None);
    reply.ok();
    Ok(())
}

pub(crate) fn setnx<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    set_if(tx, (args, 2), (Condition::Absent, SetReply::Flag, Expiry::Never), reply)
}

pub(crate) fn setex<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let expiry = expiry::positive("setex", word(args, 2), 1000, false)?;
    set_if(tx, (args, 3), (Condition::Always, SetReply::Outcome, expiry), reply)
}

pub(crate) fn psetex<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let expiry = expiry::positive("psetex", word(args, 2), 1, false)?;
    set_if(tx, (args, 3), (Condition::Always, SetReply::Outcome, expiry), reply)
}

pub(crate) fn getset<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    set_if(tx, (args, 2), (Condition::Always, SetReply::Held, Expiry::Never), reply)
}

/// The value is the word at `at`.
fn set_if<'a>(
    tx: &mut Tx<'_>,
    (args, at): (Args<'a>, usize),
    (condition, answer, expiry): (Condition<'a>, SetReply, Expiry),
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (value, key, wall_ms) = (value(args, at)?, key(tx, args, 1)?, tx.wall_ms);
    let (held, place) = tx.get_to_put(key, answer == SetReply::Held);
    let (is_met, end) = (condition.is_met(held), expiry.end(held, wall_ms));
    match answer {
        SetReply::Flag => reply.integer(is_met.into()),
        SetReply::Held => value_or_null(held.map(|held| held.value), reply),
        SetReply::Outcome if is_met => reply.ok(),
        SetReply::Outcome => reply.not_set(),
    }
    match end {
        _ if !is_met => {}
        End::Open(expires_at_ms) => tx.put_at((key, place), value, expires_at_ms),
        End::Over => drop(tx.delete(key)),
    }
    Ok(())
}

pub(crate) fn getdel<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let key = key(tx, args, 1)?;
    value_or_null(tx.read(key).map(|held| held.value), reply);
    tx.delete(key);
    Ok(())
}

pub(crate) fn getex<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (timed, key, wall_ms) = (expiry::get_ex_option(args)?, key(tx, args, 1)?, tx.wall_ms);
    let Some(held) = tx.read(key) else {
        reply.null();
        return Ok(());
    };
    // Redis looks for the key before it looks at the time.
    let end =
        timed.map_or(Ok(Expiry::Keep), |timed| timed.expiry("getex"))?.end(Some(held), wall_ms);
    reply.bulk(held.value);
    if end != End::Open(held.expires_at_ms) {
        apply_end(tx, key, end);
    }
    Ok(())
}

pub(crate) fn delex<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (condition, key) = (strings::del_ex_condition(args)?, key(tx, args, 1)?);
    count(condition.is_met(tx.get(key)) && tx.delete(key), reply)
}

pub(crate) fn mget<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let mut keys = keys(args)?;
    let may_be_large = keys.len() > REPLY_SIZE_MAX / tx.value_size_max();
    let mut size = |key| tx.get_part(tx.key(key)).map_or(0, |held| held.value.len());
    if may_be_large && keys.iter().map(&mut size).sum::<usize>() > REPLY_SIZE_MAX {
        return Err(Fixed(REPLY_TOO_LARGE));
    }
    reply.array(keys.len());
    let some = &mut Prefetched::new();
    while !keys.is_empty() {
        tx.prefetch(keys.iter(), some);
        some.iter().for_each(|key| value_or_null(tx.read(*key).map(|held| held.value), reply));
        keys = keys.from(some.len());
    }
    Ok(())
}

pub(crate) fn mset<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    put_all(tx, strings::pairs(args)?);
    reply.ok();
    Ok(())
}

pub(crate) fn msetnx<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let pairs = strings::pairs(args)?;
    let is_free = pairs.pairs().all(|(key, _)| tx.get_part(tx.key(key)).is_none());
    if is_free {
        put_all(tx, pairs);
    }
    count(is_free, reply)
}

fn put_all(tx: &mut Tx<'_>, mut pairs: Args<'_>) {
    let keys = &mut Prefetched::new();
    while !pairs.is_empty() {
        tx.prefetch(pairs.pairs().map(|(key, _)| key), keys);
        keys.iter().zip(pairs.pairs()).for_each(|(key, (_, value))| tx.put(*key, value, None));
        pairs = pairs.from(2 * keys.len());
    }
}

pub(crate) fn incr<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    add(tx, args, 1, reply)
}

pub(crate) fn decr<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    add(tx, args, -1, reply)
}

pub(crate) fn incrby<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    add(tx, args, number(args, 2)?, reply)
}

pub(crate) fn decrby<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    add(tx, args, strings::decrement(args)?, reply)
}

fn add<'a>(tx: &mut Tx<'_>, args: Args<'a>, by: i64, reply: Reply<'_, '_>) -> Done<'a> {
    let key = key(tx, args, 1)?;
    let (held, place) = tx.get_to_put(key, false);
    let (before, end) =
        held.map_or((Some(0), None), |held| (integer(held.value), held.expires_at_ms));
    let sum = before.ok_or(Fixed(NOT_AN_INTEGER))?.checked_add(by).ok_or(Fixed(OVERFLOW))?;
    tx.put_at((key, place), itoa::Buffer::new().format(sum).as_bytes(), end);
    reply.integer(sum);
    Ok(())
}

pub(crate) fn incrbyfloat<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let by = strings::float(args)?;
    let key = key(tx, args, 1)?;
    let (before, end) =
        tx.get(key).map_or((&b"0"[..], None), |held| (held.value, held.expires_at_ms));
    let sum = float_sum(before, by).map_err(Fixed)?;
    tx.put(key, sum.as_bytes(), end);
    reply.bulk(sum.as_bytes());
    Ok(())
}

pub(crate) fn append<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (more, key) = (value(args, 2)?, key(tx, args, 1)?);
    let size = tx.get_part(key).map_or(0, |held| held.value.len());
    if size + more.len() > VALUE_SIZE_MAX {
        return Err(Fixed(TOO_LONG));
    }
    tx.splice((key, size), size, more);
    count(size + more.len(), reply)
}

pub(crate) fn setrange<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let ((offset, part), key) = (strings::overwritten(args)?, key(tx, args, 1)?);
    let size = tx.get_part(key).map_or(0, |held| held.value.len());
    if part.is_empty() {
        return count(size, reply);
    }
    tx.splice((key, size), offset, part);
    count(size.max(offset + part.len()), reply)
}

pub(crate) fn lcs<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let ask = several::lcs_options(args)?;
    let first = tx.read(key(tx, args, 1)?).map_or_else(Vec::new, |held| held.value.to_vec());
    let second = tx.read(key(tx, args, 2)?).map_or(&[][..], |held| held.value);
    lcs::write(ask, &first, second, reply);
    // About the time of a lookup for each thousand cells.
    let cells = first.len().saturating_mul(second.len()).min(lcs::CELLS_MAX);
    tx.charge(cells / 1000, 0);
    Ok(())
}
