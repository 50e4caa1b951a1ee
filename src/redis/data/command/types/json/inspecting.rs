//! The commands that describe each match of a path, without JSON text.

use super::target::{
    self, MISSING, NO_ARRAY, NO_KEY, NO_OBJECT, Target, clamp, document, integer_or,
};
use crate::{
    command::{
        error::CommandError::{self, Fixed, Words},
        parse::wrong_count,
        room::Room,
        types::{
            sorted_sets::write_double,
            words::{Checked, Done, Reply, is, word},
        },
    },
    tx::Tx,
};
use base::proto::{Args, Style};
use json::{Encoded, Number, Value};

/// What [`describe`] has found. Only `Described` has written a reply.
enum Found {
    Described,
    NoKey,
    /// A legacy path has no match.
    NoMatch,
    /// The first match of a legacy path has this unsuitable type.
    Type(&'static str),
}

/// Writes the reply for one value. Returns false instead if the value has an unsuitable type.
type Describe<'f> = &'f dyn Fn(Encoded<'_>, Reply<'_, '_>) -> bool;

pub(super) fn type_name<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (target, start) = (Target::new(tx, args)?, reply.mark());
    if reply.style() == Style::Resp3 {
        reply.array(1);
    }
    let found = describe(tx, &target, reply, &|value, reply| {
        reply.bulk(value.value().type_name().as_bytes());
        true
    });
    match found.inspect_err(|_| reply.rewind(start))? {
        Found::Described => Ok(()),
        Found::NoKey | Found::NoMatch | Found::Type(_) => null(reply),
    }
}

pub(super) fn resp<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let target = Target::new(tx, args)?;
    // The room for the reply is what the copy of the document leaves.
    tx.meter.allocate(target::copied_size(tx, &target))?;
    let end = reply.size() + Room::for_reply(tx).left();
    let found = describe(tx, &target, reply, &|value, reply| {
        write_resp(value.value(), end, reply);
        true
    });
    match found? {
        Found::Described => Ok(()),
        Found::NoKey => null(reply),
        Found::NoMatch | Found::Type(_) => Err(target.error(MISSING)),
    }
}

pub(super) fn debug<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    if is(word(args, 1), "help") {
        reply.array(2);
        reply.bulk(b"MEMORY <key> [path] - return the stored sizes of values in bytes");
        reply.bulk(b"HELP - print this help");
        return Ok(());
    } else if !is(word(args, 1), "memory") {
        return Err(Fixed("ERR unknown subcommand - try `JSON.DEBUG HELP`"));
    } else if args.len() < 3 {
        return Err(wrong_count(args));
    }
    let target = Target::new(tx, args.from(1))?;
    match describe(tx, &target, reply, &|value, reply| length(value.bytes().len(), reply))? {
        Found::Described => {}
        Found::NoKey if target.path.is_legacy() => reply.integer(0),
        Found::NoKey => reply.array(0),
        Found::NoMatch | Found::Type(_) => return Err(target.error(MISSING)),
    }
    Ok(())
}

pub(super) fn strlen<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let target = Target::new(tx, args)?;
    let found = describe(tx, &target, reply, &|value, reply| {
        let Value::String(string) = value.value() else { return false };
        length(string.len(), reply)
    });
    match found? {
        Found::Described => Ok(()),
        Found::NoKey if target.path.is_legacy() => null(reply),
        Found::NoKey => Err(NO_KEY),
        Found::NoMatch => Err(target.error(MISSING)),
        Found::Type(found) => Err(wrong_type("string", found.as_bytes())),
    }
}

pub(super) fn arrlen<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let target = Target::new(tx, args)?;
    let found = describe(tx, &target, reply, &|value, reply| {
        let Value::Array(array) = value.value() else { return false };
        length(array.len(), reply)
    });
    match found? {
        Found::Described => Ok(()),
        Found::NoKey if target.path.is_legacy() => null(reply),
        Found::NoKey => Err(NO_KEY),
        Found::NoMatch => Err(target.verbatim_error(MISSING)),
        Found::Type(_) => Err(target.verbatim_error(NO_ARRAY)),
    }
}

pub(super) fn arrindex<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let (target, wanted) = (Target::new(tx, args)?, document(tx, args, 3)?);
    let (start, stop) = (integer_or(args, 4, 0)?, integer_or(args, 5, 0)?);
    if args.len() > 6 {
        return Err(wrong_count(args));
    }
    let found = describe(tx, &target, reply, &|value, reply| {
        let Value::Array(array) = value.value() else { return false };
        let start = clamp(start, array.len()).min(array.len().saturating_sub(1));
        let end = if stop == 0 { array.len() } else { clamp(stop, array.len()) };
        let position = array.iter().take(end).skip(start).position(|item| item == wanted.root());
        reply.integer(position.map_or(-1, |position| (start + position) as i64));
        true
    });
    match found? {
        Found::Described => Ok(()),
        Found::NoKey => Err(target.verbatim_error(MISSING)),
        Found::NoMatch => Err(target.error(MISSING)),
        Found::Type(found) => Err(wrong_type("array", found.as_bytes())),
    }
}

