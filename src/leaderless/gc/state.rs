//! The state of garbage collection that is kept only in memory.

use std::hash::{Hash, Hasher};

use super::{sweep::Sweeper, unmerged::Unmerged};
use crate::replica::horizon::Round;
use base::{members::Votes, record::NodeId, time::Instant};

#[derive(Clone, Debug, Default)]
pub struct GarbageCollector {
    pub sweeper: Sweeper,
    pub(super) unmerged: Unmerged,
    /// This node's part in a round that raises the horizon.
    pub(super) attempt: Option<Attempt>,
    /// Whether a repair pass has started towards each connected peer since this node's links last changed. Those passes
    /// and the streams carry everything that this node must send for a round.
    pub(super) has_started_passes: bool,
    /// The earliest time at which this node may start a round.
    pub(super) next_round_at: Instant,
    /// When to continue a round, or catching up.
    pub(super) due_at: Option<Instant>,
}

/// Nothing is hashed, because the exhaustive search (`sim/explore`) has no tombstones.
impl Hash for GarbageCollector {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

/// This node's part in a round, until it is prepared or has decided.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    pub(super) round: Round,
    /// The end position of the stream to each peer when this node joined the round.
    pub(super) ends: Vec<(NodeId, u64)>,
    /// The members that are waiting for the decision. On the coordinator these are all prepared members. On other
    /// members it is the coordinator, once that has sent all its records.
    pub(super) ready: Votes,
    /// When the coordinator last sent its request, if that is another member. A coordinator that gives up does not
    /// announce it.
    pub(super) asked_at: Instant,
}
