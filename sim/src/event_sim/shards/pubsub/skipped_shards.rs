//! Finds the nodes that have never known a shard, because it was added and removed while their own shard stood still.
//!
//! Such a node can't get that shard's messages any more, so it must close its subscribers
//! (`docs/internals/shards.md#when-slots-move-or-shards-change`), even if it has had no fault itself. So may a
//! node whose own shard gets another ID.

use std::collections::BTreeMap;

use base::shards::ShardId;
use node::Node;

use crate::event_sim::World;

#[derive(Debug, Default)]
pub(super) struct SkippedShards {
    /// For each node, the ID of its shard and the next shard ID in its last assignment.
    next_ids: BTreeMap<usize, (ShardId, ShardId)>,
    skipped_at: BTreeMap<usize, u64>,
}

impl SkippedShards {
    pub(super) fn observe(&mut self, world: &World<'_>) {
        for node in 0..world.hosts.len() {
            let Some(state) = world.node(node).and_then(Node::shard_state) else {
                self.next_ids.remove(&node);
                continue;
            };
            let next = state.assignment.next_id();
            let ids = (state.me, next);
            let (me, before) = self.next_ids.insert(node, ids).unwrap_or(ids);
            if me != state.me
                || (before.0..next.0).any(|id| state.assignment.get(ShardId(id)).is_none())
            {
                self.skipped_at.insert(node, world.now_us());
            }
        }
    }

    /// Returns when the assignment of `node` last skipped a shard.
    pub(super) fn last_time(&self, node: usize) -> Option<u64> {
        self.skipped_at.get(&node).copied()
    }
}
