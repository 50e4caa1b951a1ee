//! Messages about users and scripts between a node and the leader of the first shard. They use the kinds 30 to 39.

use crate::client::{keeper::Change, library::Text, scripts::KEPT_SIZE_MAX};
use base::{
    proto::{Style, reply::error_code},
    record::{
        KEY_SIZE_MAX, Version,
        fields::{Body, Fields},
    },
};
use data::{
    command::{
        op::Answer,
        script::{HASH_SIZE, Hash},
    },
    messages::Events,
};
use std::sync::Arc;

/// A message from a node to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::shards) enum Query {
    Change(u64, Change),
    Compare {
        /// Version of the last SCRIPT FLUSH that the node has applied.
        flushed: Version,
        /// The hash of each of the node's scripts, and whether it came from SCRIPT LOAD.
        held: Vec<(Hash, bool)>,
        /// Scripts that the first shard may lack.
        new: Vec<Text>,
    },
    /// The node has everything that the leader had when this sync round started.
    Synced(u64),
}

/// A message from the leader to a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::shards) enum Reply {
    /// The answer to the change with this number. The plan that contains the change was sent earlier.
    Changed(u64, Answer<'static>),
    Compared {
        round: u64,
        /// The node's scripts that the leader lacks.
        surplus: Vec<Hash>,
        /// Scripts that the node lacks; only the first ones if `has_more` is set.
        texts: Vec<Text>,
        has_more: bool,
    },
    /// Something has changed, and the sync round with this number starts.
    Round(u64),
}

impl Query {
    pub(in crate::shards) fn encode(&self, out: Body<'_>) {
        match self {
            Self::Change(number, change) => encode_change(change, out.u8(30).u64(*number)),
            Self::Compare { flushed, held, new } => {
                let out = out.u8(31).version(*flushed);
                list(new, list(held, out, |out, it| out.rest(&it.0).flag(it.1)), encode_text)
            }
            Self::Synced(round) => out.u8(32).u64(*round),
        };
    }

    pub(in crate::shards) fn decode(kind: u8, fields: &mut Fields<'_>) -> Option<Self> {
        Some(match kind {
            30 => Self::Change(fields.u64()?, decode_change(fields)?),
            31 => Self::Compare {
                flushed: fields.version()?,
                held: items(fields, |fields| Some((decode_hash(fields)?, fields.flag()?)))?,
                new: items(fields, decode_text)?,
            },
            32 => Self::Synced(fields.u64()?),
            _ => return None,
        })
    }
}

impl Reply {
    pub(in crate::shards) fn encode(&self, out: Body<'_>) {
        match self {
            Self::Changed(number, answer) => {
                let out = out.u8(30).u64(*number);
                match answer {
                    Answer::Error(error) => out.u8(1).long(error.as_bytes()),
                    Answer::Integer(count) => out.u8(2).u64(count.cast_unsigned()),
                    // The hash of a loaded script is not sent, because the client's node knows it.
                    _ => out.u8(0),
                }
            }
            Self::Compared { round, surplus, texts, has_more } => {
                let out = out.u8(31).u64(*round).flag(*has_more);
                list(texts, list(surplus, out, |out, hash| out.rest(hash)), encode_text)
            }
            Self::Round(round) => out.u8(32).u64(*round),
        };
    }

    pub(in crate::shards) fn decode(kind: u8, fields: &mut Fields<'_>) -> Option<Self> {
        let number = fields.u64()?;
        Some(match kind {
            30 => Self::Changed(number, decode_answer(fields)?),
            31 => Self::Compared {
                round: number,
                has_more: fields.flag()?,
                surplus: items(fields, decode_hash)?,
                texts: items(fields, decode_text)?,
            },
            32 => Self::Round(number),
            _ => return None,
        })
    }
}

fn encode_change<'o>(change: &Change, out: Body<'o>) -> Body<'o> {
    match change {
        Change::DeleteUsers(names) => list(names, out.u8(1), |out, name| out.long(name)),
        Change::Events(events) => out.u8(2).long(events.to_string().as_bytes()),
        Change::FlushScripts => out.u8(3),
        Change::LoadScript(text) => out.u8(4).long(text),
        Change::SetUser { name, rules } => {
            list(rules, out.u8(5).long(name), |out, rule| out.long(rule))
        }
        Change::StrongDatabases(all) => out.u8(6).flag(*all),
    }
}

fn decode_change(fields: &mut Fields<'_>) -> Option<Change> {
    let words = |fields: &mut Fields<'_>| items(fields, |fields| fields.long().map(Box::from));
    let is_name = |name: &&[u8]| name.len() <= KEY_SIZE_MAX && !name.contains(&0);
    Some(match fields.u8()? {
        1 => Change::DeleteUsers(words(fields)?),
        2 => Change::Events(Events::parse(fields.long()?)?),
        3 => Change::FlushScripts,
        4 => Change::LoadScript(decode_script(fields)?),
        5 => Change::SetUser { name: fields.long().filter(is_name)?.into(), rules: words(fields)? },
        6 => Change::StrongDatabases(fields.flag()?),
        _ => return None,
    })
}

fn decode_answer(fields: &mut Fields<'_>) -> Option<Answer<'static>> {
    Some(match fields.u8()? {
        0 => Answer::Ok,
        1 => {
            let error = fields.long().filter(|error| error_code(error, Style::Plain).is_some())?;
            Answer::Error(str::from_utf8(error).ok()?.to_owned().into())
        }
        2 => Answer::Integer(fields.u64()?.cast_signed()),
        _ => return None,
    })
}

fn encode_text<'o>(out: Body<'o>, text: &Text) -> Body<'o> {
    out.flag(text.is_loaded).long(&text.bytes)
}

fn decode_text(fields: &mut Fields<'_>) -> Option<Text> {
    Some(Text { is_loaded: fields.flag()?, bytes: decode_script(fields)? })
}

fn decode_script(fields: &mut Fields<'_>) -> Option<Arc<[u8]>> {
    fields.long().filter(|text| text.len() <= KEPT_SIZE_MAX).map(Arc::from)
}

fn decode_hash(fields: &mut Fields<'_>) -> Option<Hash> {
    fields.bytes(HASH_SIZE)?.try_into().ok()
}

fn list<'o, T>(all: &[T], out: Body<'o>, add: impl Fn(Body<'o>, &T) -> Body<'o>) -> Body<'o> {
    all.iter().fold(out.u32(all.len() as u32), add)
}

fn items<T>(fields: &mut Fields<'_>, one: impl Fn(&mut Fields<'_>) -> Option<T>) -> Option<Vec<T>> {
    (0..fields.u32()?).map(|_| one(fields)).collect()
}
