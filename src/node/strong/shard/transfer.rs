//! The messages between the two shards of a slot move. An attempt lasts for one link and one term on each side.

use base::{
    record::fields::{Body, Fields},
    shards::{ShardId, Slots, decode_slots, encode_slots},
};
use raft::Index;

/// A message from the shard that owns the slots.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Transfer {
    pub(crate) attempt: u64,
    /// The high half of the sender's versions.
    pub(crate) high: u64,
    pub(crate) step: Step,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    Abandon,
    /// The receiver is to own these slots in this epoch. If they are released, nobody serves them until it does.
    Begin {
        slots: Slots,
        epoch: u32,
        is_released: bool,
    },
    /// A part of the snapshot of the slots' keys, or of the changes committed since. A single note is a piece of a
    /// large change ([`crate::strong::pieces`]). A leader that runs a release before protocol 19 answers a note with
    /// [`Obstacle::Misfit`], and keeps the link.
    Changes(Vec<u8>),
    /// The release of the slots is committed, and all changes before it were sent. The fields are the sending shard,
    /// and an index after which its log has no Pub/Sub messages for channels in these slots.
    Finish(ShardId, Index),
}

/// A response from the shard that receives the slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Progress {
    /// The receiver has committed that it owns the slots in that epoch, in this attempt or an earlier one.
    Owned,
    /// The attempt has failed for this reason.
    Refused(Obstacle),
    /// The receiver has committed this many bytes of the changes.
    Taken(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Obstacle {
    /// A flush, or another move of these slots, interfered.
    Disturbed,
    /// The receiver has no room in memory or on disk.
    Full,
    /// A change does not fit its key, or the two shards disagree about an epoch. It is also the answer to a large value
    /// while the receiver knows of a node that runs a release before protocol 19.
    Misfit,
    /// A member is missing: databases 1 and 2 move only if all members of both shards take part.
    Incomplete,
}

impl Transfer {
    pub(crate) fn encode(&self, out: Body<'_>) {
        let out = out.u64(self.attempt).u64(self.high);
        match &self.step {
            Step::Abandon => out.u8(0),
            Step::Begin { slots, epoch, is_released } => {
                encode_slots(slots, out.u8(1)).u32(*epoch).flag(*is_released)
            }
            Step::Changes(changes) => out.u8(2).rest(changes),
            Step::Finish(shard, index) => out.u8(3).u16(shard.0).u64(index.0),
        };
    }

    pub(crate) fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let (attempt, high) = (fields.u64()?, fields.u64()?);
        let step = match fields.u8()? {
            0 => Step::Abandon,
            1 => Step::Begin {
                slots: decode_slots(fields)?,
                epoch: fields.u32().filter(|epoch| *epoch < u32::MAX / 2)?,
                is_released: fields.flag()?,
            },
            2 => Step::Changes(fields.rest()?.to_vec()),
            3 => Step::Finish(ShardId(fields.u16()?), Index(fields.u64()?)),
            _ => return None,
        };
        Some(Self { attempt, high, step })
    }
}

impl Progress {
    pub(crate) fn encode(self, out: Body<'_>) {
        match self {
            Self::Owned => out.u8(0),
            Self::Refused(obstacle) => out.u8(1).u8(obstacle as u8),
            Self::Taken(size) => out.u8(2).u64(size),
        };
    }

    pub(crate) fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        match fields.u8()? {
            0 => Some(Self::Owned),
            1 => Obstacle::decode(fields).map(Self::Refused),
            2 => fields.u64().map(Self::Taken),
            _ => None,
        }
    }
}

impl Obstacle {
    pub(crate) fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        [Self::Disturbed, Self::Full, Self::Misfit, Self::Incomplete]
            .get(usize::from(fields.u8()?))
            .copied()
    }
}
