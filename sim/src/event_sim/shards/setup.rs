//! What the clients of shards need to know of their case, and the keys that they use.

use std::collections::BTreeMap;

use base::slot::Slot;

use crate::{
    case::{Case, Shards},
    chance::Chance,
};

/// A millisecond.
pub(super) const MS: u64 = 1000;
/// Maximum number of slots that clients use.
const USED_SLOTS_MAX: u32 = 6;
/// Number of tags (key prefixes) for each slot. Clients switch to the next tag when the history of one has become hard
/// to check.
const GENERATIONS: usize = 8;
/// Upper bound on the duration of a run, for the drift of its clocks.
const RUN_MAX: u64 = 100_000 * MS;

#[derive(Debug)]
pub(super) struct Setup {
    pub(super) seed: u64,
    pub(super) shards: Shards,
    pub(super) clusters: usize,
    pub(super) slots: u32,
    /// The average time until a message has arrived and is handled.
    pub(super) hop: u64,
    /// The maximum difference between any two wall clocks during the run.
    pub(super) clocks_apart: u64,
    /// Whether some fault makes a shard refuse writes for lack of memory or disk space.
    pub(super) has_full_shards: bool,
    /// Whether some fault makes a shard evict keys that have an expiry.
    pub(super) evicts: bool,
    /// Whether an ACL file changes, which deletes the users that clients have created.
    pub(super) changes_acl_file: bool,
    /// Number of slots that clients use. The first `used_slots` of the key prefixes in `tags` are in one of these slots
    /// each. Their successors follow, in the same order.
    pub(super) used_slots: usize,
    pub(super) tags: Vec<String>,
}

impl Setup {
    pub(super) fn new(case: &Case, shards: &Shards) -> Self {
        let config = &case.config;
        let used_slots = config.slots.min(USED_SLOTS_MAX) as usize;
        Self {
            seed: case.seed,
            shards: shards.clone(),
            clusters: config.nodes / shards.size,
            slots: config.slots,
            hop: 100 + (config.latency_ms.0 + config.latency_ms.1) * MS / 2 + config.turn_us,
            clocks_apart: case.clocks_apart_us(RUN_MAX),
            has_full_shards: case.faults.iter().any(|fault| fault.kind.fills_shard()),
            changes_acl_file: config.acl_file_changes_ms.iter().any(|times| !times.is_empty()),
            evicts: case.evicts(),
            used_slots,
            tags: draw_tags(case.seed, used_slots, config.slots),
        }
    }

    /// Whether the client with this number is in cluster mode.
    pub(super) const fn is_direct(&self, client: usize) -> bool {
        self.shards.has_cluster_ports && client.is_multiple_of(2)
    }

    /// Returns the slot of the tag with this index.
    pub(super) fn slot_of(&self, tag: usize) -> u32 {
        Slot::of(self.tags[tag].as_bytes(), self.slots).0
    }
}

fn draw_tags(seed: u64, count: usize, slots: u32) -> Vec<String> {
    let mut chance = Chance::new(seed, "shard tags", 0);
    let mut names = BTreeMap::new();
    while names.len() < count {
        let name = format!("t{}", chance.below(100));
        names.insert(Slot::of(name.as_bytes(), slots), name);
    }
    let tags = |generation| names.values().map(move |name| format!("{{{name}}}{generation}"));
    (0..GENERATIONS).flat_map(tags).collect()
}
