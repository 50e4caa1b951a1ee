//! DUMP and RESTORE: a key's value in the [format of Redis](crate::rdb), so that keys can move between Redis and this
//! store.
//!
//! RESTORE logs the elements, not the payload. IDLETIME and FREQ are validated but have no effect. As in Redis,
//! hash fields whose time has passed are restored too, and then expire like any others.

use super::{
    kinds::{descriptor, value_of},
    streams,
    words::charge_collection,
    words::{Checked, Done, Reply, is, key, number, value_or_null, word},
};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        room::Room,
        spec::{Spec, rows},
    },
    messages::Events,
    rdb::{self, BadPayload, Unfit, Value},
    tx::{EXCEEDS_MEMORY, Tx},
};
use base::proto::Args;
use store::strong::{Collection, Kind};

const MALFORMED: &str = "ERR Bad data format";
const TOO_LARGE: &str = "ERR the payload has a string over proto-max-bulk-len, a name over 65,535 bytes, or more than \
    one request can write; quorate import copies larger collections";
const OTHER_TYPE: &str =
    "ERR Bad data format: the payload is of a module, or of a type that does not exist here";

/// DUMP copies a value and encodes the copy, in buffers that double their capacity.
const COPIES: usize = 4;
/// The bytes that DUMP takes for an element besides its text, and for a field of a stream.
const MEMORY_PER_ELEMENT: usize = 32;
const MEMORY_PER_FIELD: usize = 160;

pub(in crate::command) const ROWS: &[Spec] = rows! { Data
    "dump" 2 [1 0 1 Read] "readonly" "keyspace"
        "DUMP key" "Return what a key holds, in the binary format of Redis"
        dump;
    "restore" -4 [1 0 1 Overwrite] "write denyoom" "keyspace dangerous"
        "RESTORE key milliseconds payload [options]"
        "Create a key from a DUMP; a TTL of 0 means no expiry; options: REPLACE, ABSTTL"
        restore;
};

fn dump<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let key = key(tx, args, 1)?;
    let value = match tx.read_any(key).map(|header| header.kind()) {
        None => None,
        Some(None) => {
            let string = tx.peek_string(key).unwrap_or_default();
            tx.meter.allocate_each(string.len(), COPIES)?;
            Some(Value::String(string.to_vec()))
        }
        Some(Some(kind)) => {
            let current = tx.peek(key);
            if let Some(current) = current {
                (descriptor(kind).check_size)(Room::for_reply(tx), current)?;
                tx.meter.allocate(memory_of_dump(current))?;
            }
            current.map(value_of)
        }
    };
    // The copy of the value is freed before the reply is written.
    value_or_null(value.map(|value| rdb::dump(&value)).as_deref(), reply);
    Ok(())
}

/// Returns the bytes that DUMP allocates for a collection.
pub(super) fn memory_of_dump(collection: Collection<'_>) -> usize {
    let (size, len) = (collection.elements.size(), collection.elements.len());
    match collection.head.kind {
        // JSON text is longer than the stored document.
        Kind::Json => 2 * COPIES * size,
        // A stream is copied into lists of separate strings first, with the names of the fields in every entry.
        Kind::Stream => {
            let entries = streams::entry_sizes(collection)
                .map(|(size, fields)| COPIES * size + fields * MEMORY_PER_FIELD);
            entries.sum::<usize>() + COPIES * size + len * MEMORY_PER_FIELD
        }
        _ => COPIES * size + len * MEMORY_PER_ELEMENT,
    }
}

fn restore<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (options, key) = (Options::parse(args)?, key(tx, args, 1)?);
    if tx.meet(key).is_some() && !options.replaces {
        return Err(Fixed("BUSYKEY Target key name already exists."));
    }
    let ms = number(args, 2)?;
    let ms = u64::try_from(ms).map_err(|_| Fixed("ERR Invalid TTL value, must be >= 0"))?;
    let since_ms = if options.is_absolute { 0 } else { tx.options.wall_ms };
    let end = (ms > 0).then(|| since_ms.saturating_add(ms));
    if end.is_some_and(|end| i64::try_from(end).is_err()) {
        return Err(CommandError::ExpireTime { name: "restore" });
    }
    let built = match load(tx, word(args, 3))? {
        Value::String(string) => Err(string),
        value => {
            let built = value.kind().and_then(|kind| (descriptor(kind).build)(tx.rng, &value));
            let (head, edit) = built.ok_or(Fixed(MALFORMED))?;
            if head.is_extended {
                tx.check_upgraded()?;
            }
            Ok((head, edit))
        }
    };
    if end.is_some_and(|end| end <= tx.due_ms) {
        if tx.delete(key) {
            tx.notify((Events::GENERIC, "del"), key);
        }
    } else {
        let replaced = tx.begin_replacing(key, built.as_ref().ok().map(|(head, _)| head.kind));
        match built {
            Ok((head, mut edit)) => tx.put_collection(key, (head, end), &mut edit),
            Err(string) => tx.put(key, &string, end),
        }
        tx.notify((Events::GENERIC, "restore"), key);
        tx.notify_replaced(key, replaced);
    }
    reply.ok();
    Ok(())
}

