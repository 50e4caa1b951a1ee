//! What a node knows of whether the log of its shard has gone back to an earlier state (S11).

use base::shards::ShardId;
use raft::Term;

/// Why a shard does not serve its slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Setback {
    /// The others list it, and its log says nothing of shards.
    Forgotten,
    /// It has taken slots of which its log knows nothing. It serves the rest.
    Orphans,
    Unsure,
}

/// How far a leader can go by its layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Certainty {
    Sure,
    /// It is unsure only because the power has failed at all members. That takes no layout, for these are synced.
    Synced,
    Unsure,
}

#[derive(Clone, Debug, Default, Hash)]
pub(in crate::strong) struct Doubts {
    /// It serves no slot in any database.
    pub(super) is_held: bool,
    pub(super) is_unsure: bool,
    pub(super) is_forgotten: bool,
    /// As this node has found when it last led.
    pub(super) has_orphans: bool,
    /// The term before the last disaster recovery start, if no member had lost more than what was not synced.
    pub(super) synced_in: Option<Term>,
}

impl Setback {
    /// What a member of a shard that is [`Setback::Forgotten`] says of itself.
    pub(crate) const OF_THIS_CLUSTER: &str = "running shards list this cluster as one of them, and this node's data \
        says nothing of that, so it serves nothing; start members with newer data, or stop those shards, or send \
        SHARDS RECOVER to its leader, which deletes the keys of their slots here";

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Forgotten => "forgotten",
            Self::Orphans => "lost_slots",
            Self::Unsure => "comparing",
        }
    }

    /// For clients and operators.
    pub(crate) fn cause(self, shard: ShardId) -> String {
        let what = match self {
            Self::Forgotten => "has data from before it was a shard, or none",
            Self::Orphans => "has gone back to older data, and has lost slots with their keys",
            Self::Unsure => {
                "may have gone back to older data, and serves nothing until it has compared its slots with all shards"
            }
        };
        format!("shard {shard} {what}")
    }
}
