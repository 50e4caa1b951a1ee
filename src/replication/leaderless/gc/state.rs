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
    /// When `run` is next due: to continue a round, or this node's catch-up with a peer whose horizon is higher.
    pub(super) due_at: Option<Instant>,
}

/// Nothing is hashed, because the exhaustive search (`sim/explore`) has no tombstones.
impl Hash for GarbageCollector {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

/// This node's state in a round, a two-phase commit that raises the horizon (see `rounds.rs`). A participant keeps it
/// until it has prepared, the coordinator until it commits. Both drop it if the round is aborted.
#[derive(Clone, Debug)]
pub(super) struct Attempt {
    pub(super) round: Round,
    /// The end position of the stream to each peer when this node joined the round.
    pub(super) ends: Vec<(NodeId, u64)>,
    /// The peers that have reported that they are ready to commit. On the coordinator: the participants that have
    /// answered `Prepared`. On a participant: only the coordinator, once it has reported that its peers have
    /// acknowledged all its records.
    pub(super) ready: Votes,
    /// When the coordinator last sent its request, if that is another member. A coordinator that gives up does not
    /// announce it.
    pub(super) asked_at: Instant,
}
