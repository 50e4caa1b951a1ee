//! A shard begins to follow, or is fenced, only while no slots move.

use crate::tx::Tx;
use base::shards::{Phase, ShardState};

pub(super) const SLOTS_MOVE: &str = "ERR shards are being added or removed, or slots have yet to move; wait until \
    SHARDS shows that this is done";

pub(super) fn slots_move(tx: &mut Tx<'_>) -> bool {
    !tx.tables().metadata.shard_state().is_none_or(is_settled)
}

/// Whether a shard has exactly the slots that it is to have, and knows of no shard that joins or leaves.
fn is_settled(shard_state: &ShardState) -> bool {
    let ShardState { me, holding, assignment, .. } = shard_state;
    assignment.shards.iter().all(|shard| shard.phase == Phase::Active)
        && holding.released.is_none()
        && shard_state.served() == assignment.targets.slots_of(*me)
}
