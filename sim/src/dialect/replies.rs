//! Parses simple replies and lists, and says what an error means for a request.

use super::wire::line;
use crate::{
    case::{FATAL_KEY, Op},
    history::Outcome,
};

/// The error of a node whose clock is wrong.
pub(super) const CLOCK_ERROR: &str = "ERR the clock of this node is ";

/// The error of a node that is already writing a checkpoint.
const SAVE_ERROR: &str = "Background save already in progress";

/// The error of a node that writes dumps, and can't write a complete and current one.
const DUMP_ERROR: &str = "ERR can't save: ";

/// The error for a write that may or may not take effect.
pub(super) const IN_DOUBT: &str = "INDOUBT ";

/// The error of a node without a majority or a leader.
pub(super) const NO_REPLICAS: &str = "NOREPLICAS ";

/// The errors of a node that is really loading something. Any other LOADING is a NOREPLICAS under another code.
const REALLY_LOADING: [&str; 5] = [
    "LOADING the leader is still building",
    "LOADING this cluster has no complete copy",
    "LOADING this node does not have the users",
    "LOADING this node is joining",
    "LOADING this node needs a snapshot",
];

/// The error for a request that is not retried, because it may be what stopped its leader.
pub(super) const SUSPECT: &str = "ERR the leader stopped while it was running this request";

/// The error of INCR on a value that is not an integer.
const NOT_NUMBER: &str = "ERR value is not an integer";

/// The error of RENAME for a missing key.
const NO_SUCH_KEY: &str = "ERR no such key";

/// The text protocol's lines for a missing value (`NOT_FOUND`), a write whose condition failed (`NOT_SET`), and the end
/// of a list (`LIST_END`).
pub(super) const NOT_FOUND: &str = "Not Found";

pub(super) const NOT_SET: &str = "Not Set";

pub(super) const LIST_END: &str = "END";

#[derive(Debug)]
pub(super) enum Reply {
    Bulk(Vec<u8>),
    Integer(i64),
    List(Vec<Option<Vec<u8>>>),
    Null,
    Ok,
    Other(String),
}

/// Whether an error is NOREPLICAS, or the LOADING that a client library gets in its place.
pub(crate) fn is_refusal(error: &str) -> bool {
    let is_renamed = error.starts_with("LOADING ")
        && !REALLY_LOADING.iter().any(|start| error.starts_with(start));
    is_renamed || error.starts_with(NO_REPLICAS)
}

/// Returns the outcome that the error `line` stands for, or `None` if `op` must never get this error.
pub(super) fn error(op: &Op, line: &str) -> Option<Outcome> {
    if *op == Op::DbSize {
        return is_refusal(line).then_some(Outcome::Refused);
    }
    let batch = matches!(op, Op::GetBoth { .. } | Op::InOrder { .. } | Op::Transact { .. });
    let alone = op.is_read() && (op.key().is_some() || batch);
    let refused = match op {
        Op::Save => line.contains(SAVE_ERROR) || line.contains(DUMP_ERROR),
        _ if is_refusal(line) => true,
        Op::Set { key, .. } if key == FATAL_KEY && line.starts_with(SUSPECT) => true,
        // A read from a majority may have to write back what it found, but needs no clock.
        _ => !op.is_read() && line.starts_with(CLOCK_ERROR),
    };
    if refused {
        return Some(Outcome::Refused);
    }
    if line.starts_with(IN_DOUBT) && !alone {
        return Some(Outcome::InDoubt);
    }
    if matches!(op, Op::Rename { .. } | Op::RenameNx { .. }) && line == NO_SUCH_KEY {
        return Some(Outcome::Missing);
    }
    (matches!(op, Op::Add { .. }) && line.starts_with(NOT_NUMBER)).then_some(Outcome::NotNumber)
}

pub(super) fn resp(bytes: &[u8]) -> Option<(Reply, usize)> {
    let (head, size) = line(bytes, b"\r\n")?;
    let number = head.get(1..).and_then(|rest| rest.parse::<i64>().ok());
    let reply = match (head.as_bytes().first(), number) {
        (Some(b'+'), _) if head == "+OK" => Reply::Ok,
        (Some(b':'), Some(number)) => Reply::Integer(number),
        (Some(b'*'), Some(count @ 0..)) => return resp_list(bytes, size, count as usize),
        (Some(b'$'), Some(-1)) => Reply::Null,
        (Some(b'$'), Some(length @ 0..)) => {
            let end = size + length as usize;
            let ends_well = bytes.get(end..end + 2)? == b"\r\n";
            let value = bytes[size..end].to_vec();
            let reply = if ends_well { Reply::Bulk(value) } else { Reply::Other(head.to_owned()) };
            return Some((reply, end + 2));
        }
        _ => Reply::Other(head.to_owned()),
    };
    Some((reply, size))
}

fn resp_list(bytes: &[u8], head: usize, count: usize) -> Option<(Reply, usize)> {
    let (mut values, mut at) = (Vec::new(), head);
    for _ in 0..count {
        let (reply, size) = resp(&bytes[at..])?;
        at += size;
        values.push(match reply {
            Reply::Bulk(value) => Some(value),
            Reply::Null => None,
            other => return Some((Reply::Other(format!("{other:?}")), at)),
        });
    }
    Some((Reply::List(values), at))
}

pub(super) fn text_list(
    bytes: &[u8],
    value: impl Fn(&str) -> Option<Vec<u8>>,
) -> Option<(Reply, usize)> {
    let (mut values, mut at) = (Vec::new(), 0);
    loop {
        let (next, size) = line(&bytes[at..], b"\n")?;
        at += size;
        if next == LIST_END {
            return Some((Reply::List(values), at));
        }
        values.push(value(next));
    }
}
