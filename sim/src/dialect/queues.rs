//! Encodes the commands of queue producers and consumers, and decodes their replies, in RESP.

use std::ops::Range;

use super::{
    replies::{IN_DOUBT, is_refusal},
    values::{Reply, element, number, several},
    words,
};
use crate::case::{Dialect, Queue, QueueOp};

const GROUP: &str = "workers";
/// Prefixes of the errors for a consumer group that was never created or has been flushed.
const NO_GROUP: [&str; 2] = ["NOGROUP ", "UNBLOCKED the stream key no longer exists"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Done,
    InDoubt,
    /// A nil reply: the request timed out, or found its queue empty.
    Nil,
    /// An error which guarantees that the request had no effect.
    Refused,
    /// The elements that are left in a queue at the end of the run.
    Rest(Vec<u64>),
    Taken(Queue, u64),
    /// No reply came.
    Unknown,
    Wrong(String),
}

/// Appends the commands of a request, and returns the number of commands. For a push, `elements` are the numbers of the
/// elements to push.
pub fn encode(op: &QueueOp, elements: Range<u64>, out: &mut Vec<u8>) -> usize {
    let seconds = |ms: u64| format!("{}.{:03}", ms / 1000, ms % 1000);
    let lines = match op {
        QueueOp::Move { from, for_ms } => {
            let (from, to) = (from.key(), Queue::Moved.key());
            vec![format!("BLMOVE {from} {to} LEFT RIGHT {}", seconds(*for_ms))]
        }
        QueueOp::Pop { from, for_ms } => {
            let keys = from.iter().map(|queue| queue.key()).collect::<Vec<_>>().join(" ");
            match from[..] {
                [Queue::Sorted] => vec![format!("BZPOPMIN {keys} {}", seconds(*for_ms))],
                [Queue::Stream] => vec![
                    format!("XGROUP CREATE {keys} {GROUP} 0 MKSTREAM"),
                    format!("XREADGROUP GROUP {GROUP} c COUNT 1 BLOCK {for_ms} STREAMS {keys} >"),
                ],
                _ => vec![format!("BLPOP {keys} {}", seconds(*for_ms))],
            }
        }
        QueueOp::Push { to, padding, multi, .. } => push(*to, elements, *padding, *multi),
        QueueOp::Rest { of: of @ Queue::Sorted } => vec![format!("ZRANGE {} 0 -1", of.key())],
        QueueOp::Rest { of: of @ Queue::Stream } => {
            vec![format!("XPENDING {} {GROUP}", of.key()), format!("XRANGE {} - +", of.key())]
        }
        QueueOp::Rest { of } => vec![format!("LRANGE {} 0 -1", of.key())],
        QueueOp::Take { from } => vec![format!("LPOP {}", from.key())],
    };
    for line in &lines {
        words(Dialect::Resp, &line.split(' ').collect::<Vec<_>>(), out);
    }
    lines.len()
}

fn push(to: Queue, elements: Range<u64>, padding: usize, multi: bool) -> Vec<String> {
    let start = match to {
        Queue::Sorted => format!("ZADD {}", to.key()),
        Queue::Stream => format!("XADD {} * job", to.key()),
        _ => format!("RPUSH {}", to.key()),
    };
    let parts = elements.map(|number| match to {
        Queue::Sorted => format!(" {number} {}", element(number, padding)),
        _ => format!(" {}", element(number, padding)),
    });
    let parts: Vec<String> = parts.collect();
    if !multi && (to != Queue::Stream || parts.len() == 1) {
        return vec![start + &parts.concat()];
    }
    let each = parts.iter().map(|part| start.clone() + part);
    ["MULTI".to_owned()].into_iter().chain(each).chain(["EXEC".to_owned()]).collect()
}

/// Decodes the replies to a request that consists of `commands` commands. Returns the result and the total size of the
/// replies, or `None` if they are incomplete.
pub fn decode(op: &QueueOp, commands: usize, bytes: &[u8]) -> Option<(Answer, usize)> {
    let (replies, size) = several(bytes, commands)?;
    let wrong = || Answer::Wrong(format!("{replies:?}"));
    Some((answer(op, &replies).unwrap_or_else(wrong), size))
}

