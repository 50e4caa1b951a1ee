//! The encoding of records and messages. Integers are little-endian.
//!
//! ```text
//!   position  term u64, index u64
//!   entry     term u64, kind u8, size u32, then nothing (0), data (1), a configuration (2),
//!             member u16 and incarnation u64 (3), or a piece (4)
//!   record    kind u8, then  1 commit    position
//!                            2 entry     position before it, entry
//!                            3 promise   term u64, data loss u8, 0 or 1 u8, and after 1 the vote u16,
//!                                        then the lease in milliseconds u64, unless it is 0
//!                            4 snapshot  position, configuration
//!   message   term u64, incarnation u64, kind u8, then its fields in the order of their declaration;
//!             a campaign has an unused flag before its position
//!   starts    for each term, its first position and its id u64
//! ```
//! The first entry of a term has kind 3, with member 65535 and the id of the term. Earlier releases take that for the
//! recovery of a member that does not exist, and store it unchanged.

use crate::{
    entry::{DataLoss, Entry, Index, Payload, Position, Promise, Record, Snapshot, Term, TermId},
    message::{Ack, Append, Body, Campaign, Fitness, Message, Round, Vote},
    term_starts::{TermStart, TermStarts},
};
use base::{
    limits::Timing,
    members::Configuration,
    record::{
        NodeId,
        fields::{Body as Out, Fields},
    },
    time::{Instant, Millis},
};

/// The highest term or index that is decoded, so that incrementing a decoded number can't overflow.
const NUMBER_MAX: u64 = 1 << 60;
const NOBODY: NodeId = NodeId(u16::MAX);

impl Record {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let out = Out::of(out);
        match self {
            Self::Commit(at) => put_position(out.u8(1), *at),
            Self::Entry { previous, entry } => put_entry(put_position(out.u8(2), *previous), entry),
            Self::Promise(Promise { term, vote, data_loss, lease }) => {
                let out = out.u8(3).u64(term.0).u8(*data_loss as u8).flag(vote.is_some());
                let out = vote.iter().fold(out, |out, vote| out.node(*vote));
                if lease.0 > 0 { out.u64(lease.0) } else { out }
            }
            Self::Snapshot(Snapshot { last, configuration }) => {
                put_position(out.u8(4), *last).rest(&configuration.encode())
            }
        };
    }

    /// Decodes a record, which must take up all of `bytes`.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let fields = &mut Fields::of(bytes);
        let record = match fields.u8()? {
            1 => Self::Commit(position(fields)?),
            2 => Self::Entry { previous: position(fields)?, entry: entry(fields)? },
            3 => {
                let (term, data_loss) = (term(fields)?, data_loss(fields)?);
                let vote = if fields.flag()? { Some(fields.node()?) } else { None };
                let lease = if fields.is_empty() { Millis(0) } else { lease(fields)? };
                Self::Promise(Promise { term, vote, data_loss, lease })
            }
            4 => Self::Snapshot(Snapshot {
                last: position(fields)?,
                configuration: Configuration::decode(fields.rest()?)?.into(),
            }),
            _ => return None,
        };
        fields.is_empty().then_some(record)
    }
}

