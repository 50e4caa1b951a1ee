//! Encodes requests and decodes replies, in RESP and in the text protocol.

use crate::{
    case::{Condition, Dialect, Op, Part, Step, Target},
    history::Outcome,
};
pub(crate) use replies::is_refusal;
use replies::{IN_DOUBT, NO_REPLICAS, NOT_FOUND, NOT_SET, Reply, error, resp, text_list};
use wire::line;
pub(crate) use wire::words;

pub mod bursts;
mod fields;
pub mod messages;
mod pages;
pub mod queues;
pub mod records;
mod replies;
mod scripts;
pub mod search;
mod transaction;
pub mod values;
mod wire;

/// The largest number of replicas that WAIT can report.
const NODES_MAX: i64 = 8;

pub fn encode(dialect: Dialect, op: &Op, out: &mut Vec<u8>) {
    match op.key().and_then(Target::of) {
        Some(target) => fields::encode(op, target, out),
        None => encode_literally(dialect, op, out),
    }
}

/// Encodes a request as one for string keys, even if its key stands for a [`Target`].
pub fn encode_literally(dialect: Dialect, op: &Op, out: &mut Vec<u8>) {
    match op {
        Op::Add { key, by: 1 } => words(dialect, &["INCR", key], out),
        Op::Add { key, by: -1 } => words(dialect, &["DECR", key], out),
        Op::Add { key, by: by @ 0.. } => words(dialect, &["INCRBY", key, &by.to_string()], out),
        Op::Add { key, by } => words(dialect, &["DECRBY", key, &(-by).to_string()], out),
        Op::Append { key, value } => words(dialect, &["APPEND", key, value], out),
        Op::Backup { databases } => words(dialect, &["BACKUP", &format!("{databases:?}")], out),
        Op::Copy { from, to } => words(dialect, &["COPY", from, to], out),
        Op::DbSize => words(dialect, &["DBSIZE"], out),
        Op::Del { key } => words(dialect, &["DEL", key], out),
        Op::Exists { keys } => several(dialect, "EXISTS", keys, out),
        Op::Expire { key, for_ms, get } => {
            let for_ms = for_ms.to_string();
            let all = [&["GETEX", key, "PX", &for_ms][..], &["PEXPIRE", key, &for_ms]];
            words(dialect, all[usize::from(!get)], out);
        }
        Op::Extend { key, value, for_ms, by_hash } => {
            let rest = [&key[..], value, &for_ms.to_string()];
            scripts::encode(dialect, (scripts::EXTEND, *by_hash), &rest, out);
        }
        Op::FlushAll => words(dialect, &["FLUSHALL"], out),
        Op::FlushDb => words(dialect, &["FLUSHDB"], out),
        Op::Get { key } => words(dialect, &["GET", key], out),
        Op::GetDel { key } => words(dialect, &["GETDEL", key], out),
        Op::GetSet { key, value } => words(dialect, &["GETSET", key, value], out),
        Op::Keys { prefix } => words(dialect, &["KEYS", &format!("{prefix}*")], out),
        Op::MDel { keys } => several(dialect, "DEL", keys, out),
        Op::MGet { keys } => several(dialect, "MGET", keys, out),
        Op::MSet { keys, value } => set_all(dialect, "MSET", (keys, value), out),
        Op::MSetNx { keys, value } => set_all(dialect, "MSETNX", (keys, value), out),
        Op::Persist { key } => words(dialect, &["PERSIST", key], out),
        Op::Release { key, value, by_hash } => {
            scripts::encode(dialect, (scripts::RELEASE, *by_hash), &[key, value], out);
        }
        Op::Rename { from, to } => words(dialect, &["RENAME", from, to], out),
        Op::RenameNx { from, to } => words(dialect, &["RENAMENX", from, to], out),
        Op::Save => words(dialect, &["SAVE"], out),
        Op::Scan { cursor, count, prefix } => {
            let (cursor, count) = (cursor.to_string(), count.to_string());
            let pattern = format!("{prefix}*");
            let all = ["SCAN", &cursor, "COUNT", &count, "MATCH", &pattern];
            words(dialect, if prefix.is_empty() { &all[..4] } else { &all }, out);
        }
        Op::Set { key, value } => words(dialect, &["SET", key, value], out),
        Op::SetFor { key, value, for_ms } => {
            words(dialect, &["SET", key, value, "PX", &for_ms.to_string()], out);
        }
        Op::SetIf { key, value, condition, get } => {
            set_if(dialect, (key, value), condition, *get, out);
        }
        Op::SetNx { key, value } => words(dialect, &["SETNX", key, value], out),
        Op::SetUser { user, keys } => {
            let keys = format!("~{keys}");
            words(dialect, &["ACL", "SETUSER", user, "reset", "on", "nopass", "+@all", &keys], out);
        }
        Op::Ttl { key } => words(dialect, &["PTTL", key], out),
        Op::Wait { replicas, for_ms } => {
            words(dialect, &["WAIT", &replicas.to_string(), &for_ms.to_string()], out);
        }
        Op::Both { .. }
        | Op::Discard { .. }
        | Op::GetBoth { .. }
        | Op::InOrder { .. }
        | Op::Swap { .. }
        | Op::Transact { .. }
        | Op::Unwatched { .. } => encode_transaction(dialect, op, out),
    }
}

