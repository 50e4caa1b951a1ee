//! Keyspace events, by the names that Redis gives them.
//!
//! After a command has run, its changes show which keys it modified and the resulting state of each, and its name
//! determines the event. Most events are named after their command, and this file lists the exceptions. Some stream
//! commands publish their events themselves, because their changes don't show whether they trimmed the stream or added
//! a consumer, and so do HDEL and the commands for expiring hash fields. XGROUP SETID and LTRIM have an event
//! even if they change nothing.

use super::{Events, Message, Topic};
use crate::{
    command::{Spec, spec::Group},
    store::strong::{Change, StrongDb},
};
use base::{proto::Args, record::Version};

/// Appends the Pub/Sub messages of an event to `changes`, if its class is enabled. `fields` are those of a hash that
/// the event is about.
pub(crate) fn encode(
    events: Events,
    (class, event): (Events, &str),
    (db, key): (StrongDb, &[u8]),
    fields: &[&[u8]],
    changes: &mut Vec<u8>,
) {
    let mut publish = |form, kind: &str, name: &[&[u8]], payload: &[&[u8]]| {
        if events.has(class) && events.has(form) {
            let prefix = format!("__{kind}@{}__:", db.number());
            let (channel, payload) =
                (&[prefix.as_bytes(), &name.concat()].concat(), &payload.concat());
            Message { topic: Topic::Channel, channel, payload }.encode(changes);
        }
    };
    let event = event.as_bytes();
    publish(Events::BY_KEY, "keyspace", &[key], &[event]);
    publish(Events::BY_EVENT, "keyevent", &[event], &[key]);
    if !fields.is_empty() {
        let sized = |name: &[u8]| [format!("{}:", name.len()).as_bytes(), name].concat();
        let list = &Vec::from_iter(fields.iter().map(|name| sized(name))).join(&b',');
        publish(Events::FIELDS_BY_KEY, "subkeyspace", &[key], &[event, b"|", list]);
        publish(Events::FIELDS_BY_EVENT, "subkeyevent", &[event], &[&sized(key), b"|", list]);
        publish(Events::FIELDS_BY_BOTH, "subkeyspaceevent", &[event, b"|", key], &[list]);
    }
}

/// The state of a key after a command.
#[derive(Clone, Copy, Debug)]
struct KeyState<'a> {
    key: (StrongDb, &'a [u8]),
    is_gone: bool,
    expires: bool,
}

/// Returns the encoded event messages for the changes of one command. `expired` has the sorted versions of the changes
/// that expired a key or its fields, which are skipped.
pub(crate) fn of_command(
    events: Events,
    (called, args): (&Spec, Args<'_>),
    changes: &[u8],
    expired: &[Version],
) -> Vec<u8> {
    let (mut out, all) = (Vec::new(), state_after(called, changes, expired));
    // The commands of hashes that are announced here have their fields and values behind the key.
    let has_fields = called.group == Group::Hash && events.names_fields();
    let fields = Vec::from_iter(args.from(2).iter().step_by(2).take_while(|_| has_fields));
    let emit = &mut |event: (Events, &str), left: &KeyState<'_>| {
        encode(events, event, left.key, &fields, &mut out);
    };
    match called.name {
        "hdel" | "hexpire" | "hexpireat" | "hgetdel" | "hgetex" | "hpersist" | "hpexpire"
        | "hpexpireat" | "hsetex" => {}
        "flushall" | "flushdb" | "pfcount" | "xack" | "xadd" | "xautoclaim" | "xclaim"
        | "xackdel" | "xdelex" | "xgroup|setid" | "xreadgroup" => {}
        "xcfgset" | "xidmprecord" | "xnack" => {}
        // These publish their events themselves, because their changes don't show what became of an earlier expiry.
        "increx" | "msetex" => {}
        // These do so too, because `overwritten` follows their own event.
        "copy" | "rename" | "renamenx" | "restore" => {}
        // JSON commands publish their events themselves, because a deleted document has no `del` event.
        _ if called.group == Group::Json => {}
        "move" => {
            all.iter().filter(|left| left.is_gone).for_each(|left| emit(MOVED_FROM, left));
            all.iter().filter(|left| !left.is_gone).for_each(|left| emit(MOVED_TO, left));
        }
        _ if called.is_move() => moved((called, args), &all, emit),
        _ => all.iter().for_each(|left| changed((called, args), left, emit)),
    }
    out
}

type Emit<'e> = &'e mut dyn FnMut((Events, &str), &KeyState<'_>);

const DELETED: (Events, &str) = (Events::GENERIC, "del");
const EXPIRES: (Events, &str) = (Events::GENERIC, "expire");
const MOVED_FROM: (Events, &str) = (Events::GENERIC, "move_from");
const MOVED_TO: (Events, &str) = (Events::GENERIC, "move_to");

/// Returns the resulting state of each key that the command changed. Consecutive changes of one key count as one,
/// unless MSET has named the key again.
fn state_after<'a>(called: &Spec, changes: &'a [u8], expired: &[Version]) -> Vec<KeyState<'a>> {
    let mut all: Vec<KeyState<'a>> = Vec::new();
    for change in Change::all(changes).flatten() {
        let is_own = change.version().is_some_and(|at| expired.binary_search(&at).is_err());
        let Some(key) = change.key().filter(|_| is_own) else { continue };
        let end = match change {
            Change::Edit { expires_at_ms, .. } => expires_at_ms,
            Change::Expire { at_ms, .. } => at_ms,
            Change::Put { record, .. } => record.expires_at_ms,
            _ => None,
        };
        all.pop_if(|last| last.key == key && !called.name.starts_with("mset"));
        let is_gone = matches!(change, Change::Delete { .. });
        all.push(KeyState { key, is_gone, expires: end.is_some() });
    }
    all
}

