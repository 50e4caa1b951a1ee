//! The part of a sharded cluster that one shard's data directory, or its backup, covers.
//!
//! The shard's log also contains keys of slots that have moved away, or that never arrived in full. Those keys don't
//! belong to the shard.

use std::{fmt, sync::Arc};

use base::{
    record::Db,
    shards::{Holding, Release, ShardState, SlotSet},
    slot::Slot,
};
use serde_json::{Value as Json, json};

/// The slots of one shard, according to the last shard state that its directory knows to be committed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShardPart<'a>(pub(crate) &'a ShardState);

impl ShardPart<'_> {
    /// Returns whether a key belongs to this shard. Slots that are being moved count, because this may be their only
    /// complete copy.
    pub(crate) fn has(self, db: Db, key: &[u8]) -> bool {
        let ShardState { me, holding: Holding { owners, levels, .. }, .. } = self.0;
        let slot = Slot::of(key, owners.slots()).0;
        if db == Db::STRONG {
            owners.of(slot).shard == *me
        } else {
            levels.owners.of(slot).shard == *me || levels.moves(slot) || self.0.is_unused()
        }
    }

    /// Encodes the shard state for the header of a backup. The users are left out: a backup has them only
    /// if asked, and then as records.
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut shard_state = self.0.clone();
        shard_state.assignment.catalog = Arc::default();
        shard_state.encode()
    }

    pub(crate) fn json(self) -> Json {
        let ShardState { me, holding, .. } = self.0;
        let [owned, of_levels] =
            [&holding.owners, &holding.levels.owners].map(|all| all.slots_of(*me));
        let ranges = |slots: &SlotSet| {
            Json::from_iter(slots.ranges().iter().map(|run| json!([run.start, run.end - 1])))
        };
        let released = holding.released.as_ref().map(|Release { slots, to }| {
            json!({ "range": [slots.start, slots.end - 1], "to": to.shard.0 })
        });
        json!({
            "id": me.0, "slots": owned.len(), "ranges": ranges(&owned), "released": released,
            "ranges_of_levels": ranges(&of_levels),
        })
    }
}

impl fmt::Display for ShardPart<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ShardState { me, holding, .. } = self.0;
        let (owned, all) = (holding.owners.slots_of(*me).len(), holding.owners.slots());
        write!(f, "shard {me}, which owns {owned} of {all} slots")?;
        if holding.levels.owners.slots_of(*me).len() != owned {
            write!(f, ", in the middle of resharding")?;
        }
        if let Some(Release { slots, to }) = &holding.released {
            let (count, to) = (slots.end - slots.start, to.shard);
            write!(
                f,
                "; it was moving {count} of them to shard {to}, which may have later writes"
            )?;
        }
        Ok(())
    }
}