impl Message {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let out = Out::of(out).u64(self.term.0).u64(self.incarnation);
        match &self.body {
            Body::Ack(Ack { durable, rejected, round, data_loss, fitness }) => {
                let rejected = rejected.map(|(index, hint)| (index.0, hint.0));
                out.u8(1)
                    .u64(durable.0)
                    .maybe_pair(rejected)
                    .u64(round.0)
                    .u8(*data_loss as u8)
                    .u8(*fitness as u8)
            }
            Body::Append(Append { previous, entries, commit, shared, round, is_urgent }) => {
                let out = put_position(out.u8(2), *previous).u32(entries.len() as u32);
                let out = entries.iter().fold(out, put_entry);
                out.u64(commit.0).u64(shared.0).u64(round.0).flag(*is_urgent)
            }
            Body::Ask { number, data_loss } => out.u8(3).u64(*number).u8(*data_loss as u8),
            Body::Campaign(Campaign { is_pre_vote, last }) => {
                put_position(out.u8(4).flag(*is_pre_vote).flag(false), *last)
            }
            Body::Durable { index } => out.u8(9).u64(index.0),
            Body::Outdated => out.u8(5),
            Body::ReadIndex { incarnation, number, index, is_committed } => {
                let kind = if *is_committed { 6 } else { 10 };
                out.u8(kind).u64(*incarnation).u64(*number).u64(index.0)
            }
            Body::Stand => out.u8(7),
            Body::Vote(Vote { is_pre_vote, is_granted, is_up_to_date, data_loss }) => out
                .u8(8)
                .flag(*is_pre_vote)
                .flag(*is_granted)
                .flag(*is_up_to_date)
                .u8(*data_loss as u8),
            Body::Lease { duration, until } => out.u8(11).u64(duration.0).u64(until.as_micros()),
            Body::Promised { until } => out.u8(12).u64(until.as_micros()),
            Body::Release { incarnation, until } => {
                out.u8(13).u64(*incarnation).u64(until.as_micros())
            }
            Body::WantGrant { asked } => out.u8(14).u64(asked.as_micros()),
            Body::Granted { incarnation, asked, duration, index } => {
                out.u8(15).u64(*incarnation).u64(asked.as_micros()).u64(duration.0).u64(index.0)
            }
            Body::Recall => out.u8(16),
            Body::Returned { asked } => out.u8(17).u64(asked.as_micros()),
        };
    }

    /// Decodes a message, which must take up all of `bytes`.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let fields = &mut Fields::of(bytes);
        let (term, incarnation) = (term(fields)?, fields.u64()?);
        let body = match fields.u8()? {
            1 => Body::Ack(Ack {
                durable: index(fields)?,
                rejected: if fields.flag()? {
                    Some((index(fields)?, index(fields)?))
                } else {
                    None
                },
                round: Round(fields.u64()?),
                data_loss: data_loss(fields)?,
                fitness: one_of(fields, [Fitness::Fit, Fitness::Reluctant, Fitness::Void])?,
            }),
            2 => Body::Append(append(fields, term)?),
            3 => Body::Ask { number: fields.u64()?, data_loss: data_loss(fields)? },
            4 => {
                let (is_pre_vote, _unused) = (fields.flag()?, fields.flag()?);
                Body::Campaign(Campaign { is_pre_vote, last: position(fields)? })
            }
            5 => Body::Outdated,
            kind @ (6 | 10) => Body::ReadIndex {
                incarnation: fields.u64()?,
                number: fields.u64()?,
                index: index(fields)?,
                is_committed: kind == 6,
            },
            7 => Body::Stand,
            8 => Body::Vote(Vote {
                is_pre_vote: fields.flag()?,
                is_granted: fields.flag()?,
                is_up_to_date: fields.flag()?,
                data_loss: data_loss(fields)?,
            }),
            9 => Body::Durable { index: index(fields)? },
            11 => Body::Lease { duration: lease(fields)?, until: instant(fields)? },
            12 => Body::Promised { until: instant(fields)? },
            13 => Body::Release { incarnation: fields.u64()?, until: instant(fields)? },
            14 => Body::WantGrant { asked: instant(fields)? },
            15 => Body::Granted {
                incarnation: fields.u64()?,
                asked: instant(fields)?,
                duration: lease(fields)?,
                index: index(fields)?,
            },
            16 => Body::Recall,
            17 => Body::Returned { asked: instant(fields)? },
            _ => return None,
        };
        fields.is_empty().then_some(Self { term, incarnation, body })
    }
}

impl TermStarts {
    pub fn encode(&self, out: &mut Vec<u8>) {
        for start in self.iter() {
            put_position(Out::of(out), start.first).u64(start.id.0);
        }
    }

