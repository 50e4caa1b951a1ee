//! Encodes the commands of subscribers, publishers and caching clients, and decodes their replies and push messages, in
//! RESP2 and RESP3.

use super::{
    replies::{IN_DOUBT, is_refusal},
    values::{Reply, element, number, one},
    words,
};
use crate::case::{Channel, ClientKind, Dialect, Form, Mode, PUBSUB_DB, PubSubOp, Topic};

/// The error that may take the place of the confirmation of a SUBSCRIBE in a transaction.
const CLOSING: &str = "ERR the connection is being closed";
const JOURNAL: &str = "LRANGE journal 0 -1";
/// The Lua scripts. They contain no spaces, because `write` splits commands at spaces.
const GETS: &str = "return(redis.call('GET',KEYS[1]))";
const PUBLISHES: &str =
    "redis.call('RPUSH',KEYS[1],ARGV[1]);return(redis.call(ARGV[2],ARGV[3],ARGV[4]))";
const FAILS: &str =
    "redis.call('RPUSH',KEYS[1],ARGV[1]);redis.call(ARGV[2],ARGV[3],ARGV[4]);error('as_planned')";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The message was published to this many subscribers.
    Count(usize),
    Done,
    InDoubt,
    Journal(Vec<usize>),
    Nil,
    /// The request had no effect, and never will.
    Refused,
    /// No reply.
    Unknown,
    /// The value that the request with this number wrote.
    Value(usize),
    /// A reply that is not valid for this request.
    Wrong(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    /// The reply to the request with this number.
    Answer(usize),
    /// An invalidation of these keys, or of all keys if `None`.
    Invalid(Option<Vec<u8>>),
    /// The message that request `number` published to `channel`, received through a subscription to `topic`.
    Message { topic: Topic, channel: Channel, number: usize },
    /// Something that no node may send.
    Wrong(String),
}

/// A frame that a client receives: a push message or a reply.
#[derive(Debug, PartialEq, Eq)]
pub enum Frame {
    Pushed(Received),
    Reply(Reply),
}

/// Appends the commands that set up a new connection. Returns the number of commands.
pub fn greet(kind: ClientKind, out: &mut Vec<u8>) -> usize {
    let mut lines = vec![format!("SELECT {PUBSUB_DB}")];
    lines.extend((kind != ClientKind::Resp2).then(|| "HELLO 3".to_owned()));
    if let ClientKind::Caches { mode, no_loop } = kind {
        let mode = match mode {
            Mode::Broadcast => " BCAST PREFIX c",
            Mode::OptIn => " OPTIN",
            Mode::Reads => "",
        };
        lines.push(format!("CLIENT TRACKING ON{mode}{}", if no_loop { " NOLOOP" } else { "" }));
    }
    write(&lines, out)
}

/// Appends the commands of the request with this number. Returns the number of commands.
pub fn encode(op: PubSubOp, number: usize, kind: ClientKind, out: &mut Vec<u8>) -> usize {
    let mut lines = match op {
        PubSubOp::Delete(key) => vec![format!("DEL c{key}")],
        PubSubOp::Flush => vec!["FLUSHDB".to_owned()],
        PubSubOp::Get(key, Form::Multi) => in_multi([format!("GET c{key}")]),
        PubSubOp::Get(key, Form::Script) => vec![format!("EVAL {GETS} 1 c{key}")],
        PubSubOp::Get(key, _) => vec![format!("GET c{key}")],
        PubSubOp::Join(topic) => {
            in_multi([JOURNAL.to_owned(), PubSubOp::Subscribe(topic).to_string()])
        }
        PubSubOp::Journal => vec![JOURNAL.to_owned()],
        PubSubOp::Look(of) => vec![format!("LPOS journal {}", element(of as u64, 0))],
        PubSubOp::Publish(channel, form, padding) => publish(channel, form, number as u64, padding),
        PubSubOp::Set(key, 0) => vec![format!("SET c{key} {}", element(number as u64, 0))],
        PubSubOp::Set(key, ms) => vec![format!("SET c{key} {} PX {ms}", element(number as u64, 0))],
        PubSubOp::Subscribe(_) | PubSubOp::Unsubscribe(_) => vec![op.to_string()],
    };
    if let (PubSubOp::Get(..), ClientKind::Caches { mode: Mode::OptIn, .. }) = (op, kind) {
        lines.insert(0, "CLIENT CACHING YES".to_owned());
    }
    write(&lines, out)
}