fn answer(op: &QueueOp, replies: &[Reply]) -> Option<Answer> {
    let has_no_group = |error: &str| NO_GROUP.iter().any(|start| error.starts_with(start));
    Some(match (op, replies) {
        (_, [.., Reply::Error(error)]) if error.starts_with(IN_DOUBT) => Answer::InDoubt,
        (_, [.., Reply::Error(error)]) if is_refusal(error) => Answer::Refused,
        (QueueOp::Pop { .. }, [_, Reply::Error(error)]) if has_no_group(error) => Answer::Refused,
        (QueueOp::Move { .. } | QueueOp::Pop { .. } | QueueOp::Take { .. }, [.., Reply::Null]) => {
            Answer::Nil
        }
        (QueueOp::Move { from, .. } | QueueOp::Take { from }, [one]) => {
            Answer::Taken(*from, number(one)?)
        }
        (QueueOp::Pop { from, .. }, [.., Reply::List(parts)]) => taken(from, parts)?,
        (QueueOp::Push { .. }, [Reply::Number(1..) | Reply::Text(_)]) => Answer::Done,
        (QueueOp::Push { .. }, [_, queued @ .., Reply::List(each)]) => {
            let is_done = |reply: &Reply| matches!(reply, Reply::Number(1..) | Reply::Text(_));
            (each.len() == queued.len() && each.iter().all(is_done)).then_some(Answer::Done)?
        }
        (QueueOp::Rest { .. }, [Reply::List(all)]) => {
            Answer::Rest(all.iter().map(number).collect::<Option<_>>()?)
        }
        // No consumer sends XACK, so every delivered entry is still pending.
        (QueueOp::Rest { .. }, [pending, Reply::List(all)]) => {
            let delivered = match pending {
                Reply::Error(error) if has_no_group(error) => 0,
                Reply::Error(error) if is_refusal(error) => {
                    return Some(Answer::Refused);
                }
                Reply::List(parts) if let [Reply::Number(count), ..] = parts[..] => count as usize,
                _ => return None,
            };
            Answer::Rest(all.get(delivered..)?.iter().map(of_entry).collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

/// Decodes which element BLPOP, BZPOPMIN or XREADGROUP returned, and from which queue.
fn taken(from: &[Queue], parts: &[Reply]) -> Option<Answer> {
    let (key, number) = match parts {
        [Reply::List(stream)] => match &stream[..] {
            [Reply::Text(key), Reply::List(entries)] if entries.len() == 1 => {
                (key, of_entry(&entries[0])?)
            }
            _ => return None,
        },
        [Reply::Text(key), element] | [Reply::Text(key), element, _] => (key, number(element)?),
        _ => return None,
    };
    Some(Answer::Taken(*from.iter().find(|queue| queue.key() == key)?, number))
}

/// Returns the number of the element in a stream entry.
fn of_entry(entry: &Reply) -> Option<u64> {
    let Reply::List(parts) = entry else { return None };
    let [_, Reply::List(fields)] = &parts[..] else { return None };
    number(fields.get(1)?)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_reply_is_decoded_when_it_is_complete_and_its_element_whole() {
        let op = QueueOp::Pop { from: vec![Queue::List, Queue::OtherList], for_ms: 0 };
        let bytes = b"*2\r\n$5\r\nother\r\n$7\r\ne1-2-bb\r\n";
        (0..bytes.len()).for_each(|cut| assert_eq!(decode(&op, 1, &bytes[..cut]), None));
        assert_eq!(decode(&op, 1, bytes), Some((Answer::Taken(Queue::OtherList, 1), bytes.len())));
        for wrong in ["*2\r\n$5\r\nother\r\n$7\r\ne1-2-bc\r\n", "*2\r\n$1\r\nk\r\n$5\r\ne1-0-\r\n"]
        {
            assert_matches!(decode(&op, 1, wrong.as_bytes()), Some((Answer::Wrong(_), _)));
        }
    }
}
