//! What a node with subscribers or caches and the leader of another shard say to each other
//! (`docs/protocol.md#messages-between-shards`). The form is that of [`super::message`].

use crate::strong::Interest;
use base::{
    record::fields::{Body, Fields},
    shards::ShardId,
};
use raft::{Index, Term};

/// No shard has this number.
const NO_SHARD: ShardId = ShardId(u16::MAX);

/// From the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wish<'a> {
    /// How many of its clients have subscribed to what, up to the change with this number. With `since` these are all
    /// counts, and it wants the messages behind that entry.
    Listen { term: Term, since: Option<Index>, number: u64, counts: &'a [u8] },
    /// Is the leader of this shard in reach from there?
    Reaches(ShardId),
    /// Only for a leader that has said [`Word::Tracks`].
    Track(Term, Interest<'a>),
    /// Does it track keys for guests? To a release that does not, this asks for a shard that is not in reach.
    Tracks,
}

/// From the leader.
#[derive(Clone, Debug)]
pub(super) enum Word {
    Fed(Portion),
    /// Some [`crate::strong::Notice`]s, with their serial number.
    Notices(u64, Vec<u8>),
    /// It is. Otherwise there is no answer.
    Reached(ShardId),
    Tracks,
}

/// All that a listener wants of some committed entries.
#[derive(Clone, Debug)]
pub(super) struct Portion {
    /// The entries are those behind `after`, up to `last`. Unless the last portion has ended at `after`, some are lost.
    pub(super) after: Index,
    pub(super) last: Index,
    /// The leader counts the subscriptions up to this number in all later entries. 0 if that says nothing new.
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
