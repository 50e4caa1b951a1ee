//! Everything that the log of one shard records about sharding. A cluster has no such state until a shard is added.

use super::{
    assignment::{Phase, TargetAssignment},
    levels::Levels,
    owners::{Owner, Owners, ShardId},
    slots::{SlotSet, Slots, decode_slots, encode_slots},
};
use crate::record::fields::{Body, Fields};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ShardState {
    pub me: ShardId,
    /// See [`super::Shard::token`].
    pub token: u64,
    pub holding: Holding,
    /// An offset added to the high half of the versions that this shard assigns, so that they are above those of all
    /// shards from which it has taken slots.
    pub lift: u64,
    pub assignment: TargetAssignment,
}

/// Which slots a shard owns, and which it is giving away.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Holding {
    /// The owner of each slot. This is certain for the shard's own slots. For the others it only records to whom the
    /// shard has given them.
    pub owners: Owners,
    pub released: Option<Release>,
    /// The slot owners for the weaker databases. The other fields are about the strong databases.
    pub levels: Levels,
}

/// Slots of one epoch that their owner has stopped serving. The owner keeps their keys until the next owner, `to`, has
/// all of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Release {
    pub slots: Slots,
    pub to: Owner,
}

impl Holding {
    /// Whether `shard` serves this slot: it owns the slot and has not released it (S1). `shard` must be the shard whose
    /// state this is.
    #[inline]
    #[must_use]
    pub fn serves(&self, shard: ShardId, slot: u32) -> bool {
        self.owners.of(slot).shard == shard && !self.has_released(slot)
    }

    #[inline]
    #[must_use]
    pub fn has_released(&self, slot: u32) -> bool {
        self.released.as_ref().is_some_and(|release| release.slots.contains(&slot))
    }

    #[must_use]
    pub fn served(&self, shard: ShardId) -> SlotSet {
        let released = self.released.iter().map(|release| release.slots.clone()).collect();
        self.owners.slots_of(shard).without(&released)
    }

    /// Whether the shard has never taken or given away a slot, of any database.
    #[must_use]
    pub fn is_unchanged(&self) -> bool {
        [&self.owners, &self.levels.owners]
            .into_iter()
            .all(|all| *all == Owners::first(all.slots()))
    }

    pub fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        let add = |out, Release { slots, to }: &Release| {
            encode_slots(slots, out).u16(to.shard.0).u32(to.epoch)
        };
        let out = self.owners.encode(out).flag(self.released.is_some());
        self.levels.encode(self.released.iter().fold(out, add))
    }

    pub fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let (owners, mut released) = (Owners::decode(fields)?, None);
        if fields.flag()? {
            let slots = decode_slots(fields).filter(|slots| slots.end <= owners.slots())?;
            let to = Owner { shard: ShardId(fields.u16()?), epoch: fields.u32()? };
            released = Some(Release { slots, to });
        }
        let levels = Levels::decode(fields).filter(|of| of.owners.slots() == owners.slots())?;
        Some(Self { owners, released, levels })
    }
}

impl ShardState {
    /// Returns the state of a shard that has never given away or taken a slot.
    #[must_use]
    pub fn new(me: ShardId, token: u64, assignment: TargetAssignment) -> Self {
        let (owners, levels) =
            (Owners::first(assignment.targets.slots()), Levels::first(assignment.targets.slots()));
        let holding = Holding { owners, released: None, levels };
        Self { me, token, holding, lift: 0, assignment }
    }

    /// Whether other shards own some of the slots, or may get some.
    #[inline]
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.me != ShardId::FIRST || self.assignment.has_several()
    }

    /// Whether this cluster has agreed to become a shard, but its target assignment gives it no slots yet.
    #[must_use]
    pub fn is_joining(&self) -> bool {
        self.assignment.get(self.me).is_some_and(|own| own.phase == Phase::Joining)
    }

    /// Whether this shard was never given slots, and none can be on their way. All its keys in the weaker databases
    /// were then written by its own clients.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.assignment.get(self.me).is_none_or(|own| own.phase == Phase::Joining)
            && self.holding.is_unchanged()
    }

    #[inline]
    #[must_use]
    pub fn serves(&self, slot: u32) -> bool {
        self.holding.serves(self.me, slot)
    }

    #[must_use]
    pub fn served(&self) -> SlotSet {
        self.holding.served(self.me)
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.assignment.encode(
            self.holding.encode(Body::of(&mut out).u16(self.me.0).u64(self.token).u64(self.lift)),
        );
        out
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let fields = &mut Fields::of(bytes);
        let (me, token, lift) = (ShardId(fields.u16()?), fields.u64()?, fields.u64()?);
        let (holding, assignment) = (Holding::decode(fields)?, TargetAssignment::decode(fields)?);
        let fits = fields.is_empty() && holding.owners.slots() == assignment.targets.slots();
        fits.then_some(Self { me, token, holding, lift, assignment })
    }
}
