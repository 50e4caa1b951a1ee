//! Decides which changes in a log invalidate client caches, as far as that depends on shards.

use base::{
    probe::{Mutant, planted},
    shards::ShardState,
    slot::Slot,
};
use data::store::strong::Change;

/// The last shard state among the changes seen, provided that no changes were skipped since.
#[derive(Clone, Debug, Default, Hash)]
pub struct Served(Option<Box<ShardState>>);

impl Served {
    /// Processes the next change. Returns false if it makes no cached value stale: a move copies keys before their slot
    /// is served here, and deletes them after it has left. Nor can clients cache staged keys or the following state.
    /// Any other change without a key concerns all keys.
    #[inline]
    pub fn concerns_caches(&mut self, change: &Change<'_>) -> bool {
        if change.is_staged() || matches!(change, Change::Following { .. }) {
            return false;
        }
        if let Change::ShardState { bytes, .. } = change {
            self.0 = ShardState::decode(bytes).map(Box::new);
            return self.0.as_deref().is_none_or(outdates_caches);
        }
        self.0.as_ref().zip(change.key()).is_none_or(|(shard_state, (_, key))| {
            shard_state.serves(Slot::of(key, shard_state.holding.owners.slots()).0)
        })
    }
}

/// Whether a shard state invalidates all cached keys. Released slots change at their next owner from then on, and an
/// empty cluster that joins starts to serve the keys of all shards.
fn outdates_caches(shard_state: &ShardState) -> bool {
    (shard_state.holding.released.is_some() && !planted(Mutant::CachesReleased))
        || (shard_state.is_joining() && !planted(Mutant::CachesEmptyCluster))
}
