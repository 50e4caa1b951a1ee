//! Commands on keys of any type.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    databases::numbered,
    words::{Done, count, key},
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        glob,
        op::{Action, Answer, Op, Refusal, time_to_live},
        parse::{self, number, server, word},
        types,
        usage::Measure,
    },
    messages::Events,
    store::{
        Key, PageCursor, RECORD_COST, ScanCursor, ScanSource,
        strong::{KeyHeader, Kind, StrongDb, Tables, Watch},
    },
    tx::{Replaced, Tx},
};
use base::{
    buffer::OutBuf,
    proto::{Args, reply::ReplyWriter},
    shards::SlotSet,
};

type Reply<'r, 'o> = &'r mut ReplyWriter<'o>;

const SAME: &str = "ERR source and destination objects are the same";
/// Maximum number of records that RANDOMKEY examines to find one that has not expired and that its user may see.
const TRIED_MAX: usize = 1 << 20;
/// RANDOMKEY gives up drawing after one draw for this many keys, which is a fraction of the time of reading them all.
const KEYS_PER_DRAW: usize = 64;
/// Number of draws that RANDOMKEY makes in addition, however few keys there are.
const DRAWS_MIN: usize = 4;
/// KEYS and SCAN collect names in a buffer that doubles its capacity, and then copy them to the reply.
const COPIES_OF_NAMES: usize = 3;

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
    let (key, wall_ms) = (key(tx, args, 1)?, tx.options.wall_ms);
    if tx.is_leaderless() {
        tx.records().perform(&Op::new(key.bytes, action)).write(reply);
        return Ok(());
    }
    let (kind, held) = match action {
        Action::Ttl { form } => {
            let expiry = tx.read_any(key).map(|header| header.expires_at_ms());
            reply.integer(time_to_live(expiry, form, wall_ms));
            return Ok(());
        }
        Action::Type => {
            reply.simple(tx.read_any(key).map_or("none", |header| Kind::name(header.kind())));
            return Ok(());
        }
        _ if action.scans_value() => (None, tx.read(key)?),
        Action::Refused(Refusal::ExpireTime | Refusal::NotAnInteger) => (None, tx.read_part(key)?),
        Action::GetBit { .. } | Action::GetRange { .. } | Action::Strlen => {
            (None, tx.read_part(key)?)
        }
        _ => tx.get_any(key, true).map_or((None, None), |(kind, held)| (kind, Some(held))),
    };
    if kind.is_some() && action == Action::Encoding {
        match tx.peek(key) {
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
    if from.bytes == to.bytes {
        return Ok(false);
    }
    let Some(replaced) = begin_copy(tx, from, (tx.db, to), replaces) else { return Ok(false) };
    tx.rename(from, (tx.db, to));
    tx.notify((Events::GENERIC, "rename_from"), from);
    tx.notify((Events::GENERIC, "rename_to"), to);
    tx.notify_replaced(to, replaced);
    Ok(true)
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
    let Some(replaced) = begin_copy(tx, from, (db, to), replaces) else {
        return count(false, reply);
    };
    tx.copy(from, (db, to));
    let own = std::mem::replace(&mut tx.db, db);
    tx.notify((Events::GENERIC, "copy_to"), to);
    tx.notify_replaced(to, replaced);
    tx.db = own;
    count(true, reply)
}

pub(crate) fn move_key<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (db, key) = (numbered(tx, number(args, 2)?)?, key(tx, args, 1)?);
    if db == tx.db {
        return Err(Fixed(SAME));
    }
    let is_done = begin_copy(tx, key, (db, key), false).is_some();
    if is_done {
        tx.rename(key, (db, key));
    }
    count(is_done, reply)
}

