//! Messages between shards about databases 1 and 2. Each message is encoded as its kind, a u8, followed by its fields
//! in order.

use crate::strong::{Guest, Obstacle};
use base::{
    proto::{Style, reply::error_code},
    record::{
        Db, NodeId, VALUE_SIZE_MAX,
        fields::{Body, Fields},
    },
    shards::{Move, ShardId, SlotSet},
    time::Instant,
};
use data::command::op::{self, Action, Expiry, KeptOp, Op, Refusal, TimeForm, Unit};

/// Maximum number of tasks in one part.
pub(super) const TASKS_MAX: usize = 256;
const REFUSALS: [Refusal; 4] =
    [Refusal::ExpireTime, Refusal::Frequency, Refusal::IdleTime, Refusal::NotAnInteger];

/// A message from the node that dialed the link (the guest).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::shards) enum Question {
    /// A step of the move attempt with this ID.
    Move(u64, Step),
    Part(Part),
}

/// A message from the node that accepted the link (the host).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::shards) enum Answer {
    Move(u64, Progress),
    Part(Back),
}

/// A message received in this turn, with its sender.
#[derive(Clone, Debug, Hash)]
pub(in crate::shards) enum Mail {
    Answer(ShardId, Answer),
    Question(Guest, Question),
}

/// A batch of tasks of one client, in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::shards) struct Part {
    pub(super) number: u64,
    /// Deadline by the host's clock. After it none of the tasks gets a version.
    pub(super) until: Instant,
    /// New versions must be above this reading of that shard's hybrid clocks.
    pub(super) clock: u64,
    pub(super) tasks: Vec<(Db, Task)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Task {
    /// Counts the keys in as many of these slots as the host chooses.
    Count(SlotSet),
    /// Flushes the whole database, if the host serves one of these slots.
    Flush(SlotSet),
    Op(KeptOp),
    /// Scans one page, which stops before slot `end`.
    Scan {
        cursor: u64,
        end: u32,
        count: u64,
        pattern: Option<Box<[u8]>>,
    },
}

/// The answer to a part.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::shards) struct Back {
    pub(super) number: u64,
    /// The host's monotonic time, and its hybrid clock.
    pub(super) now: Instant,
    pub(super) clock: u64,
    /// The outcomes of the first tasks. The remaining ones exceeded the size limit, and were not started.
    pub(super) outcomes: Vec<Outcome>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Outcome {
    Answer(op::Answer<'static>),
    /// The slots that a flush or count has covered, and for a count the number of their keys.
    Covered(SlotSet, u64),
    /// The next cursor, and the keys found.
    Page(u64, Vec<Vec<u8>>),
    /// The task was not started, and may be sent again.
    Refused,
}

/// A message about a slot move, sent to a leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::shards) enum Step {
    /// The sender has committed that these slots are leaving.
    Begin(Move),
    /// All values are sent; this is their total size in bytes.
    End(u64),
    /// From a member of the leader's own shard: the digest of its values in the moving slots, after it has stopped
    /// writing to them.
    Holds(NodeId, u128),
    /// Values, each encoded by [`Value::encode`].
    Values(Vec<u8>),
}

/// A message about a slot move, from the leader that receives the slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::shards) enum Progress {
    /// All members of the receiving shard have the sent values and no others.
    Ready,
    Refused(Obstacle),
    /// The receiving leader has logged this many bytes of the values.
    Taken(u64),
}

/// A key and its value, sent to another shard. The version is not transferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Value<'a> {
    pub(super) db: Db,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    pub(super) expires_at_ms: Option<u64>,
}

impl Question {
    pub(in crate::shards) fn encode(&self, out: Body<'_>) {
        match self {
            Self::Part(Part { number, until, clock, tasks }) => {
                let out = out.u8(0).u64(*number).u64(until.as_micros()).u64(*clock);
                tasks.iter().fold(out, |out, (db, task)| task.encode(out.db(*db)))
            }
            Self::Move(_, Step::Begin(moving)) => moving.encode(out.u8(1)),
            Self::Move(name, Step::Values(values)) => out.u8(2).u64(*name).rest(values),
            Self::Move(name, Step::End(size)) => out.u8(3).u64(*name).u64(*size),
            Self::Move(name, Step::Holds(member, digest)) => {
                out.u8(4).u64(*name).node(*member).u128(*digest)
            }
        };
    }