fn several(dialect: Dialect, name: &str, keys: &[String], out: &mut Vec<u8>) {
    let keys = keys.iter().map(String::as_str);
    let all: Vec<&str> = [name].into_iter().chain(keys).collect();
    words(dialect, &all, out);
}

fn set_all(dialect: Dialect, name: &str, (keys, value): (&[String], &str), out: &mut Vec<u8>) {
    let pairs = keys.iter().flat_map(|key| [&key[..], value]);
    let all: Vec<&str> = [name].into_iter().chain(pairs).collect();
    words(dialect, &all, out);
}

fn set_if(
    dialect: Dialect,
    (key, value): (&str, &str),
    condition: &Condition,
    get: bool,
    out: &mut Vec<u8>,
) {
    let mut all = vec!["SET", key, value];
    match condition {
        Condition::Absent => all.push("NX"),
        Condition::Different(other) => all.extend(["IFNE", other]),
        Condition::Equal(other) => all.extend(["IFEQ", other]),
        Condition::Present => all.push("XX"),
    }
    all.extend(get.then_some("GET"));
    words(dialect, &all, out);
}

fn encode_transaction(dialect: Dialect, op: &Op, out: &mut Vec<u8>) {
    match op {
        Op::Both { keys, value } => {
            let sets: Vec<Vec<&str>> = keys.iter().map(|key| vec!["SET", key, value]).collect();
            transaction(dialect, &sets, out);
        }
        Op::Discard { key, value, abort: Some(abort) } => {
            scripts::encode_aborted(dialect, *abort, (key, value), out);
        }
        Op::Transact { parts, script: true, .. } => scripts::encode_parts(dialect, op, parts, out),
        Op::Discard { key, value, .. } => {
            words(dialect, &["MULTI"], out);
            words(dialect, &["SET", key, value], out);
            words(dialect, &["DISCARD"], out);
        }
        Op::Swap { key, value } => {
            words(dialect, &["WATCH", key], out);
            words(dialect, &["GET", key], out);
            transaction(dialect, &[vec!["SET", key, value]], out);
        }
        Op::Transact { watched, parts, .. } => {
            if *watched {
                let keys = op.keys();
                words(dialect, &[&["WATCH"], &keys[..]].concat(), out);
                keys.into_iter().for_each(|key| words(dialect, &["GET", key], out));
            }
            queued(dialect, parts, out);
        }
        Op::InOrder { parts } => {
            words(dialect, &["MULTI"], out);
            // In the text protocol an error of EXEC looks like an error of the first queued request. Queue a PING
            // first, so that the two can be told apart.
            if dialect == Dialect::Text {
                words(dialect, &["PING"], out);
            }
            parts.iter().for_each(|part| encode_part(dialect, part, out));
            words(dialect, &["EXEC"], out);
        }
        Op::Unwatched { key, value } => {
            words(dialect, &["WATCH", key], out);
            words(dialect, &["UNWATCH"], out);
            transaction(dialect, &[vec!["SET", key, value]], out);
        }
        _ => {
            let gets: Vec<Vec<&str>> = op.keys().into_iter().map(|key| vec!["GET", key]).collect();
            transaction(dialect, &gets, out);
        }
    }
}