    /// Decodes a list, which must take up all of `bytes`. Rejects it unless its terms and indexes increase.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (fields, mut starts) = (&mut Fields::of(bytes), Self::default());
        let mut last = Position::default();
        while !fields.is_empty() {
            let first = position(fields)?;
            if first.term <= last.term || first.index <= last.index {
                return None;
            }
            starts.push(TermStart { first, id: TermId(fields.u64()?) });
            last = first;
        }
        Some(starts)
    }
}

/// Decodes an `Append`. Rejects it if the terms of its entries decrease, or exceed the leader's term.
fn append(fields: &mut Fields<'_>, leader: Term) -> Option<Append> {
    let (previous, count) = (position(fields)?, fields.u32()?);
    let entries: Vec<Entry> = (0..count).map(|_| entry(fields)).collect::<Option<_>>()?;
    let terms = entries.iter().map(|entry| entry.term);
    std::iter::once(previous.term).chain(terms).chain([leader]).is_sorted().then_some(())?;
    let (commit, shared, round) = (index(fields)?, index(fields)?, Round(fields.u64()?));
    Some(Append { previous, entries, commit, shared, round, is_urgent: fields.flag()? })
}

fn put_position(out: Out<'_>, position: Position) -> Out<'_> {
    out.u64(position.term.0).u64(position.index.0)
}

fn put_entry<'v>(out: Out<'v>, entry: &Entry) -> Out<'v> {
    let out = out.u64(entry.term.0);
    match &entry.payload {
        Payload::Start(TermId::UNKNOWN) => out.u8(0).long(&[]),
        Payload::Start(id) => out.u8(3).u32(10).node(NOBODY).u64(id.0),
        Payload::Data(bytes) => out.u8(1).long(bytes.own()),
        Payload::Piece(bytes) => out.u8(4).long(bytes.own()),
        Payload::Configuration(configuration) => out.u8(2).long(&configuration.encode()),
        Payload::Name { member, incarnation } => out.u8(3).u32(10).node(*member).u64(*incarnation),
    }
}

fn entry(fields: &mut Fields<'_>) -> Option<Entry> {
    let (term, kind, mut body) = (term(fields)?, fields.u8()?, Fields::of(fields.long()?));
    let payload = match kind {
        0 => Payload::Start(TermId::UNKNOWN),
        1 => Payload::Data(body.rest()?.to_vec().into()),
        4 => Payload::Piece(body.rest()?.to_vec().into()),
        2 => Payload::Configuration(Configuration::decode(body.rest()?)?.into()),
        3 => match (body.node()?, body.u64()?) {
            (NOBODY, id) if id != TermId::UNKNOWN.0 => Payload::Start(TermId(id)),
            (member, incarnation) => Payload::Name { member, incarnation },
        },
        _ => return None,
    };
    body.is_empty().then_some(Entry { term, payload })
}

fn position(fields: &mut Fields<'_>) -> Option<Position> {
    Some(Position { term: term(fields)?, index: index(fields)? })
}

fn term(fields: &mut Fields<'_>) -> Option<Term> {
    fields.u64().filter(|term| *term <= NUMBER_MAX).map(Term)
}

fn index(fields: &mut Fields<'_>) -> Option<Index> {
    fields.u64().filter(|index| *index <= NUMBER_MAX).map(Index)
}

fn lease(fields: &mut Fields<'_>) -> Option<Millis> {
    fields.u64().map(Millis).filter(|lease| (Millis(1)..=Timing::LEASE_MAX).contains(lease))
}

fn instant(fields: &mut Fields<'_>) -> Option<Instant> {
    fields.u64().map(Instant::from_micros)
}

fn data_loss(fields: &mut Fields<'_>) -> Option<DataLoss> {
    one_of(fields, [DataLoss::None, DataLoss::Tail, DataLoss::Lost, DataLoss::Accepted])
}

fn one_of<T: Copy, const N: usize>(fields: &mut Fields<'_>, all: [T; N]) -> Option<T> {
    all.get(usize::from(fields.u8()?)).copied()
}