fn load<'a>(tx: &mut Tx<'_>, payload: &[u8]) -> Checked<'a, Value> {
    let memory = tx.options.memory_for_result();
    let (size_max, left) =
        (memory.unwrap_or(tx.options.limits.changes_size_max), tx.meter.size_left() / COPIES);
    let value = match rdb::load(payload, size_max.min(left) as u64) {
        Ok(Ok(value)) => value,
        Ok(Err(Unfit::Empty)) | Err(BadPayload::Malformed) => return Err(Fixed(MALFORMED)),
        Ok(Err(Unfit::TooLarge)) if left < size_max.min(tx.options.limits.value_size_max) => {
            return Err(tx.meter.too_large().into());
        }
        Ok(Err(Unfit::TooLarge)) if memory.is_some() => return Err(Fixed(EXCEEDS_MEMORY)),
        Ok(Err(Unfit::TooLarge)) => return Err(Fixed(TOO_LARGE)),
        Ok(Err(Unfit::Type(_))) | Err(BadPayload::UnknownType(_)) => return Err(Fixed(OTHER_TYPE)),
        Err(BadPayload::Checksum) => {
            return Err(Fixed("ERR DUMP payload version or checksum are wrong"));
        }
    };
    tx.outcome.charge(0, value.size());
    match &value {
        Value::Hash(all, _) | Value::List(all) | Value::Set(all) => {
            charge_collection(&tx.meter, all.len(), value.size())
        }
        // The index of a sorted set has a second element for each member.
        Value::SortedSet(all, _) => charge_collection(&tx.meter, 2 * all.len(), 2 * value.size()),
        Value::Stream(stream) => {
            let len = stream.fields.len() + stream.producers.names().count();
            charge_collection(&tx.meter, len, value.size())
        }
        Value::Module(_) => charge_collection(&tx.meter, 0, value.size()),
        Value::String(string) => tx.meter.allocate_each(string.len(), 3),
    }?;
    let longest = match &value {
        Value::Hash(all, _) | Value::List(all) | Value::Set(all) | Value::SortedSet(all, _) => {
            all.iter().map(<[u8]>::len).max()
        }
        Value::Module(_) => None,
        Value::Stream(stream) => {
            stream.fields.iter().chain(stream.producers.names()).map(<[u8]>::len).max()
        }
        Value::String(string) => Some(string.len()),
    };
    if longest > Some(tx.options.limits.value_size_max) {
        return Err(Fixed(TOO_LARGE));
    }
    if value.has_duplicates() { Err(Fixed(MALFORMED)) } else { Ok(value) }
}

#[derive(Default)]
struct Options {
    replaces: bool,
    is_absolute: bool,
}

impl Options {
    fn parse(args: Args<'_>) -> Checked<'_, Self> {
        let (mut options, mut has_idle_time, mut has_frequency) = (Self::default(), false, false);
        let mut at = 4;
        while let Some(option) = args.get(at) {
            at += 1;
            let has_number = at < args.len();
            if is(option, "replace") {
                options.replaces = true;
            } else if is(option, "absttl") {
                options.is_absolute = true;
            } else if is(option, "idletime") && has_number && !has_frequency {
                if number(args, at)? < 0 {
                    return Err(Fixed("ERR Invalid IDLETIME value, must be >= 0"));
                }
                (has_idle_time, at) = (true, at + 1);
            } else if is(option, "freq") && has_number && !has_idle_time {
                if u8::try_from(number(args, at)?).is_err() {
                    return Err(Fixed("ERR Invalid FREQ value, must be >= 0 and <= 255"));
                }
                (has_frequency, at) = (true, at + 1);
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }
}
