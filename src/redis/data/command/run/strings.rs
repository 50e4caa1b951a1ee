//! Commands on strings.

use super::{
    keys::read,
    words::{Done, count, key, value, value_or_null},
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        lcs,
        op::{
            Action, Condition, End, Expiry, Refusal, SetReply,
            errors::{NOT_AN_INTEGER, OVERFLOW, TOO_LONG},
            float_sum,
        },
        parse::{expiry, keys, number, several, strings, word},
        room::Room,
    },
    messages::Events,
    store::{Key, strong::Prefetched},
    tx::Tx,
};
use base::proto::{Args, integer, reply::ReplyWriter};

type Reply<'r, 'o> = &'r mut ReplyWriter<'o>;

/// Once MGET has copied this many bytes of values, it checks the size of its whole reply.
const UNCHECKED_SIZE_MAX: usize = 1024 * 1024;

pub(crate) fn get<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    tx.read_as_reply(key(tx, args, 1)?, |value| value_or_null(value, reply))
}

pub(crate) fn set<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    if args.len() > 3 {
        let options = strings::set_options(args, tx.options.limits.value_size_max)?;
        return set_if(tx, (args, 2), options, reply);
    }
    let value = value(tx, args, 2)?;
    tx.overwrite(key(tx, args, 1)?, value);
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

/// Implements SET and its variants. `at` is the index of the value in `args`.
fn set_if<'a>(
    tx: &mut Tx<'_>,
    (args, at): (Args<'a>, usize),
    (condition, answer, expiry): (Condition<'a>, SetReply, Expiry),
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (value, key, times) = (value(tx, args, at)?, key(tx, args, 1)?, tx.times());
    let is_blind =
        condition == Condition::Always && answer == SetReply::Outcome && expiry != Expiry::Keep;
    if is_blind && tx.is_leaderless() {
        tx.records().set(key.bytes, value, expiry);
        reply.ok();
        return Ok(());
    }
    let (held, place) = tx.get_to_put(key, answer == SetReply::Held);
    let held = match held {
        Err(_) if answer != SetReply::Held && !condition.compares() => {
            tx.get_any(key, false).map(|(_, held)| held)
        }
        held => held?,
    };
    let (is_met, end) = (condition.is_met(held), expiry.end(held, times));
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
    tx.read_as_reply(key, |value| value_or_null(value, reply))?;
    tx.delete(key);
    Ok(())
}

pub(crate) fn getex<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let Some(timed) = expiry::get_ex_option(args)? else { return get(tx, args, reply) };
    let expiry = match timed.expiry("getex") {
        Ok(expiry) => expiry,
        // Redis looks up the key before it validates the time.
        Err(CommandError::ExpireTime { .. }) => {
            return read(tx, args, Action::Refused(Refusal::ExpireTime), reply);
        }
        Err(_) => return read(tx, args, Action::Refused(Refusal::NotAnInteger), reply),
    };
    let (key, times) = (key(tx, args, 1)?, tx.times());
    let Some(held) = tx.read_part(key)? else {
        reply.null();
        return Ok(());
    };
    let end = expiry.end(Some(held), times);
    // The expiry changes first, because a value that the reply shares would have to be copied for that.
    if let End::Open(at_ms) = end
        && at_ms != held.expires_at_ms
    {
        tx.set_expiry(key, at_ms);
    }
    tx.peek_as_reply(key, |value| value_or_null(value, reply))?;
    if end == End::Over {
        tx.delete(key);
    }
    Ok(())
}

pub(crate) fn delex<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (condition, key) =
        (strings::del_ex_condition(args, tx.options.limits.value_size_max)?, key(tx, args, 1)?);
    let not_a_string = Fixed("ERR Key should be of string type if conditions are specified");
    let is_met = !condition.compares() || condition.is_met(tx.get(key).map_err(|_| not_a_string)?);
    count(is_met && tx.delete(key), reply)
}

pub(crate) fn delifeq<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (condition, key) = (Condition::Equal(value(tx, args, 2)?), key(tx, args, 1)?);
    count(condition.is_met(tx.get(key)?) && tx.delete(key), reply)
}

pub(crate) fn mget<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let all = keys(args)?;
    let (mut keys, mut size, start) = (all, 0, reply.mark());
    reply.array(keys.len());
    let some = &mut Prefetched::new();
    while !keys.is_empty() {
        tx.peek_tables().keys.prefetch_in(tx.db, keys.iter(), some);
        for key in some.iter() {
            let value = tx.read(*key).ok().flatten().map(|held| held.value);
            let was_small = size <= UNCHECKED_SIZE_MAX;
            size += value.map_or(0, <[u8]>::len);
            value_or_null(value, reply);
            if was_small && size > UNCHECKED_SIZE_MAX {
                check_reply_size(tx, all).inspect_err(|_| reply.rewind(start))?;
            }
        }
        keys = keys.from(some.len());
    }
    Ok(())
}

/// Checks that the values of these keys fit into one reply.
#[cold]
fn check_reply_size(tx: &Tx<'_>, keys: Args<'_>) -> Done<'static> {
    let values = keys.iter().filter_map(|key| tx.peek_string(tx.key(key)));
    Room::for_reply(tx).take_all(values.map(<[u8]>::len))
}