    pub(in crate::shards) fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        Some(match fields.u8()? {
            0 => Self::Part(Part {
                number: fields.u64()?,
                until: Instant::from_micros(fields.u64()?),
                clock: fields.u64()?,
                tasks: list(fields, |fields| Some((level(fields)?, Task::decode(fields)?)))?,
            }),
            1 => Move::decode(fields).map(|of| Self::Move(of.name(), Step::Begin(of)))?,
            2 => Self::Move(fields.u64()?, Step::Values(fields.rest()?.to_vec())),
            3 => Self::Move(fields.u64()?, Step::End(fields.u64()?)),
            4 => Self::Move(fields.u64()?, Step::Holds(fields.node()?, fields.u128()?)),
            _ => return None,
        })
    }
}

impl Answer {
    pub(in crate::shards) fn encode(&self, out: Body<'_>) {
        match self {
            Self::Part(Back { number, now, clock, outcomes }) => {
                let out = out.u8(0).u64(*number).u64(now.as_micros()).u64(*clock);
                outcomes.iter().fold(out, |out, outcome| outcome.encode(out))
            }
            Self::Move(name, Progress::Taken(size)) => out.u8(1).u64(*name).u64(*size),
            Self::Move(name, Progress::Ready) => out.u8(2).u64(*name),
            Self::Move(name, Progress::Refused(why)) => out.u8(3).u64(*name).u8(*why as u8),
        };
    }

    pub(in crate::shards) fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        Some(match fields.u8()? {
            0 => Self::Part(Back {
                number: fields.u64()?,
                now: Instant::from_micros(fields.u64()?),
                clock: fields.u64()?,
                outcomes: list(fields, Outcome::decode)?,
            }),
            1 => Self::Move(fields.u64()?, Progress::Taken(fields.u64()?)),
            2 => Self::Move(fields.u64()?, Progress::Ready),
            3 => Self::Move(fields.u64()?, Progress::Refused(Obstacle::decode(fields)?)),
            _ => return None,
        })
    }
}

impl Task {
    fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        match self {
            Self::Op(kept) => {
                let Op { key, value, action } = kept.op();
                encode_action(action, out.u8(0).sized(key).long(value))
            }
            Self::Count(slots) => slots.encode(out.u8(1)),
            Self::Flush(slots) => slots.encode(out.u8(2)),
            Self::Scan { cursor, end, count, pattern } => {
                let out = out.u8(3).u64(*cursor).u32(*end).u64(*count).flag(pattern.is_some());
                pattern.iter().fold(out, |out, pattern| out.long(pattern))
            }
        }
    }

    fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        Some(match fields.u8()? {
            0 => {
                let (key, value) = (fields.sized()?, value(fields)?);
                Self::Op(Op { key, value, action: decode_action(fields)? }.kept())
            }
            1 => Self::Count(SlotSet::decode(fields)?),
            2 => Self::Flush(SlotSet::decode(fields)?),
            3 => Self::Scan {
                cursor: fields.u64()?,
                end: fields.u32()?,
                count: fields.u64()?,
                pattern: if fields.flag()? { Some(fields.long()?.into()) } else { None },
            },
            _ => return None,
        })
    }
}

impl Outcome {
    fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        use op::Answer::{Bulk, Error, Integer, List, Nil, NotSet, Ok, Status, Written};
        match self {
            Self::Refused => out.u8(0),
            Self::Covered(slots, count) => slots.encode(out.u8(1)).u64(*count),
            Self::Page(cursor, keys) => {
                let out = out.u8(2).u64(*cursor).u32(keys.len() as u32);
                keys.iter().fold(out, |out, key| out.sized(key))
            }
            Self::Answer(Ok) => out.u8(3),
            Self::Answer(Nil) => out.u8(4),
            Self::Answer(Integer(number)) => out.u8(5).u64(*number as u64),
            Self::Answer(Bulk(value)) => out.u8(6).long(value),
            Self::Answer(Status(word)) => out.u8(7).long(word.as_bytes()),
            Self::Answer(Error(text)) => out.u8(8).long(text.as_bytes()),
            Self::Answer(other @ (List(_) | NotSet | Written(_))) => {
                unreachable!("no operation on one key answers {other:?}")
            }
        }
    }

    fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        use op::Answer::{Bulk, Error, Integer, Nil, Ok, Status};
        let line = |fields: &mut Fields<'_>| {
            let text = str::from_utf8(fields.long()?).ok()?;
            (!text.contains(char::is_control)).then(|| text.to_owned())
        };
        let has_code = |text: &String| error_code(text.as_bytes(), Style::Plain).is_some();
        Some(match fields.u8()? {
            0 => Self::Refused,
            1 => Self::Covered(SlotSet::decode(fields)?, fields.u64()?),
            2 => Self::Page(
                fields.u64()?,
                (0..fields.u32()?).map(|_| fields.sized().map(Vec::from)).collect::<Option<_>>()?,
            ),
            3 => Self::Answer(Ok),
            4 => Self::Answer(Nil),
            5 => Self::Answer(Integer(fields.u64()? as i64)),
            6 => Self::Answer(Bulk(fields.long()?.to_vec().into())),
            7 => Self::Answer(Status(line(fields)?.into())),
            8 => Self::Answer(Error(line(fields).filter(has_code)?.into())),
            _ => return None,
        })
    }
}

