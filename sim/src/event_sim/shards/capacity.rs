//! The oracle for a shard that is out of memory or disk space. Such a shard must accept no more data, neither from
//! clients at any node nor by taking over slots.

use base::shards::{ShardId, SlotSet};

use super::{observer::Observer, setup::Setup};
use crate::{
    case::{FaultKind, Room},
    event_sim::World,
    oracle::{Failure, Kind},
};

const ORACLE: &str = "room";
/// One move transfers at most the number of slots divided by this.
const SLOTS_SHARE: u32 = 64;

#[derive(Debug)]
pub(super) struct Capacity {
    /// Slots that always have keys.
    filled: Vec<u32>,
    /// Number of slots with keys that a full shard may still gain: each other shard may finish the move that it has
    /// started.
    gained_max: usize,
    full: Option<Full>,
    /// Requests that started up to this time may be refused for lack of room.
    excused_until: Option<u64>,
}

/// A shard that has no room at all.
#[derive(Debug)]
struct Full {
    /// The first node of the shard.
    node: usize,
    shard: ShardId,
    since: u64,
    /// The slots that the shard had when it became full, and those that it has served ever since.
    owned: SlotSet,
    kept: SlotSet,
}

impl Capacity {
    pub(super) const fn new(setup: &Setup, filled: Vec<u32>) -> Self {
        let gained_max = (setup.clusters - 1) * setup.slots.div_ceil(SLOTS_SHARE) as usize;
        Self { filled, gained_max, full: None, excused_until: None }
    }

    pub(super) fn on_fault_begun(
        &mut self,
        world: &World<'_>,
        observer: &Observer,
        kind: FaultKind,
    ) {
        if !kind.fills_shard() {
            return;
        }
        self.excused_until = Some(u64::MAX);
        let (FaultKind::LowDisk { node, .. } | FaultKind::MemoryLimit { node, room: Room::None }) =
            kind
        else {
            return;
        };
        let members = world.case.cluster_of(node);
        let Some(shard) = observer.shards[node / members.len()] else { return };
        let Some(leader) = world.leader_of(node).and_then(|id| world.node(id)) else { return };
        let logged =
            leader.tables().metadata.shard_state().map(|own| own.holding.owners.slots_of(shard));
        let kept = observer.owned(shard);
        let had = |slot: &u32| logged.iter().chain([&kept]).any(|of| of.contains(*slot));
        let owned = (0..world.case.config.slots).filter(had).map(|slot| slot..slot + 1).collect();
        self.full = Some(Full { node: members.start, shard, since: world.now_us(), owned, kept });
    }

    pub(super) fn on_fault_ended(&mut self, now: u64, kind: FaultKind) {
        if kind.fills_shard() {
            self.full = None;
            self.excused_until = Some(now);
        }
    }

    /// Checks that a shard without room has gained no more slots with keys than were on their way.
    pub(super) fn check_slots(&mut self, observer: &Observer) -> Result<(), Failure> {
        self.full.take_if(|full| !observer.shards.contains(&Some(full.shard)));
        let Some(Full { node, shard, owned, kept, .. }) = &mut self.full else { return Ok(()) };
        let served = kept.iter().filter(|slot| observer.owner(*slot) == Some(*node));
        *kept = served.map(|slot| slot..slot + 1).collect();
        let gained = observer.owned(*shard).without(owned);
        let with_keys = Vec::from_iter(gained.iter().filter(|it| self.filled.contains(it)));
        if with_keys.len() <= self.gained_max {
            return Ok(());
        }
        let detail = format!("shard {shard} has no room, and has taken slots {with_keys:?}");
        Err(Failure::new(Kind::Safety, ORACLE, &detail))
    }

    /// Whether a request that began at `start` may have found a shard full.
    pub(super) fn excuses(&self, start: u64) -> bool {
        Some(start) <= self.excused_until
    }

    /// Called when a request that started at `start` has added data to `slot`. Fails if the slot's shard had no room.
    pub(super) fn on_added(&self, start: u64, slot: u32) -> Result<(), Failure> {
        match &self.full {
            Some(Full { shard, since, kept, .. }) if *since < start && kept.contains(slot) => {
                let detail =
                    format!("shard {shard} has no room, and has taken a write of {start} us");
                Err(Failure::new(Kind::Safety, ORACLE, &detail))
            }
            _ => Ok(()),
        }
    }
}
