//! What a node knows about whether its shard's log was rolled back to an earlier state (S11).

use base::shards::{ShardId, ShardState};
use raft::TERMS_SKIPPED;

/// Why a shard does not serve its slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Rollback {
    /// Other shards or a member know this cluster as a shard, but its log has no shard state.
    Forgotten,
    /// The shard has taken over slots of which its log has no record. It serves its other slots.
    Orphans,
    /// The log may have been rolled back, and the shard has not compared its slots with the others yet.
    Unverified,
}

/// How far a leader can trust its shard state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Certainty {
    Verified,
    /// The shard state is unverified only because all members lost power. That loses no shard state, since shard states
    /// are always synced.
    Synced,
    Unverified,
}

impl Rollback {
    /// The message with which a member of a [`Rollback::Forgotten`] shard reports its own state.
    pub const OF_THIS_CLUSTER: &str = "running shards list this cluster as one of them, and this node's data \
        says nothing of that, so it serves nothing; start members with newer data, or stop those shards, or send \
        SHARDS RECOVER to its leader, which deletes the keys of their slots here";

    /// The same, if no other shard has been heard from.
    pub const OF_LOST_STATE: &str = "this cluster has been one of several shards, and has lost the record of which \
        slots it owns, so it serves nothing; start the other shards, and send SHARDS RECOVER to this cluster's leader \
        when they list it. Without running shards, that makes it serve all slots, which is right only if no other \
        shard is left";

    pub const fn name(self) -> &'static str {
        match self {
            Self::Forgotten => "forgotten",
            Self::Orphans => "lost_slots",
            Self::Unverified => "comparing",
        }
    }

    /// Returns a description for clients and operators.
    pub fn cause(self, shard: ShardId) -> String {
        let what = match self {
            Self::Forgotten => "has data from before it was a shard, or none",
            Self::Orphans => "has gone back to older data, and has lost slots with their keys",
            Self::Unverified => {
                "may have gone back to older data, and serves nothing until it has compared its slots with all shards"
            }
        };
        format!("shard {shard} {what}")
    }
}

/// Returns the shard state that a leader logs to tell its members that their log was rolled back. Its versions jump
/// three times as far as in a disaster recovery start. Otherwise it could pass for a state from just before the last
/// such start, and so for [`Certainty::Synced`].
pub fn unverified(shard_state: ShardState) -> ShardState {
    ShardState { lift: shard_state.lift.saturating_add(3 * TERMS_SKIPPED), ..shard_state }
}
