//! Which shard owns the keys of the weaker databases. These keys follow the same target assignment as those of the
//! strong databases, but move separately: their moves need every member of both shards, and must not hold up the other
//! moves.

use super::{
    owners::{Owner, Owners, ShardId},
    slots::{SlotSet, Slots, decode_slots, encode_slots},
};
use crate::record::fields::{Body, Fields};

/// What the log of one shard records about the slots of the weaker databases.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Levels {
    /// The owner of each slot. This is certain for the shard's own slots. For the others it only records to whom the
    /// shard has given them.
    pub owners: Owners,
    /// The move in progress, out of or into this shard. The shard's members accept no request for its slots.
    pub moving: Option<Move>,
}

/// One attempt to move slots. Their owner ends it by logging who owns them in the new epoch: the other shard, or
/// itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Move {
    pub slots: Slots,
    pub to: Owner,
    /// When this shard began the move, in Unix milliseconds. Its members compare the values that had not expired by
    /// then.
    pub at_ms: u64,
}

impl Levels {
    /// Returns the initial state, in which the first shard owns all `slots` slots.
    #[must_use]
    pub fn first(slots: u32) -> Self {
        Self { owners: Owners::first(slots), moving: None }
    }

    /// Whether `shard` serves this slot: it owns the slot, and the slot is not moving. `shard` must be the shard whose
    /// state this is.
    #[inline]
    #[must_use]
    pub fn serves(&self, shard: ShardId, slot: u32) -> bool {
        self.owners.of(slot).shard == shard && !self.moves(slot)
    }

    #[inline]
    #[must_use]
    pub fn moves(&self, slot: u32) -> bool {
        self.moving.as_ref().is_some_and(|moving| moving.slots.contains(&slot))
    }

    #[must_use]
    pub fn served(&self, shard: ShardId) -> SlotSet {
        let moving = self.moving.iter().map(|moving| moving.slots.clone()).collect();
        self.owners.slots_of(shard).without(&moving)
    }

    pub fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        let out = self.owners.encode(out).flag(self.moving.is_some());
        self.moving.iter().fold(out, |out, moving| moving.encode(out))
    }

    pub fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let owners = Owners::decode(fields)?;
        let fits = |moving: &Move| moving.slots.end <= owners.slots();
        let moving = if fields.flag()? { Some(Move::decode(fields).filter(fits)?) } else { None };
        Some(Self { owners, moving })
    }
}

impl Move {
    /// Returns an id that is unique to this attempt, and the same at both shards.
    #[must_use]
    pub const fn name(&self) -> u64 {
        (self.to.epoch as u64) << 32 | self.slots.start as u64
    }

    pub fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        encode_slots(&self.slots, out).u16(self.to.shard.0).u32(self.to.epoch).u64(self.at_ms)
    }

    pub fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let (slots, shard) = (decode_slots(fields)?, ShardId(fields.u16()?));
        let epoch = fields.u32().filter(|epoch| *epoch < u32::MAX / 2)?;
        Some(Self { slots, to: Owner { shard, epoch }, at_ms: fields.u64()? })
    }
}
