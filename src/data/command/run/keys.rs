//! Commands on keys of any type.

use super::{
    databases::numbered,
    words::{Done, count, key},
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        op::{Action, Answer, Op, Refusal},
        parse::{self, number, server, word},
        time_limit::TimeLimit,
        types,
        usage::Measure,
    },
    store::{
        Key, PageCursor, RECORD_COST, ScanCursor,
        strong::{Kind, StrongDb, Watch, stored_size},
    },
    tx::{SLOTS_PER_KEY, Tx},
};
use base::{
    buffer::OutBuf,
    proto::{Args, reply::ReplyWriter},
    record::Record,
};

type Reply<'r, 'o> = &'r mut ReplyWriter<'o>;

const SAME: &str = "ERR source and destination objects are the same";
/// Maximum number of records that one SCAN examines, regardless of COUNT. That many take one or two milliseconds.
const SCANNED_MAX: u64 = 2048;
/// Maximum number of records that RANDOMKEY examines to find one that has not expired and that its user may see.
const TRIED_MAX: usize = 1 << 20;

pub(crate) fn del<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    count(parse::keys(args)?.iter().filter(|key| tx.delete(tx.key(key))).count(), reply)
}

pub(crate) fn exists<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    count(parse::keys(args)?.iter().filter(|key| tx.exists(tx.key(key))).count(), reply)
}

/// Executes a read of the key in argument 1.
#[inline]
pub(crate) fn read<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    action: Action,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let (key, wall_ms) = (key(tx, args, 1)?, tx.wall_ms);
    if tx.is_leaderless() {
        tx.perform(&Op::new(key.bytes, action)).write(reply);
        return Ok(());
    }
    let (kind, held) = match action {
        _ if action.scans_value() => (None, tx.read(key)?),
        Action::Refused(Refusal::ExpireTime | Refusal::NotAnInteger) => (None, tx.read_part(key)?),
        Action::GetBit { .. } | Action::GetRange { .. } | Action::Strlen => {
            (None, tx.read_part(key)?)
        }
        _ => tx.read_any(key).map_or((None, None), |(kind, held)| (kind, Some(held))),
    };
    if kind.is_some() && matches!(action, Action::Encoding | Action::Type) {
        match tx.peek(key).filter(|_| action == Action::Encoding) {
            Some(collection) => reply.bulk(types::encoding(collection).as_bytes()),
            None => reply.simple(Kind::name(kind)),
        }
        return Ok(());
    }
    if let (Action::Refused(why), Some(_)) = (action, held) {
        return Err(Fixed(why.text()));
    }
    Op::new(key.bytes, action).answer(held, wall_ms).write(reply);
    Ok(())
}

pub(crate) fn rename<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    rename_if(tx, args, true)?;
    reply.ok();
    Ok(())
}

pub(crate) fn renamenx<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    count(rename_if(tx, args, false)?, reply)
}

fn rename_if<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    replaces: bool,
) -> Result<bool, CommandError<'a>> {
    let (from, to) = (key(tx, args, 1)?, key(tx, args, 2)?);
    tx.meet(from).ok_or(Fixed("ERR no such key"))?;
    Ok(from.bytes != to.bytes && copy_to(tx, from, (tx.db, to), replaces) && tx.delete(from))
}

pub(crate) fn copy<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (mut replaces, mut db, mut at) = (false, tx.db, 3);
    while let Some(option) = args.get(at) {
        if option.eq_ignore_ascii_case(b"replace") {
            (replaces, at) = (true, at + 1);
        } else if option.eq_ignore_ascii_case(b"db") && at + 1 < args.len() {
            (db, at) = (numbered(tx, number(args, at + 1)?)?, at + 2);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let (from, to) = (key(tx, args, 1)?, key(tx, args, 2)?);
    if (tx.db, from.bytes) == (db, to.bytes) {
        return Err(Fixed(SAME));
    }
    count(copy_to(tx, from, (db, to), replaces), reply)
}

pub(crate) fn move_key<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (db, key) = (numbered(tx, number(args, 2)?)?, key(tx, args, 1)?);
    if db == tx.db {
        return Err(Fixed(SAME));
    }
    count(copy_to(tx, key, (db, key), false) && tx.delete(key), reply)
}

/// Copies `from` to the key `to` in `db`. An existing key is overwritten only if `replaces` is set. Returns whether the
/// copy was made.
fn copy_to(tx: &mut Tx<'_>, from: Key<'_>, (db, to): (StrongDb, Key<'_>), replaces: bool) -> bool {
    if tx.meet(from).is_none() {
        return false;
    }
    let own = std::mem::replace(&mut tx.db, db);
    let is_free = replaces || tx.meet(to).is_none();
    tx.select(own);
    if is_free {
        tx.copy(from, (db, to));
    }
    is_free
}

pub(crate) fn memory_usage<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    server::memory_usage_key(args)?;
    let (key, db) = (key(tx, args, 2)?, tx.db);
    let record = tx.meet(key).is_some().then(|| tx.tables().get(db, key.bytes)).flatten();
    match record {
        Some(record) => reply.integer(stored_size(&record) as i64 + RECORD_COST as i64),
        None => reply.null(),
    }
    Ok(())
}

/// OBJECT FREQ and OBJECT IDLETIME.
pub(crate) fn usage<'a>(
    tx: &mut Tx<'_>,
    args: Args<'a>,
    measure: Measure,
    reply: Reply<'_, '_>,
) -> Done<'a> {
    let key = key(tx, args, 2)?;
    let exists = if tx.is_leaderless() {
        tx.perform(&Op::new(key.bytes, Action::Exists)) == Answer::Integer(1)
    } else {
        tx.read_any(key).is_some()
    };
    if exists {
        reply.integer(tx.estimate(measure, key.bytes).map_err(Fixed)? as i64);
    } else {
        reply.null();
    }
    Ok(())
}

