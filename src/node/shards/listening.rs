//! Messages between a node with subscribers or caching clients and the leader of another shard
//! (`docs/protocol.md#messages-between-shards`). They are encoded like those of [`super::message`].

use crate::strong::Interest;
use base::{
    record::fields::{Body, Fields},
    shards::ShardId,
};
use raft::{Index, Term};

/// No shard has this number.
const NO_SHARD: ShardId = ShardId(u16::MAX);

/// A message from the node to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wish<'a> {
    /// How many of the node's clients subscribe to each channel and pattern, as of change `number`. With `since`,
    /// `counts` is complete rather than a delta, and the node wants the messages after that entry.
    Listen { term: Term, since: Option<Index>, number: u64, counts: &'a [u8] },
    /// Asks whether the receiver can reach the leader of this shard.
    Reaches(ShardId),
    /// Updates the keys and prefixes to track. Sent only to a leader that has answered [`Word::Tracks`].
    Track(Term, Interest<'a>),
    /// Asks whether the leader tracks keys for other nodes. A release that does not reads this as `Reaches` for an
    /// unreachable shard.
    Tracks,
}

/// A message from the leader to the node.
#[derive(Clone, Debug)]
pub(super) enum Word {
    Fed(Portion),
    /// A serial number, and encoded [`crate::strong::Notice`]s.
    Notices(u64, Vec<u8>),
    /// The leader of this shard is reachable. If it is not, `Wish::Reaches` gets no answer.
    Reached(ShardId),
    Tracks,
}

/// A chunk of the Pub/Sub stream: all that the receiving node wants from a range of committed entries.
#[derive(Clone, Debug)]
pub(super) struct Portion {
    /// The chunk covers the entries after `after`, up to `last`. Unless the previous chunk ended at `after`, some are
    /// lost.
    pub(super) after: Index,
    pub(super) last: Index,
    /// The leader applies the subscription changes up to this number to all later entries. 0 if there is nothing new to
    /// confirm.
    pub(super) heard: u64,
    pub(super) notes: Vec<u8>,
}

impl<'a> Wish<'a> {
    pub(super) fn encode(&self, out: Body<'_>) {
        match self {
            Self::Listen { term, since, number, counts } => {
                let out = out.u8(20).u64(term.0).u64(*number).flag(since.is_some());
                since.iter().fold(out, |out, since| out.u64(since.0)).rest(counts);
            }
            Self::Reaches(shard) => _ = out.u8(21).u16(shard.0),
            Self::Track(term, interest) => interest.encode(out.u8(22).u64(term.0)),
            Self::Tracks => _ = out.u8(21).u16(NO_SHARD.0),
        }
    }

    pub(super) fn decode(kind: u8, fields: &mut Fields<'a>) -> Option<Self> {
        match kind {
            20 => Some(Self::Listen {
                term: Term(fields.u64()?),
                number: fields.u64()?,
                since: if fields.flag()? { Some(Index(fields.u64()?)) } else { None },
                counts: fields.rest()?,
            }),
            21 => match ShardId(fields.u16()?) {
                NO_SHARD => Some(Self::Tracks),
                shard => Some(Self::Reaches(shard)),
            },
            22 => Some(Self::Track(Term(fields.u64()?), Interest::decode(fields)?)),
            _ => None,
        }
    }
}

impl Word {
    pub(super) fn encode(&self, out: Body<'_>) {
        match self {
            Self::Fed(Portion { after, last, heard, notes }) => {
                out.u8(20).u64(after.0).u64(last.0).u64(*heard).rest(notes)
            }
            Self::Notices(serial, notices) => out.u8(22).u64(*serial).rest(notices),
            Self::Reached(shard) => out.u8(21).u16(shard.0),
            Self::Tracks => out.u8(23),
        };
    }

    pub(super) fn decode(kind: u8, fields: &mut Fields<'_>) -> Option<Self> {
        match kind {
            20 => Some(Self::Fed(Portion {
                after: Index(fields.u64()?),
                last: Index(fields.u64()?),
                heard: fields.u64()?,
                notes: fields.rest()?.to_vec(),
            })),
            21 => Some(Self::Reached(ShardId(fields.u16()?))),
            22 => Some(Self::Notices(fields.u64()?, fields.rest()?.to_vec())),
            23 => Some(Self::Tracks),
            _ => None,
        }
    }
}