fn publish(channel: Channel, form: Form, number: u64, padding: usize) -> Vec<String> {
    let (prefix, entry) = (Topic::One(channel).prefix(), element(number, 0));
    let command = format!("{prefix}publish {} {}", channel.name(), element(number, padding));
    let transaction = in_multi([format!("RPUSH journal {entry}"), command.clone()]);
    match form {
        Form::Aborted => {
            [vec!["WATCH watched".to_owned(), "INCR watched".to_owned()], transaction].concat()
        }
        Form::Alone => vec![command],
        Form::Failing => vec![format!("EVAL {FAILS} 1 journal {entry} {command}")],
        Form::Multi => transaction,
        Form::Script => vec![format!("EVAL {PUBLISHES} 1 journal {entry} {command}")],
    }
}

fn in_multi(lines: impl IntoIterator<Item = String>) -> Vec<String> {
    ["MULTI".to_owned()].into_iter().chain(lines).chain(["EXEC".to_owned()]).collect()
}

fn write(lines: &[String], out: &mut Vec<u8>) -> usize {
    for line in lines {
        words(Dialect::Resp, &line.split(' ').collect::<Vec<_>>(), out);
    }
    lines.len()
}

/// Decodes the first frame and returns it with its size in bytes, or `None` if it is incomplete.
pub fn decode(bytes: &[u8]) -> Option<(Frame, usize)> {
    let (reply, size) = one(bytes)?;
    let Reply::List(parts) = &reply else { return Some((Frame::Reply(reply), size)) };
    let received = match &parts[..] {
        [Reply::Text(kind), rest @ ..] if kind.ends_with("message") => message(kind, rest),
        [Reply::Text(kind), keys] if kind == "invalidate" => invalidation(keys),
        _ => return Some((Frame::Reply(reply), size)),
    };
    Some((Frame::Pushed(received.unwrap_or_else(|| Received::Wrong(format!("{reply:?}")))), size))
}

fn message(kind: &str, parts: &[Reply]) -> Option<Received> {
    let (pattern, name, payload) = match parts {
        [Reply::Text(name), payload] => (None, name, payload),
        [Reply::Text(pattern), Reply::Text(name), payload] => (Some(pattern), name, payload),
        _ => return None,
    };
    Channel::ALL.into_iter().filter(|channel| channel.name() == name).find_map(|channel| {
        let topic = if pattern.is_some() { Topic::All } else { Topic::One(channel) };
        let fits = topic.covers(channel)
            && kind.strip_suffix("message") == Some(topic.prefix())
            && pattern.is_none_or(|pattern| pattern == topic.name());
        fits.then_some(Received::Message { topic, channel, number: number(payload)? as usize })
    })
}

/// Decodes the keys of an invalidation message, ignoring all but the cached keys (`c0`, `c1` and so on).
fn invalidation(keys: &Reply) -> Option<Received> {
    let cached = |key: &Reply| match key {
        Reply::Text(key) => key.strip_prefix('c')?.parse().ok(),
        _ => None,
    };
    match keys {
        Reply::List(keys) => {
            Some(Received::Invalid(Some(keys.iter().filter_map(cached).collect())))
        }
        Reply::Null => Some(Received::Invalid(None)),
        _ => None,
    }
}

/// Returns the result of a request, given the replies to all of its commands.
pub fn answer(op: PubSubOp, replies: &[Reply]) -> Answer {
    let known = replies.last().and_then(|last| of_last(op, last));
    known.unwrap_or_else(|| Answer::Wrong(format!("{replies:?}")))
}