/// Emits the events of a command that moves elements between two keys.
fn moved((called, args): (&Spec, Args<'_>), all: &[KeyState<'_>], emit: Emit<'_>) {
    let left_of = |at| all.iter().rfind(|left| Some(left.key.1) == args.get(at));
    let is = |at, name: &[u8]| args.get(at).is_some_and(|word| word.eq_ignore_ascii_case(name));
    let is_left = |at| is(at, b"left");
    let (class, (taken, given)) = match called.name {
        "smove" => (Events::SET, ("srem", "sadd")),
        "bzmove" | "zmove" if is(3, b"min") => (Events::SORTED_SET, ("zpopmin", "zadd")),
        "bzmove" | "zmove" if is(3, b"max") => (Events::SORTED_SET, ("zpopmax", "zadd")),
        "zmove" | "zmovemember" => (Events::SORTED_SET, ("zrem", "zadd")),
        "blmove" | "blmovem" | "lmove" | "lmovem" => (
            Events::LIST,
            (if is_left(3) { "lpop" } else { "rpop" }, if is_left(4) { "lpush" } else { "rpush" }),
        ),
        _ => (Events::LIST, ("rpop", "lpush")),
    };
    let (from, to) = (left_of(1), left_of(2));
    let (first, last) = if class == Events::LIST { (to, None) } else { (None, to) };
    first.into_iter().for_each(|to| emit((class, given), to));
    from.into_iter().for_each(|from| emit((class, taken), from));
    from.into_iter().filter(|from| from.is_gone).for_each(|from| emit(DELETED, from));
    last.into_iter().for_each(|to| emit((class, given), to));
}

/// Emits the events for one key of a command that moves nothing between keys.
fn changed((called, args): (&Spec, Args<'_>), left: &KeyState<'_>, emit: Emit<'_>) {
    let event = event_of(called, args, left);
    // If the key is gone, commands that remove elements emit their own event before `del`. The others emit only `del`.
    let takes = ["pop", "rem", "trim"].iter().any(|part| event.1.contains(part));
    if !left.is_gone || takes {
        emit(event, left);
    }
    let keeps = || args.from(3).iter().any(|word| word.eq_ignore_ascii_case(b"keepttl"));
    if left.is_gone {
        emit(DELETED, left);
    } else if event.1 == "set" && left.expires && !keeps() {
        emit(EXPIRES, left);
    }
}

fn event_of<'a>(called: &'a Spec, args: Args<'_>, left: &KeyState<'_>) -> (Events, &'a str) {
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    // The side of LMPOP and ZMPOP is the last argument, or comes before COUNT and its number.
    let has_count = args.len() > 2 && args.get(args.len() - 2).is_some_and(|w| is(w, "count"));
    let side = args.get(args.len() - if has_count { 3 } else { 1 }).unwrap_or_default();
    let is_option =
        |word: &&[u8]| ["ch", "gt", "incr", "lt", "nx", "xx"].iter().any(|o| is(word, o));
    let name = match called.name {
        "expire" | "expireat" | "getex" | "persist" | "pexpire" | "pexpireat" => {
            return if left.expires { EXPIRES } else { (Events::GENERIC, "persist") };
        }
        _ if called.group == Group::Search => return DELETED,
        "sort" => return (Events::LIST, "sortstore"),
        "bitop" | "getset" | "mset" | "msetnx" | "psetex" | "setex" | "setnx" => "set",
        "decr" | "decrby" | "incr" => "incrby",
        "bitfield" => "setbit",
        "pfmerge" => "pfadd",
        "hmset" | "hsetnx" => "hset",
        "lpushx" => "lpush",
        "rpushx" => "rpush",
        "blmpop" | "lmpop" if is(side, "left") => "lpop",
        "blmpop" | "lmpop" => "rpop",
        "bzmpop" | "zmpop" if is(side, "min") => "zpopmin",
        "bzmpop" | "zmpop" => "zpopmax",
        "blpop" | "brpop" | "bzpopmax" | "bzpopmin" => &called.name[1..],
        "zadd" if args.from(2).iter().take_while(is_option).any(|w| is(w, "incr")) => "zincr",
        "zincrby" => "zincr",
        "geoadd" => "zadd",
        "georadius" | "georadiusbymember" => "georadiusstore",
        "xgroup|create" => "xgroup-create",
        "xgroup|createconsumer" => "xgroup-createconsumer",
        "xgroup|delconsumer" => "xgroup-delconsumer",
        "xgroup|destroy" => "xgroup-destroy",
        name => name,
    };
    let class = match called.group {
        Group::Geo | Group::SortedSet => Events::SORTED_SET,
        Group::Hash => Events::HASH,
        Group::List => Events::LIST,
        Group::Set => Events::SET,
        Group::Stream => Events::STREAM,
        _ if called.is_of_module => Events::MODULE,
        _ => Events::STRING,
    };
    (class, name)
}
