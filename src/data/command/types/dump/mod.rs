//! DUMP and RESTORE: a key in the [format of Redis](crate::rdb), so that it can move between that and this store.
//!
//! RESTORE logs the elements, not the payload. IDLETIME and FREQ are checked and have no effect.

pub(crate) mod convert;

use super::words::{Checked, Done, Reply, is, key, number, word};
use crate::{
    command::{
        error::CommandError::{self, Fixed},
        spec::{Spec, rows},
    },
    rdb::{self, BadPayload, Unfit, Value},
    tx::Tx,
};
use base::{proto::Args, record::VALUE_SIZE_MAX};

/// Bytes that a payload may expand to: about what one request can change.
const RESTORED_SIZE_MAX: u64 = 2 * VALUE_SIZE_MAX as u64;
/// An element that is sorted counts as so many that are only copied.
const SORTING_COST: usize = 8;
/// A byte of a payload may be a whole element, or stand for dozens of bytes.
const PAYLOAD_COST: usize = 12;

const MALFORMED: &str = "ERR Bad data format";
const TOO_LARGE: &str = "ERR the payload has a string over 16 MiB, a name over 65,535 bytes, or over 32 MiB in all; \
    quorate import copies larger collections";
const EXPIRING_FIELDS: &str =
    "ERR the payload is a hash whose fields expire; here only whole keys do";
const OTHER_TYPE: &str =
    "ERR Bad data format: the payload is of a module, or of a type that does not exist here";

pub(in crate::command) const ROWS: &[Spec] = rows! { Data
    "dump" 2 [1 0 1 Read] "readonly" "keyspace"
        "DUMP key" "Return what a key holds, in the binary format of Redis"
        dump;
    "restore" -4 [1 0 1 Overwrite] "write denyoom" "keyspace dangerous"
        "RESTORE key milliseconds payload [options]"
        "Create a key from a DUMP; 0 is no expiry; options: REPLACE, ABSTTL"
        restore;
};

fn dump<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let key = key(tx, args, 1)?;
    let value = match tx.read_any(key) {
        None => None,
        Some((None, held)) => Some(Value::String(held.value.to_vec())),
        Some((Some(_), _)) => {
            let all = tx.peek(key).map(|held| held.elements).unwrap_or_default();
            let (len, size) = (all.len(), all.size());
            tx.take_on(2 * len, size)?;
            tx.peek(key).map(convert::value_of)
        }
    };
    match value.as_ref().map(rdb::dump) {
        Some(payload) => {
            tx.charge(0, payload.len());
            reply.bulk(&payload);
        }
        None => reply.null(),
    }
    Ok(())
}

fn restore<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (options, key) = (Options::parse(args)?, key(tx, args, 1)?);
    if tx.meet(key).is_some() && !options.replaces {
        return Err(Fixed("BUSYKEY Target key name already exists."));
    }
    let ms = number(args, 2)?;
    let ms = u64::try_from(ms).map_err(|_| Fixed("ERR Invalid TTL value, must be >= 0"))?;
    let since_ms = if options.is_absolute { 0 } else { tx.wall_ms };
    let end = (ms > 0).then(|| since_ms.saturating_add(ms).min(i64::MAX as u64));
    let value = load(tx, word(args, 3))?;
    let built = match &value {
        Value::String(string) => Err(string),
        _ => Ok(convert::build(tx.rng, &value).ok_or(Fixed(MALFORMED))?),
    };
    match built {
        _ if end.is_some_and(|end| end <= tx.wall_ms) => drop(tx.delete(key)),
        Ok((head, edit)) => tx.put_collection(key, (head, end), &edit),
        Err(string) => tx.put(key, string, end),
    }
    reply.ok();
    Ok(())
}

fn load<'a>(tx: &mut Tx<'_>, payload: &[u8]) -> Checked<'a, Value> {
    tx.take_on(0, PAYLOAD_COST * payload.len())?;
    let value = match rdb::load(payload, RESTORED_SIZE_MAX) {
        Ok(Ok(value)) => value,
        Ok(Err(Unfit::Empty)) | Err(BadPayload::Malformed) => return Err(Fixed(MALFORMED)),
        Ok(Err(Unfit::ExpiringFields)) => return Err(Fixed(EXPIRING_FIELDS)),
        Ok(Err(Unfit::TooLarge)) => return Err(Fixed(TOO_LARGE)),
        Ok(Err(Unfit::Type(_))) | Err(BadPayload::UnknownType(_)) => return Err(Fixed(OTHER_TYPE)),
        Err(BadPayload::Checksum) => {
            return Err(Fixed("ERR DUMP payload version or checksum are wrong"));
        }
    };
    let elements = match &value {
        Value::List(_) | Value::String(_) => 2 * value.count(),
        Value::Hash(_) | Value::Set(_) | Value::SortedSet(..) => SORTING_COST * value.count(),
        Value::Stream(stream) => {
            let parts =
                stream.groups.iter().map(|group| 1 + group.consumers.len() + group.pending.len());
            stream.fields.len() + SORTING_COST * parts.sum::<usize>()
        }
    };
    tx.take_on(elements, 2 * value.size())?;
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
