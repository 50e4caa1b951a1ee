//! What a node with subscribers and the leader of another shard say to each other
//! (`docs/protocol.md#messages-between-shards`). The form is that of [`super::message`].

use base::{
    record::fields::{Body, Fields},
    shards::ShardId,
};
use raft::{Index, Term};

/// From the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wish<'a> {
    /// How many of its clients have subscribed to what, up to the change with this number. With `since` these are all
    /// counts, and it wants the messages behind that entry.
    Listen { term: Term, since: Option<Index>, number: u64, counts: &'a [u8] },
    /// Is the leader of this shard in reach from there?
    Reaches(ShardId),
}

/// From the leader.
#[derive(Clone, Debug)]
pub(super) enum Word {
    Fed(Portion),
    /// It is. Otherwise there is no answer.
    Reached(ShardId),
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
                since.iter().fold(out, |out, since| out.u64(since.0)).rest(counts)
            }
            Self::Reaches(shard) => out.u8(21).u16(shard.0),
        };
    }

    pub(super) fn decode(kind: u8, fields: &mut Fields<'a>) -> Option<Self> {
        match kind {
            20 => Some(Self::Listen {
                term: Term(fields.u64()?),
                number: fields.u64()?,
                since: if fields.flag()? { Some(Index(fields.u64()?)) } else { None },
                counts: fields.rest()?,
            }),
            21 => Some(Self::Reaches(ShardId(fields.u16()?))),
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
            Self::Reached(shard) => out.u8(21).u16(shard.0),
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
            _ => None,
        }
    }
}