fn queued(dialect: Dialect, parts: &[Part], out: &mut Vec<u8>) {
    words(dialect, &["MULTI"], out);
    parts.iter().for_each(|part| encode_part(dialect, part, out));
    words(dialect, &["EXEC"], out);
}

fn encode_part(dialect: Dialect, part: &Part, out: &mut Vec<u8>) {
    match part {
        Part::Add { key, by } => words(dialect, &["INCRBY", key, &by.to_string()], out),
        Part::Del { key } => words(dialect, &["DEL", key], out),
        Part::Get { key } => words(dialect, &["GET", key], out),
        Part::Set { key, value } => words(dialect, &["SET", key, value], out),
    }
}

fn transaction(dialect: Dialect, requests: &[Vec<&str>], out: &mut Vec<u8>) {
    words(dialect, &["MULTI"], out);
    requests.iter().for_each(|request| words(dialect, request, out));
    words(dialect, &["EXEC"], out);
}

/// Encodes the requests of a step. Returns the bytes, and the number of requests that are sent completely before the
/// client disconnects.
pub fn encode_step(dialect: Dialect, step: &Step) -> (Vec<u8>, usize) {
    let mut bytes = Vec::new();
    let mut ends = Vec::with_capacity(step.ops.len());
    for op in &step.ops {
        encode(dialect, op, &mut bytes);
        ends.push(bytes.len());
    }
    let leaves_at = step.torn.filter(|torn| torn.leaves()).map(|torn| torn.cut(bytes.len()));
    let whole = ends.iter().filter(|end| leaves_at.is_none_or(|cut| **end <= cut)).count();
    (bytes, whole)
}

/// Appends an encoded SELECT to `out`.
pub fn encode_select(dialect: Dialect, db: u8, out: &mut Vec<u8>) {
    words(dialect, &["SELECT", &harness::select_number(db).to_string()], out);
}

/// Decodes the reply to `op` at the front of `bytes`. Returns the outcome and the size of the reply, or `None` if the
/// reply is not complete yet.
pub fn decode(dialect: Dialect, op: &Op, bytes: &[u8]) -> Option<(Outcome, usize)> {
    if let Some(target) = op.key().and_then(Target::of) {
        let (outcome, size) = fields::decode(op, target, bytes)?;
        let outcome = match outcome {
            Outcome::Wrong(line) => error(op, &line).unwrap_or(Outcome::Wrong(line)),
            outcome => outcome,
        };
        return Some((outcome, size));
    }
    if let Op::Both { .. }
    | Op::Discard { .. }
    | Op::GetBoth { .. }
    | Op::InOrder { .. }
    | Op::Swap { .. }
    | Op::Transact { .. }
    | Op::Unwatched { .. } = op
    {
        return transaction::decode(dialect, op, bytes);
    }
    if op.prefix().is_some() {
        return pages::decode(dialect, op, bytes);
    }
    let shown = if op.runs_by_hash() { scripts::shown(dialect, bytes)? } else { 0 };
    let bytes = &bytes[shown..];
    let (reply, size) = match dialect {
        Dialect::Resp => resp(bytes)?,
        Dialect::Text => text(op, bytes)?,
    };
    Some((outcome(op, reply), shown + size))
}

fn outcome(op: &Op, reply: Reply) -> Outcome {
    let reply = match reply {
        Reply::Other(line) => {
            return error(op, line.trim_start_matches('-')).unwrap_or(Outcome::Wrong(line));
        }
        reply => reply,
    };
    let sum = matches!(op, Op::Add { .. } | Op::Append { .. } | Op::DbSize | Op::Ttl { .. });
    let most = match op {
        Op::Copy { .. } | Op::MSetNx { .. } | Op::RenameNx { .. } => 1,
        Op::Wait { .. } => NODES_MAX,
        _ => op.keys().len() as i64,
    };
    match (Kind::of(op), reply) {
        (Kind::Integer, Reply::Integer(count)) if sum || (0..=most).contains(&count) => {
            Outcome::Count(count)
        }
        (Kind::List, Reply::List(values)) if values.len() == op.keys().len() => {
            Outcome::List(values)
        }
        (Kind::Outcome, Reply::Ok) => Outcome::Done,
        (Kind::Outcome, Reply::Null) if matches!(op, Op::SetIf { .. }) => Outcome::NotSet,
        (Kind::Value, Reply::Bulk(value)) => Outcome::Value(value),
        (Kind::Value, Reply::Null) => Outcome::Missing,
        (_, other) => Outcome::Wrong(format!("{other:?}")),
    }
}