pub(super) fn objlen<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let target = Target::new(tx, args)?;
    let found = describe(tx, &target, reply, &|value, reply| {
        let Value::Object(object) = value.value() else { return false };
        length(object.len(), reply)
    });
    match found? {
        Found::Described => Ok(()),
        Found::NoKey if !target.path.is_legacy() => Err(target.verbatim_error(NO_OBJECT)),
        Found::NoKey | Found::NoMatch => null(reply),
        Found::Type(found) => Err(wrong_type("object", found.as_bytes())),
    }
}

pub(super) fn objkeys<'a>(tx: &mut Tx<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Done<'a> {
    let target = Target::new(tx, args)?;
    let found = describe(tx, &target, reply, &|value, reply| {
        let Value::Object(object) = value.value() else { return false };
        reply.array(object.iter().count());
        object.iter().for_each(|(name, _)| reply.bulk(name));
        true
    });
    match found? {
        Found::Described => Ok(()),
        Found::NoKey if !target.path.is_legacy() => Err(NO_KEY),
        Found::NoKey | Found::NoMatch => null(reply),
        Found::Type(_) => Err(target.error(NO_OBJECT)),
    }
}

/// Replies for all matches of a JSONPath, or for the first match of a legacy path.
fn describe(
    tx: &mut Tx<'_>,
    target: &Target<'_>,
    reply: Reply<'_, '_>,
    describe: Describe<'_>,
) -> Checked<'static, Found> {
    let (room, start, size_before) = (Room::for_reply(tx), reply.mark(), reply.size());
    let found = target::read(tx, target.key, &[&target.path], |root, meter| {
        let matches = target.path.find(root, meter)?;
        if target.path.is_legacy() {
            let Some(first) = matches.first() else { return Ok(Found::NoMatch) };
            let is_suitable = describe(*first, reply);
            room.check_count(1, reply.size() - size_before)?;
            return Ok(if is_suitable {
                Found::Described
            } else {
                Found::Type(first.value().type_name())
            });
        }
        reply.array(matches.len());
        for value in matches {
            // Describing a value may have to pass over all values inside it.
            meter.spend_on_bytes(value.bytes().len())?;
            if !describe(value, reply) {
                reply.null();
            }
            room.check_count(1, reply.size() - size_before)?;
        }
        Ok(Found::Described)
    });
    Ok(found.inspect_err(|_| reply.rewind(start))?.unwrap_or(Found::NoKey))
}

/// Writes a value, but stops once the reply is longer than `end`.
fn write_resp(value: Value<'_>, end: usize, reply: Reply<'_, '_>) {
    match value {
        _ if reply.size() > end => {}
        Value::Null => reply.null(),
        Value::Bool(is_true) => reply.simple(if is_true { "true" } else { "false" }),
        Value::Number(number) => write_number(number, reply),
        Value::String(string) => reply.bulk(string),
        // The plain style can't nest lists as deeply as a document does.
        Value::Array(_) | Value::Object(_) if reply.style() == Style::Plain => {
            reply.bulk(value.to_string().as_bytes())
        }
        Value::Array(array) => {
            reply.array(1 + array.iter().count());
            reply.simple("[");
            array.iter().for_each(|item| write_resp(item, end, reply));
        }
        Value::Object(object) => {
            reply.array(1 + 2 * object.iter().count());
            reply.simple("{");
            for (name, value) in object.iter() {
                reply.bulk(name);
                write_resp(value, end, reply);
            }
        }
    }
}

pub(super) fn write_number(number: Number, reply: Reply<'_, '_>) {
    match number {
        Number::Integer(integer) => reply.integer(integer),
        Number::Unsigned(_) | Number::Float(_) => write_double(number.to_f64(), reply),
    }
}

pub(super) const fn wrong_type<'a>(expected: &'static str, found: &'a [u8]) -> CommandError<'a> {
    Words(
        &["WRONGTYPE wrong type of path value - expected ", " but found ", ""],
        expected.as_bytes(),
        found,
    )
}

fn length(len: usize, reply: Reply<'_, '_>) -> bool {
    reply.integer(len as i64);
    true
}

fn null(reply: Reply<'_, '_>) -> Done<'static> {
    reply.null();
    Ok(())
}