fn of_last(op: PubSubOp, reply: &Reply) -> Option<Answer> {
    let request = |reply: &Reply| Some(number(reply)? as usize);
    Some(match (op, reply) {
        (_, Reply::Error(error)) if error.starts_with(IN_DOUBT) => Answer::InDoubt,
        (_, Reply::Error(error)) if is_refusal(error) => Answer::Refused,
        (PubSubOp::Delete(_), Reply::Number(0 | 1)) => Answer::Done,
        (PubSubOp::Flush | PubSubOp::Set(..), Reply::Text(text)) if text == "OK" => Answer::Done,
        (
            PubSubOp::Get(_, Form::Multi) | PubSubOp::Publish(_, Form::Multi, _),
            Reply::List(each),
        ) => of_last(op, each.last()?)?,
        (PubSubOp::Get(..) | PubSubOp::Look(_), Reply::Null) => Answer::Nil,
        (PubSubOp::Get(..), value) => Answer::Value(request(value)?),
        (PubSubOp::Join(topic), Reply::List(each)) if let [journal, confirmation] = &each[..] => {
            match of_last(PubSubOp::Subscribe(topic), confirmation) {
                Some(Answer::Done) => of_last(PubSubOp::Journal, journal)?,
                _ => (*confirmation == Reply::Error(CLOSING.to_owned()))
                    .then_some(Answer::InDoubt)?,
            }
        }
        (PubSubOp::Journal, Reply::List(all)) => {
            Answer::Journal(all.iter().map(request).collect::<Option<_>>()?)
        }
        (PubSubOp::Look(_), Reply::Number(0..)) => Answer::Done,
        (PubSubOp::Publish(_, Form::Aborted, _), end) => match end {
            // The WATCH failed, so the transaction was discarded.
            Reply::Error(error) if error.starts_with("EXECABORT ") => Answer::Refused,
            // The INCR of the watched key failed, so the transaction was executed after all.
            Reply::List(each) if let [_, Reply::Number(count @ 0..)] = each[..] => {
                Answer::Count(count as usize)
            }
            _ => (*end == Reply::Null).then_some(Answer::Refused)?,
        },
        (PubSubOp::Publish(_, Form::Failing, _), Reply::Error(error))
            if error.contains("planned") =>
        {
            Answer::Refused
        }
        (PubSubOp::Publish(_, form, _), Reply::Number(count @ 0..)) if form != Form::Failing => {
            Answer::Count(*count as usize)
        }
        (PubSubOp::Subscribe(_) | PubSubOp::Unsubscribe(_), Reply::List(parts)) => match &parts[..]
        {
            [Reply::Text(command), Reply::Text(name), Reply::Number(0..)] => {
                (format!("{command} {name}") == op.to_string()).then_some(Answer::Done)?
            }
            _ => return None,
        },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn frame(mark: &str, parts: &[&str]) -> Frame {
        let each = parts.iter().map(|part| format!("${}\r\n{part}\r\n", part.len()));
        let bytes = format!("{mark}{}\r\n{}", parts.len(), each.collect::<String>()).into_bytes();
        (0..bytes.len()).for_each(|cut| assert_eq!(decode(&bytes[..cut]), None));
        decode(&bytes).expect("it is complete").0
    }

    #[test]
    fn a_message_is_told_from_a_reply_and_must_be_whole() {
        let got = |topic, channel| Frame::Pushed(Received::Message { topic, channel, number: 1 });
        let (shard, tech) = (Channel::Shard, Channel::Tech);
        assert_eq!(frame("*", &["smessage", "news.art", "e1-0-"]), got(Topic::One(shard), shard));
        assert_eq!(
            frame(">", &["pmessage", "news.*", "news.tech", "e1-0-"]),
            got(Topic::All, tech)
        );
        for wrong in [["smessage", "news.tech", "e1-0-"], ["message", "news.art", "e1-2-b"]] {
            assert_matches!(frame(">", &wrong), Frame::Pushed(Received::Wrong(_)));
        }
        assert_matches!(frame("*", &["e1-0-", "e2-0-"]), Frame::Reply(_));
    }
}
