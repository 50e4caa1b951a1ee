//! Tracks when a node that lost data has fetched as much of it as its peers have. The data directory remembers the loss
//! until then.

use log::{Batch, GroupCommit};

/// What this node still waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Refill {
    /// Nothing is missing.
    Done,
    /// A full repair pass from each peer.
    RepairPasses,
    /// All repair passes are complete, and their records must become durable. Holds the batch to wait for, if any.
    Durable(Option<Batch>),
}

impl Refill {
    /// Returns true once, when the fetched records are durable.
    pub(crate) fn poll_done(&mut self, group_commit: &GroupCommit) -> bool {
        let is_done = matches!(*self, Self::Durable(batch) if batch.is_none_or(|batch| group_commit.is_durable(batch)));
        if is_done {
            tracing::info!("this node has all the data that its peers have");
            *self = Self::Done;
        }
        is_done
    }
}