/// Replies with the state that the connection must remember for each watched key. The client itself receives OK.
pub(crate) fn watch<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let keys = parse::keys(args)?;
    reply.array(keys.len());
    for key in keys.iter() {
        let existed = tx.meet(tx.key(key)).is_some();
        reply.bulk(&Watch { since: tx.tables().version(), existed }.to_bytes());
    }
    Ok(())
}

/// Returns a predicate for the slots that a command on the whole keyspace covers.
fn shown_slots(tx: &Tx<'_>) -> impl Fn(u32) -> bool + use<> {
    let shown = tx.shown_slots();
    move |slot| shown.as_ref().is_none_or(|shown| shown.contains(slot))
}

/// Returns a predicate for the records whose keys the request's user is shown: those that have not expired and that the
/// user may see.
fn viewer<'t>(tx: &Tx<'t>) -> impl Fn(&Record<'_>) -> bool + use<'t> {
    let (rights, db, wall_ms) = (tx.rights, tx.db, tx.wall_ms);
    move |record| {
        record.visible(wall_ms).is_some() && rights.is_none_or(|rights| rights.sees(db, record.key))
    }
}

pub(crate) fn keys<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (is_shown, db, pattern) = (viewer(tx), tx.db, word(args, 1));
    let (keys, slots) = (tx.tables().counts(db).keys as usize, tx.tables().slots() as usize);
    tx.charge(keys + slots / SLOTS_PER_KEY, 0);
    let (mut limit, size_max) = (TimeLimit::of(tx, true), tx.limits.reply_size_max);
    let (has_slot, tables, mut found, mut count) = (shown_slots(tx), tx.tables(), OutBuf::new(), 0);
    for slot in (0..tables.slots()).filter(|slot| has_slot(*slot)) {
        tables.page(db, slot, PageCursor::default(), |record| {
            if is_shown(&record) && limit.matches(pattern, record.key) {
                ReplyWriter::new(&mut found, reply.style()).key(record.key);
                count += 1;
            }
            found.len() <= size_max && !limit.has_passed()
        });
        if found.len() > size_max {
            return Err(CommandError::ReplySize { limit: size_max });
        }
    }
    limit.finish(tx)?;
    reply.array_of(count, found.pending());
    Ok(())
}

pub(crate) fn scan<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let server::ScanOptions { cursor, pattern, count, kind } = server::scan_options(args)?;
    let (is_shown, db, most) = (viewer(tx), tx.db, count.min(SCANNED_MAX));
    // If the request was routed here by its cursor, the scan stops at the first slot of another shard, so that the next
    // cursor leads to that shard.
    let (has_slot, follows_cursor) =
        (shown_slots(tx), tx.scope.slot.is_some() && !tx.scope.speaks_cluster);
    let mut limit = TimeLimit::of(tx, pattern.is_some());
    let (tables, mut found, mut seen, mut slots) = (tx.tables(), Vec::new(), 0, 0);
    let next = ScanCursor(cursor).advance(
        tables.slots(),
        |slot| tables.slot(db, slot).1,
        |slot, page| {
            slots += 1;
            if !has_slot(slot) {
                return (None, true);
            }
            let rest = tables.page(db, slot, page, |record| {
                seen += 1;
                if kind.is_none_or(|kind| {
                    kind.eq_ignore_ascii_case(Kind::name(Kind::of(&record)).as_bytes())
                }) && is_shown(&record)
                    && pattern.is_none_or(|pattern| limit.matches(pattern, record.key))
                {
                    found.push(record.key.to_vec());
                }
                seen < most
            });
            (rest, seen < most && (!follows_cursor || has_slot(slot + 1)))
        },
    );
    tx.charge(seen as usize + slots / SLOTS_PER_KEY, 0);
    limit.finish(tx)?;
    reply.array(2);
    reply.bulk(next.0.to_string().as_bytes());
    reply.array(found.len());
    found.iter().for_each(|key| reply.key(key));
    Ok(())
}

/// Replies with a random key of the first slot that has any, searching from a random slot.
pub(crate) fn randomkey<'a>(tx: &mut Tx<'_>, _: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (is_shown, db, first, place) =
        (viewer(tx), tx.db, tx.rng.bits() as u32, tx.rng.bits() as usize);
    let (has_slot, tables, mut chosen, mut tried, mut slots) =
        (shown_slots(tx), tx.tables(), None, 0, 0);
    let all = (0..tables.slots()).map(|ahead| (first % tables.slots() + ahead) % tables.slots());
    for slot in all.filter(|slot| has_slot(*slot)) {
        slots += 1;
        let mut left = place % tables.slot(db, slot).0.max(1) + 1;
        tables.page(db, slot, PageCursor::default(), |record| {
            tried += 1;
            if is_shown(&record) {
                left -= 1;
                chosen.get_or_insert_with(Vec::new).splice(.., record.key.iter().copied());
            }
            left > 0 && tried < TRIED_MAX
        });
        if chosen.is_some() || tried >= TRIED_MAX {
            break;
        }
    }
    tx.charge(tried + slots / SLOTS_PER_KEY, 0);
    match chosen {
        Some(key) => reply.key(&key),
        None => reply.null(),
    }
    Ok(())
}