/// If `from` exists and may be copied to the key `to` in `db`, returns what it replaces there. The caller must then
/// copy it. An existing key may be overwritten only if `replaces` is set.
fn begin_copy(
    tx: &mut Tx<'_>,
    from: Key<'_>,
    (db, to): (StrongDb, Key<'_>),
    replaces: bool,
) -> Option<Replaced> {
    let kind = tx.meet(from)?.kind();
    let own = std::mem::replace(&mut tx.db, db);
    let is_free = tx.meet(to).is_none() || replaces;
    let replaced = if is_free { Some(tx.begin_replacing(to, kind)) } else { None };
    tx.db = own;
    replaced
}

pub(crate) fn memory_usage<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    server::memory_usage_key(args)?;
    let (key, db) = (key(tx, args, 2)?, tx.db);
    let header =
        tx.meet(key).is_some().then(|| tx.tables().keys.header_of(db, key.bytes)).flatten();
    match header {
        Some(header) => reply.integer(header.stored_size() as i64 + RECORD_COST as i64),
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
        tx.records().perform(&Op::new(key.bytes, Action::Exists)) == Answer::Integer(1)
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

/// Returns a predicate for the keys that the request's user is shown: those that have not expired and that the
/// user may see.
fn viewer<'t>(tx: &Tx<'t>) -> impl Fn(&KeyHeader<'_>) -> bool + use<'t> {
    let (caller, db, wall_ms) = (tx.caller.clone(), tx.db, tx.options.wall_ms);
    move |header| {
        header.is_visible(wall_ms) && caller.rights().is_none_or(|it| it.sees(db, header.key()))
    }
}

/// Iterates over the slots from `from` on that have keys.
fn occupied_slots(tables: &Tables, db: StrongDb, from: u32) -> impl Iterator<Item = u32> {
    let next = move |slot: &u32| tables.keys.occupied_slot(db, slot + 1);
    std::iter::successors(tables.keys.occupied_slot(db, from), next)
}

pub(crate) fn keys<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (is_shown, db, pattern) = (viewer(tx), tx.db, word(args, 1));
    let keys = tx.tables().keys.counts(db).keys as usize;
    tx.outcome.charge(keys, 0);
    let (meter, size_max) = (&tx.meter, tx.options.limits.reply_size_max);
    let (has_slot, tables, mut found, mut count) =
        (shown_slots(tx), tx.peek_tables(), OutBuf::new(), 0);
    for slot in occupied_slots(tables, db, 0).filter(|slot| has_slot(*slot)) {
        tables.keys.page(db, slot, PageCursor::default(), |header| {
            if is_shown(&header) && glob::matches_metered(pattern, header.key(), meter) {
                ReplyWriter::new(&mut found, reply.style()).key(header.key());
                count += 1;
            }
            found.len() <= size_max && meter.check_size(COPIES_OF_NAMES * found.len()).is_ok()
        });
        if found.len() > size_max {
            return Err(CommandError::ReplySize { limit: size_max });
        }
        meter.result()?;
    }
    reply.array_of(count, found.pending());
    Ok(())
}

pub(crate) fn scan<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let server::ScanOptions { cursor, pattern, count, kind } = server::scan_options(args)?;
    let (is_shown, db, size_max) = (viewer(tx), tx.db, tx.options.limits.reply_size_max);
    let (shown, slots, cursor) = (tx.shown_slots(), tx.tables().keys.slots(), ScanCursor(cursor));
    // If the request was routed here by its cursor, the scan stops at the first slot of another shard, so that the next
    // cursor leads to that shard.
    let own = shown.as_ref().filter(|_| tx.request.slot.is_some() && !tx.caller.speaks_cluster);
    let mut ends = own.into_iter().flat_map(SlotSet::ranges).map(|range| range.end);
    let end = ends.find(|end| *end > cursor.slot()).unwrap_or(slots).min(slots);
    // The page ends early if it would get too large.
    let (meter, page_size) = (&tx.meter, size_max.min(tx.meter.size_left() / COPIES_OF_NAMES) / 2);
    let source = ScannedSlots { tables: tx.peek_tables(), db, shown: shown.as_ref() };
    let (mut found, mut matches) = (OutBuf::new(), 0);
    let (next, read) = cursor.advance(&source, end, count, |header| {
        if kind.is_none_or(|kind| kind.eq_ignore_ascii_case(Kind::name(header.kind()).as_bytes()))
            && is_shown(&header)
            && pattern.is_none_or(|pattern| glob::matches_metered(pattern, header.key(), meter))
        {
            ReplyWriter::new(&mut found, reply.style()).key(header.key());
            matches += 1;
        }
        found.len() < page_size && meter.result().is_ok()
    });
    let next = if next.0 == 0 && end < slots { ScanCursor::at(end) } else { next };
    tx.outcome.charge(read, 0);
    tx.meter.result()?;
    reply.array(2);
    reply.bulk(next.0.to_string().as_bytes());
    reply.array_of(matches, found.pending());
    Ok(())
}

/// The slots of a database that a SCAN covers: those in `shown`, or all.
struct ScannedSlots<'a> {
    tables: &'a Tables,
    db: StrongDb,
    shown: Option<&'a SlotSet>,
}

impl ScanSource for ScannedSlots<'_> {
    fn occupied_slot(&self, from: u32) -> Option<u32> {
        occupied_slots(self.tables, self.db, from)
            .find(|slot| self.shown.is_none_or(|shown| shown.contains(*slot)))
    }

    fn slot(&self, slot: u32) -> (usize, u64) {
        self.tables.keys.slot(self.db, slot)
    }

    fn read(&self, slot: u32, visit: impl FnMut(KeyHeader<'_>) -> bool) {
        self.tables.keys.page(self.db, slot, PageCursor::default(), visit);
    }
}

/// Replies with one of the keys that the user is shown, each with the same probability. It draws from all keys until it
/// gets such a key, and searches for one if they are rare.
pub(crate) fn randomkey<'a>(tx: &mut Tx<'_>, _: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (is_shown, has_slot, db) = (viewer(tx), shown_slots(tx), tx.db);
    let keys = tx.tables().keys.counts(db).keys as usize;
    for _ in 0..DRAWS_MIN + keys.min(TRIED_MAX) / KEYS_PER_DRAW {
        tx.outcome.charge(1, 0);
        let bits = tx.rng.bits();
        let Some((slot, header)) = tx.tables().keys.draw(db, bits) else { break };
        if has_slot(slot) && is_shown(&header) {
            reply.key(header.key());
            return Ok(());
        }
    }
    // The search may end early, so it starts at a random slot. The key with the lowest random hash wins.
    let (seed, tables) = (tx.rng.bits(), tx.tables());
    let (first, mut chosen, mut tried) = (seed as u32 % tables.keys.slots(), None, 0);
    let before = occupied_slots(tables, db, 0).take_while(|slot| *slot < first);
    for slot in occupied_slots(tables, db, first).chain(before).filter(|slot| has_slot(*slot)) {
        let rest = tables.keys.page(db, slot, PageCursor::default(), |header| {
            tried += 1;
            if is_shown(&header) {
                let hash = xxh3_64_with_seed(header.key(), seed);
                if chosen.as_ref().is_none_or(|(lowest, _)| hash < *lowest) {
                    chosen = Some((hash, header.key().to_vec()));
                }
            }
            tried < TRIED_MAX
        });
        if rest.is_some() {
            break;
        }
    }
    tx.outcome.charge(tried, 0);
    match chosen {
        Some((_, key)) => reply.key(&key),
        None => reply.null(),
    }
    Ok(())
}
