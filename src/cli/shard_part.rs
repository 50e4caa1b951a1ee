//! What the directory of one of several shards has of the whole cluster, for `backup` and `verify`.
//!
//! Its log also has keys of slots that have left, or that never arrived in full. These are not its own.

use std::fmt;

use base::{
    record::Db,
    shards::{Layout, Release},
    slot::Slot,
};
use serde_json::{Value as Json, json};

/// By the last layout that the directory knows to be committed.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardPart<'a>(pub(super) &'a Layout);

impl ShardPart<'_> {
    /// Released slots count, for this may be their only whole copy.
    pub(super) fn has(self, db: Db, key: &[u8]) -> bool {
        let owners = match db {
            Db::STRONG => &self.0.holding.owners,
            Db::QUORUM | Db::EVENTUAL => &self.0.holding.levels.owners,
            _ => return true,
        };
        owners.of(Slot::of(key, owners.slots()).0).shard == self.0.me
    }

    pub(super) fn json(self) -> Json {
        let Layout { me, holding, .. } = self.0;
        let owned = holding.owners.slots_of(*me);
        let ranges = owned.ranges().iter().map(|run| json!([run.start, run.end - 1]));
        let released = holding.released.as_ref().map(|Release { slots, to }| {
            json!({ "range": [slots.start, slots.end - 1], "to": to.shard.0 })
        });
        json!({ "id": me.0, "slots": owned.len(), "ranges": ranges.collect::<Json>(), "released": released })
    }
}

impl fmt::Display for ShardPart<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Layout { me, holding, .. } = self.0;
        let (owned, all) = (holding.owners.slots_of(*me).len(), holding.owners.slots());
        write!(f, "shard {me}, which owns {owned} of {all} slots")?;
        holding.released.iter().try_for_each(|Release { slots, to }| {
            let (count, to) = (slots.end - slots.start, to.shard);
            write!(f, "; it was handing {count} of them to shard {to}, which may have later writes")
        })
    }
}
