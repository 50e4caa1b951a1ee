//! Chooses the shard for a request, based on the slot owners known to this node. These are only hints: a shard that
//! does not serve a slot refuses the request, and never forwards it (S2).

use super::relay::Relay;
use base::{
    shards::{Owners, ShardId, SlotSet},
    time::{Instant, Millis},
};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    /// The leader of this shard is reachable.
    To(ShardId),
    /// The request must wait for this shard.
    Barred(ShardId),
    /// This shard has had no reachable leader for as long as a request may wait.
    Down(ShardId),
}

#[derive(Debug)]
pub(super) struct Ways<'a> {
    pub(super) now: Instant,
    pub(super) patience: Millis,
    pub(super) owners: &'a Owners,
    pub(super) relays: &'a BTreeMap<ShardId, Relay>,
    /// This node's shard.
    pub(super) me: ShardId,
}

impl Ways<'_> {
    pub(super) fn to_shard(&self, shard: ShardId) -> Way {
        match self.relays.get(&shard).map(|relay| relay.lost_for(self.now)) {
            Some(None) => Way::To(shard),
            Some(Some(lost)) if lost >= self.patience => Way::Down(shard),
            Some(Some(_)) | None => Way::Barred(shard),
        }
    }

    /// Returns the error for a request that a shard has not executed.
    pub(super) fn refusal(&self, shard: ShardId, may_write: bool) -> String {
        let outcome = if may_write { "not written" } else { "nothing read" };
        match excuse(self.now, self.relays, shard) {
            Some(cause) => format!("NOREPLICAS {cause}; SHARDS says what to do; {outcome}"),
            None => unreached(shard, may_write),
        }
    }

    /// Routes a request without keys to this node's shard, or to the first shard if this one has been removed.
    pub(super) fn to_any(&self) -> Way {
        self.to_shard(if self.relays.contains_key(&self.me) { self.me } else { ShardId::FIRST })
    }

    /// Routes a request without keys that may publish. If this node's shard has no slots it may be about to be removed,
    /// so the request goes to the first shard.
    pub(super) fn to_audience(&self) -> Way {
        let holding = self.relays.get(&self.me).and_then(|relay| relay.holding.as_ref());
        let is_empty = holding.is_some_and(|(_, holding)| holding.served(self.me).is_empty());
        if is_empty { self.to_shard(ShardId::FIRST) } else { self.to_any() }
    }

    #[inline]
    pub(super) fn to_slot(&self, slot: u32) -> Way {
        let owner = self.owners.of(slot);
        let holding = self.relays.get(&owner.shard).and_then(|relay| relay.holding.as_ref());
        let release = holding.and_then(|(_, holding)| holding.released.as_ref());
        let release = release
            .filter(|release| release.slots.contains(&slot) && release.to.epoch > owner.epoch);
        match (self.to_shard(owner.shard), release.map(|release| self.to_shard(release.to.shard))) {
            (Way::To(_), Some(Way::To(next))) => Way::Barred(next),
            (Way::To(_), Some(way)) | (way, _) => way,
        }
    }

    pub(super) fn to_slots(&self, slots: &SlotSet) -> BTreeMap<Way, SlotSet> {
        let mut shares = BTreeMap::<Way, SlotSet>::new();
        for (run, owner) in slots.ranges().iter().flat_map(|slots| self.owners.within(slots)) {
            let holding = self.relays.get(&owner.shard).and_then(|relay| relay.holding.as_ref());
            let released = holding.and_then(|(_, holding)| holding.released.as_ref());
            let cuts = released.iter().flat_map(|release| [release.slots.start, release.slots.end]);
            let mut start = run.start;
            for end in cuts.filter(|cut| run.contains(cut)).chain([run.end]) {
                if start < end {
                    shares.entry(self.to_slot(start)).or_default().push(start..end);
                }
                start = end;
            }
        }
        shares
    }
}

/// Returns the explanation for a client whose request a shard does not serve, if a rollback is the cause.
pub(super) fn excuse(
    now: Instant,
    relays: &BTreeMap<ShardId, Relay>,
    shard: ShardId,
) -> Option<String> {
    // The last known owner of an orphaned slot may have been removed, so check all shards then.
    let is_meant = |id: &ShardId| *id == shard || !relays.contains_key(&shard);
    let mut all = relays.iter().filter(|(id, _)| is_meant(id));
    all.find_map(|(id, relay)| Some(relay.setback(now)?.cause(*id)))
}

pub(super) fn unreached(shard: ShardId, may_write: bool) -> String {
    let outcome = if may_write { "not written" } else { "nothing read" };
    format!(
        "NOREPLICAS shard {shard} has no leader that this node reaches; SHARDS shows its members; {outcome}"
    )
}