impl<'a> Value<'a> {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        let out = Body::of(out).db(self.db).sized(self.key).long(self.value);
        self.expires_at_ms.into_iter().fold(out.flag(self.expires_at_ms.is_some()), Body::u64);
    }

    pub(super) fn decode(fields: &mut Fields<'a>) -> Option<Self> {
        Some(Self {
            db: level(fields)?,
            key: fields.sized()?,
            value: value(fields)?,
            expires_at_ms: if fields.flag()? { Some(fields.u64()?) } else { None },
        })
    }
}

/// Decodes the rest of a message as a list of at most [`TASKS_MAX`] items.
fn list<T>(fields: &mut Fields<'_>, item: impl Fn(&mut Fields<'_>) -> Option<T>) -> Option<Vec<T>> {
    let mut all = Vec::new();
    while !fields.is_empty() {
        (all.len() < TASKS_MAX).then_some(())?;
        all.push(item(fields)?);
    }
    Some(all)
}

fn level(fields: &mut Fields<'_>) -> Option<Db> {
    fields.db().filter(|db| [Db::QUORUM, Db::EVENTUAL].contains(db))
}

fn value<'a>(fields: &mut Fields<'a>) -> Option<&'a [u8]> {
    fields.long().filter(|value| value.len() <= VALUE_SIZE_MAX)
}

fn encode_action(action: Action, out: Body<'_>) -> Body<'_> {
    let signed = |(start, end): (i64, i64)| (start as u64, end as u64);
    match action {
        Action::Get => out.u8(0),
        Action::Set { expiry: Expiry::Keep | Expiry::Never } => out.u8(1),
        Action::Set { expiry: Expiry::At(time) } => out.u8(2).u64(time as u64),
        Action::Set { expiry: Expiry::In(span) } => out.u8(3).u64(span as u64),
        Action::Delete => out.u8(4),
        Action::Exists => out.u8(5),
        Action::BitCount { range, unit } => {
            let out = out.u8(6).flag(unit == Unit::Bit).flag(range.is_some());
            range.map(signed).into_iter().fold(out, Body::pair)
        }
        Action::Digest => out.u8(7),
        Action::Encoding => out.u8(8),
        Action::GetBit { offset } => out.u8(9).u32(offset),
        Action::GetRange { start, end } => out.u8(10).pair(signed((start, end))),
        Action::RefCount => out.u8(11),
        Action::Refused(refusal) => out.u8(12).u8(refusal as u8),
        Action::Strlen => out.u8(13),
        Action::Ttl { form } => out.u8(14).flag(form.millis).flag(form.absolute),
        Action::Type => out.u8(15),
        Action::Version => out.u8(16),
    }
}

fn decode_action(fields: &mut Fields<'_>) -> Option<Action> {
    let signed = |(start, end): (u64, u64)| (start as i64, end as i64);
    Some(match fields.u8()? {
        0 => Action::Get,
        1 => Action::Set { expiry: Expiry::Never },
        2 => Action::Set { expiry: Expiry::At(fields.u64()? as i64) },
        3 => Action::Set { expiry: Expiry::In(fields.u64()? as i64) },
        4 => Action::Delete,
        5 => Action::Exists,
        6 => Action::BitCount {
            unit: if fields.flag()? { Unit::Bit } else { Unit::Byte },
            range: if fields.flag()? { Some(signed(fields.pair()?)) } else { None },
        },
        7 => Action::Digest,
        8 => Action::Encoding,
        9 => Action::GetBit { offset: fields.u32()? },
        10 => fields.pair().map(signed).map(|(start, end)| Action::GetRange { start, end })?,
        11 => Action::RefCount,
        12 => Action::Refused(*REFUSALS.get(usize::from(fields.u8()?))?),
        13 => Action::Strlen,
        14 => Action::Ttl { form: TimeForm { millis: fields.flag()?, absolute: fields.flag()? } },
        15 => Action::Type,
        16 => Action::Version,
        _ => return None,
    })
}