/// Decodes the reply to SELECT. Returns whether the command succeeded, and the size of the reply.
pub fn decode_select(dialect: Dialect, bytes: &[u8]) -> Option<(bool, usize)> {
    let (outcome, size) = decode(dialect, &Op::FlushDb, bytes)?;
    Some((outcome == Outcome::Done, size))
}

/// The type of reply that a request expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Integer,
    List,
    Outcome,
    Value,
}

impl Kind {
    const fn of(op: &Op) -> Self {
        match op {
            Op::Add { .. }
            | Op::Append { .. }
            | Op::Copy { .. }
            | Op::DbSize
            | Op::Del { .. }
            | Op::Exists { .. }
            | Op::Expire { get: false, .. }
            | Op::Extend { .. }
            | Op::MDel { .. }
            | Op::MSetNx { .. }
            | Op::Persist { .. }
            | Op::Release { .. }
            | Op::RenameNx { .. }
            | Op::SetNx { .. }
            | Op::Ttl { .. }
            | Op::Wait { .. } => Self::Integer,
            Op::GetBoth { .. }
            | Op::InOrder { .. }
            | Op::Keys { .. }
            | Op::MGet { .. }
            | Op::Scan { .. }
            | Op::Transact { .. } => Self::List,
            Op::Backup { .. }
            | Op::Both { .. }
            | Op::Discard { .. }
            | Op::FlushAll
            | Op::FlushDb
            | Op::MSet { .. }
            | Op::Rename { .. }
            | Op::Save
            | Op::Set { .. }
            | Op::SetFor { .. }
            | Op::SetIf { get: false, .. }
            | Op::SetUser { .. }
            | Op::Unwatched { .. } => Self::Outcome,
            Op::Expire { .. }
            | Op::Get { .. }
            | Op::GetDel { .. }
            | Op::GetSet { .. }
            | Op::SetIf { .. }
            | Op::Swap { .. } => Self::Value,
        }
    }
}