pub(crate) fn mset<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    put_all(tx, strings::pairs(args, tx.options.limits.value_size_max)?);
    reply.ok();
    Ok(())
}

pub(crate) fn msetnx<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let pairs = strings::pairs(args, tx.options.limits.value_size_max)?;
    let is_free = pairs.pairs().all(|(key, _)| tx.meet(tx.key(key)).is_none());
    if is_free {
        put_all(tx, pairs);
    }
    count(is_free, reply)
}

pub(crate) fn msetex<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (pairs, condition, expiry) =
        strings::mset_ex_options(args, tx.options.limits.value_size_max)?;
    if condition == Condition::Always && expiry != Expiry::Keep && tx.is_leaderless() {
        pairs.pairs().for_each(|(key, value)| tx.records().set(key, value, expiry));
        return count(true, reply);
    }
    let meets = |(key, _)| condition.is_met(tx.get_any(tx.key(key), false).map(|(_, held)| held));
    let is_met = condition == Condition::Always || pairs.pairs().all(meets);
    if is_met {
        pairs.pairs().for_each(|(key, value)| put_expiring(tx, tx.key(key), value, expiry));
    }
    count(is_met, reply)
}

/// Sets one key of MSETEX and publishes its events. Unlike for SET, Redis publishes `expire` before `set`.
fn put_expiring(tx: &mut Tx<'_>, key: Key<'_>, value: &[u8], expiry: Expiry) {
    let times = tx.times();
    let held =
        if expiry == Expiry::Keep { tx.get_any(key, false).map(|(_, held)| held) } else { None };
    if let End::Open(expires_at_ms) = expiry.end(held, times) {
        tx.put(key, value, expires_at_ms);
        if matches!(expiry, Expiry::At(_) | Expiry::In(_)) {
            tx.notify((Events::GENERIC, "expire"), key);
        }
        tx.notify((Events::STRING, "set"), key);
    } else if tx.delete(key) {
        tx.notify((Events::GENERIC, "del"), key);
    }
}

fn put_all(tx: &mut Tx<'_>, mut pairs: Args<'_>) {
    let keys = &mut Prefetched::new();
    while !pairs.is_empty() {
        tx.peek_tables().keys.prefetch_in(tx.db, pairs.pairs().map(|(key, _)| key), keys);
        keys.iter().zip(pairs.pairs()).for_each(|(key, (_, value))| tx.overwrite(*key, value));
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
        held?.map_or((Some(0), None), |held| (integer(held.value), held.expires_at_ms));
    let sum = before.ok_or(Fixed(NOT_AN_INTEGER))?.checked_add(by).ok_or(Fixed(OVERFLOW))?;
    tx.put_at((key, place), itoa::Buffer::new().format(sum).as_bytes(), end);
    reply.integer(sum);
    Ok(())
}

pub(crate) fn incrbyfloat<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let key = key(tx, args, 1)?;
    let (before, end) =
        tx.get(key)?.map_or((&b"0"[..], None), |held| (held.value, held.expires_at_ms));
    let sum = float_sum(before, strings::float(args)?).map_err(Fixed)?;
    tx.put(key, sum.as_bytes(), end);
    reply.bulk(sum.as_bytes());
    Ok(())
}

pub(crate) fn append<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (more, key) = (value(tx, args, 2)?, key(tx, args, 1)?);
    let size = tx.get_part(key)?.map_or(0, |held| held.value.len());
    if size + more.len() > tx.options.limits.value_size_max {
        return Err(Fixed(TOO_LONG));
    }
    tx.splice((key, size), size, more);
    count(size + more.len(), reply)
}

pub(crate) fn setrange<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let ((offset, part), key) =
        (strings::overwritten(args, tx.options.limits.value_size_max)?, key(tx, args, 1)?);
    if part.is_empty() && tx.is_leaderless() {
        return read(tx, args, Action::Strlen, reply);
    }
    let size = tx.get_part(key)?.map_or(0, |held| held.value.len());
    if part.is_empty() {
        return count(size, reply);
    }
    tx.splice((key, size), offset, part);
    count(size.max(offset + part.len()), reply)
}

pub(crate) fn lcs<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let ask = several::lcs_options(args)?;
    let not_strings = |_| Fixed("ERR The specified keys must contain string values");
    let keys = [key(tx, args, 1)?, key(tx, args, 2)?];
    let size_left = tx.meter.size_left();
    let first = tx.read(keys[0]).map_err(not_strings)?.map_or(&[][..], |held| held.value);
    // Neither the copy nor the table is made unless it fits. The meter then refuses the request.
    let (first_size, first) =
        (first.len(), if first.len() <= size_left { first.to_vec() } else { Vec::new() });
    let second = tx.read(keys[1]).map_err(not_strings)?.map_or(&[][..], |held| held.value);
    let (memory, cells) = (
        first_size + lcs::memory(first_size, second.len()),
        first_size.saturating_mul(second.len()),
    );
    if memory <= size_left {
        lcs::write(ask, &first, second, reply);
    }
    tx.meter.allocate(memory)?;
    // A thousand cells take about as long as one key lookup.
    tx.outcome.charge(cells.min(lcs::CELLS_MAX) / 1000, 0);
    Ok(())
}
