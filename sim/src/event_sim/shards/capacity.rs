//! Shards that are full for a while. All members of one shard get a low `max-memory`. The shard must then accept no
//! more data, neither from clients at any node nor by taking over slots.

use super::{
    net::Net,
    observer::Watch,
    setup::{Case, MS},
};
use crate::{
    chance::Chance,
    oracle::{Failure, Kind},
};
use base::shards::{ShardId, SlotSet};
use data::command::parameters::Settings;
use node::Node;

/// Choices for how long a shard is full, in milliseconds. A shard that has refused slots is not offered any for 1000
/// ms.
const SPANS: [u64; 5] = [30, 300, 300, 1200, 2500];
/// Percentage of the steps of a move that make a shard full.
const AIM: u64 = 8;
/// A memory limit in bytes under which no key fits.
const NO_ROOM: u64 = 1;
/// One move transfers at most the number of slots divided by this.
const SLOTS_SHARE: u32 = 64;

#[derive(Debug)]
struct Full {
    cluster: usize,
    shard: ShardId,
    limit: u64,
    until: u64,
    /// When the shard became full. `owned` is the slots that it had then, and `kept` those that it has served ever
    /// since.
    since: u64,
    owned: SlotSet,
    kept: SlotSet,
}

#[derive(Debug)]
pub(super) struct Quota<'a> {
    case: &'a Case,
    chance: Chance,
    /// Slots that always have keys.
    filled: Vec<u32>,
    full: Option<Full>,
    /// The nodes that have a memory limit.
    limited: Vec<usize>,
    /// Requests that started up to this time may get `OOM`.
    full_until: Option<u64>,
    /// Number of times that a shard was made full.
    pub(super) times: u64,
}

impl<'a> Quota<'a> {
    pub(super) const fn new(case: &'a Case, filled: Vec<u32>) -> Self {
        let chance = Chance::new(case.seed, "shard quota", 0);
        Self { case, chance, filled, full: None, limited: Vec::new(), full_until: None, times: 0 }
    }

    pub(super) fn next_turn(&self) -> u64 {
        self.full.as_ref().map_or(u64::MAX, |full| full.until)
    }

    pub(super) const fn is_over(&self) -> bool {
        self.full.is_none() && self.limited.is_empty()
    }

    /// Called when a leader has taken a step of a move. Sometimes makes a shard full.
    pub(super) fn on_sighting(&mut self, net: &Net, watch: &Watch, leader: usize) {
        if !self.is_over() || self.times >= self.case.shortages || !self.chance.percent(AIM) {
            return;
        }
        let (nodes, any) = (self.case.setup.nodes, self.chance.below(watch.shards.len() as u64));
        let cluster = self.chance.pick(&[leader / nodes, any as usize]);
        let own = net.cluster.leader_beside(cluster * nodes).and_then(|at| net.cluster.node(at));
        let Some((shard, store)) = watch.shards[cluster].zip(own.map(Node::store)) else { return };
        let logged = store.strong.layout().map(|own| own.holding.owners.slots_of(shard));
        let (claimed, slots) = (watch.owned(shard), 0..self.case.setup.slots);
        let had = |slot: &u32| logged.iter().chain([&claimed]).any(|of| of.contains(*slot));
        let owned = slots.filter(had).map(|slot| slot..slot + 1).collect();
        // With the third choice the shard has some room at first, and again after deletions.
        let limit = self.chance.pick(&[NO_ROOM, NO_ROOM, store.memory().0 + 500]);
        let until = net.now() + self.chance.pick(&SPANS) * MS;
        net.tell(format_args!("shard {shard} has a limit of {limit} bytes until {until} us"));
        self.full =
            Some(Full { cluster, shard, limit, until, since: net.now(), owned, kept: claimed });
        self.times += 1;
    }

    /// Applies the current limit to each node, including one that has just started or resumed, and checks that a full
    /// shard takes no slots.
    pub(super) fn run(&mut self, net: &mut Net, watch: &Watch) -> Result<(), Failure> {
        let now = net.now();
        self.full.take_if(|full| full.until <= now || watch.shards[full.cluster].is_none());
        if let Some(full) = &mut self.full {
            let first = Some(full.cluster * self.case.setup.nodes);
            let kept = full.kept.iter().filter(|slot| watch.owner(*slot) == first);
            full.kept = kept.map(|slot| slot..slot + 1).collect();
            self.limited = net.cluster.fellows(full.cluster * self.case.setup.nodes).collect();
        }
        let memory_max = self.full.as_ref().map_or(0, |full| full.limit);
        // Requests stay excused up to this moment, because the shard's refusals may still be in flight.
        self.full_until = if self.limited.is_empty() { self.full_until } else { Some(now) };
        self.limited.retain(|number| {
            let Some((node, _)) = net.cluster.drive(*number) else { return true };
            if node.settings().memory_max != memory_max {
                node.set_settings(Settings { memory_max, ..*node.settings() });
            }
            memory_max > 0
        });
        let mut without_room = self.full.iter().filter(|full| full.limit == NO_ROOM);
        without_room.try_for_each(|full| self.check(full, watch))
    }

    /// Whether a request that began at `start` may have found a shard full.
    pub(super) fn excuses(&self, start: u64) -> bool {
        Some(start) <= self.full_until
    }

    /// Called when a request that started at `start` has added data to `slot`. Fails if the slot's shard had no room.
    pub(super) fn on_added(&self, start: u64, slot: u32) -> Result<(), Failure> {
        let forbids =
            |it: &&Full| it.limit == NO_ROOM && it.since < start && it.kept.contains(slot);
        self.full.as_ref().filter(forbids).map_or(Ok(()), |Full { shard, .. }| {
            let detail = format!("shard {shard} has no room, and has taken a write of {start} us");
            Err(Failure::new(Kind::Safety, "room", &detail))
        })
    }

    /// Checks that a shard without room has gained no slots with keys, except that each other shard may finish the one
    /// move that it had started.
    fn check(&self, full: &Full, watch: &Watch) -> Result<(), Failure> {
        let (slots, others) = (self.case.setup.slots, self.case.setup.clusters - 1);
        let gained = watch.owned(full.shard).without(&full.owned);
        let with_keys = Vec::from_iter(gained.iter().filter(|it| self.filled.contains(it)));
        if with_keys.len() <= others * slots.div_ceil(SLOTS_SHARE) as usize {
            return Ok(());
        }
        let detail = format!("shard {} has no room, and has taken slots {with_keys:?}", full.shard);
        Err(Failure::new(Kind::Safety, "room", &detail))
    }
}