/// Decodes a reply of the text protocol. Such replies carry no type, so their meaning depends on the request.
fn text(op: &Op, bytes: &[u8]) -> Option<(Reply, usize)> {
    let (first, size) = line(bytes, b"\n")?;
    let other = || Reply::Other(first.to_owned());
    let value = |line: &str| (line != NOT_FOUND).then(|| line.as_bytes().to_vec());
    let reply = match Kind::of(op) {
        _ if ["ERR ", IN_DOUBT, NO_REPLICAS].iter().any(|code| first.starts_with(code)) => other(),
        Kind::Integer => first.parse().map_or_else(|_| other(), Reply::Integer),
        Kind::List => return text_list(bytes, value),
        Kind::Outcome if first == "OK" => Reply::Ok,
        Kind::Outcome if first == NOT_SET => Reply::Null,
        Kind::Outcome => other(),
        Kind::Value => value(first).map_or(Reply::Null, Reply::Bulk),
    };
    Some((reply, size))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::case::{Then, Torn};

    fn get() -> Op {
        Op::Get { key: "k".to_owned() }
    }

    #[test]
    fn requests_in_both_dialects() {
        let set = Op::Set { key: "k".to_owned(), value: "v1".to_owned() };
        let (mut text, mut resp) = (Vec::new(), Vec::new());
        encode(Dialect::Text, &set, &mut text);
        encode(Dialect::Resp, &set, &mut resp);
        assert_eq!(text, b"SET k v1\n");
        assert_eq!(resp, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\nv1\r\n");
    }

    #[test]
    fn a_request_that_is_sent_in_part_is_not_counted() {
        let step = |torn| {
            let ops = vec![get(), get(), get()];
            Step { at_ms: 0, client: 0, node: 0, fresh: false, ops, db: None, torn }
        };
        let whole =
            |permille, then| encode_step(Dialect::Text, &step(Some(Torn { permille, then }))).1;
        assert_eq!(encode_step(Dialect::Text, &step(None)), (b"GET k\n".repeat(3), 3));
        assert_eq!(whole(500, Then::Stall { for_ms: 1 }), 3);
        assert_eq!([0, 300, 500, 1000].map(|permille| whole(permille, Then::Reset)), [0, 0, 1, 2]);
    }

    #[test]
    fn incomplete_replies_are_not_decoded() {
        let value = Outcome::Value(b"v\r\n1".to_vec());
        let bytes = b"$4\r\nv\r\n1\r\nrest";
        for cut in 0..10 {
            assert_eq!(decode(Dialect::Resp, &get(), &bytes[..cut]), None, "cut at {cut}");
        }
        assert_eq!(decode(Dialect::Resp, &get(), bytes), Some((value, 10)));
        assert_eq!(decode(Dialect::Resp, &get(), b"$-1\r\n"), Some((Outcome::Missing, 5)));
        assert_eq!(decode(Dialect::Text, &get(), b"Not Found\n"), Some((Outcome::Missing, 10)));
        assert_eq!(decode(Dialect::Text, &get(), b"Not Found"), None);
    }

    #[test]
    fn errors_say_whether_a_write_may_take_effect() {
        let set = Op::Set { key: "k".to_owned(), value: "v1".to_owned() };
        let outcome_of = |op: &Op, reply: &str| {
            let resp = decode(Dialect::Resp, op, format!("-{reply}\r\n").as_bytes());
            let text = decode(Dialect::Text, op, format!("{reply}\n").as_bytes());
            // Compare only the variants, because an unknown error is quoted in the style of each protocol.
            let kind = |reply: &Option<(Outcome, usize)>| {
                reply.as_ref().map(|reply| std::mem::discriminant(&reply.0))
            };
            assert_eq!(kind(&resp), kind(&text));
            resp.expect("whole").0
        };
        assert_eq!(outcome_of(&set, "INDOUBT the write may"), Outcome::InDoubt);
        assert_eq!(outcome_of(&set, "NOREPLICAS need 2"), Outcome::Refused);
        assert_eq!(outcome_of(&get(), "NOREPLICAS need 2"), Outcome::Refused);
        assert_matches!(outcome_of(&get(), "INDOUBT the write may"), Outcome::Wrong(_));
        let add = Op::Add { key: "k".to_owned(), by: 1 };
        assert_eq!(outcome_of(&add, "ERR value is not an integer or"), Outcome::NotNumber);
        assert_matches!(outcome_of(&set, "ERR value is not an integer"), Outcome::Wrong(_));
    }

    #[test]
    fn lists_in_both_dialects() {
        let op = Op::MGet { keys: ["j", "k"].map(str::to_owned).to_vec() };
        let list = Some(Outcome::List(vec![None, Some(b"v1".to_vec())]));
        let resp = b"*2\r\n$-1\r\n$2\r\nv1\r\n";
        for cut in 0..resp.len() {
            assert_eq!(decode(Dialect::Resp, &op, &resp[..cut]), None, "cut at {cut}");
        }
        assert_eq!(decode(Dialect::Resp, &op, resp), list.clone().zip(Some(resp.len())));
        let text = b"Not Found\nv1\nEND\n";
        assert_eq!(decode(Dialect::Text, &op, text), list.zip(Some(text.len())));
        assert_eq!(decode(Dialect::Text, &op, &text[..15]), None);
    }

    #[test]
    fn replies_of_the_wrong_kind_are_reported() {
        for (dialect, bytes) in [
            (Dialect::Resp, &b":1\r\n"[..]),
            (Dialect::Resp, b"-ERR x\r\n"),
            (Dialect::Text, b"ERR x\n"),
        ] {
            assert_matches!(decode(dialect, &get(), bytes), Some((Outcome::Wrong(_), _)));
        }
    }
}
