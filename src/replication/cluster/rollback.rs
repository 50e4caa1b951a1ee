//! Detects that this node's directory has been rolled back to older data
//! (`docs/internals/recovery.md#recovery-from-data-loss`).
//!
//! A log that was truncated between two frames looks complete, and so does a snapshot of the disk. But each peer
//! remembers the last log position that this node has reported, and repeats it in its welcome. If the directory's
//! history falls short of that, the node has lost data.

use crate::startup::Startup;
use base::{
    members::Members,
    probe::{Hook, Mutant, planted, reached},
    record::NodeId,
};
use log::{Batch, Incarnations, Loss, Seq, Shortfall};

/// Why this node's directory is older than a peer remembers.
#[derive(Debug, PartialEq, Eq)]
pub enum Rollback {
    /// The node is a clone of the member, at another address. Holds the evidence, as a message.
    Clone(String),
    /// The node has lost data.
    Loss,
}

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct RollbackCheck {
    history: Incarnations,
    /// Whether the node already knows that it has lost data, so that it need not ask its peers.
    has_lost: bool,
    /// Whether an operator has vouched for this directory by requesting a disaster recovery start.
    is_vouched_for: bool,
    /// Whether the directory may have been part of the cluster before this start, or has been since. Any other
    /// directory is no clone of a member's.
    has_been_member: bool,
    /// The batch that records a data loss. Until it is durable, this node reports no log position, so that peers keep
    /// remembering the longer log.
    loss_batch: Batch,
}

impl RollbackCheck {
    pub(crate) fn new(startup: &Startup, has_been_member: bool) -> Self {
        Self {
            history: startup.history.clone(),
            has_lost: startup.loss != Loss::None,
            is_vouched_for: startup.is_disaster,
            has_been_member,
            loss_batch: Batch::default(),
        }
    }

    pub(crate) fn on_renumbered(&mut self, incarnation: u64) {
        self.history.renumber(incarnation);
    }

    /// Records a loss that is logged in `batch`. If even the record of the bootstrap is gone, nothing in the log can
    /// show the loss, and `batch` is `None`.
    pub(crate) fn on_loss(&mut self, batch: Option<Batch>) {
        self.has_lost = true;
        self.loss_batch = batch.unwrap_or(Batch(u64::MAX));
    }

    /// Records that the log says from `batch` on that the cluster counts on this node's current data.
    pub(crate) fn on_joined(&mut self, batch: Batch) {
        self.has_been_member = true;
        self.loss_batch = self.loss_batch.min(batch);
    }

    pub(crate) const fn loss_batch(&self) -> Batch {
        self.loss_batch
    }

    /// Whether a peer may remember more of this node than it knows to have lost.
    pub(crate) fn is_needed(&self) -> bool {
        self.history.has_past() && !self.has_lost
    }

    /// Compares the directory with the incarnation and the last log frame that the member `from` remembers.
    /// `is_recovering` is whether this node is known to lack data.
    pub(crate) fn compare(
        &self,
        members: &Members,
        from: NodeId,
        remembered: (u64, u64),
        is_recovering: bool,
    ) -> Option<Rollback> {
        let (incarnation, last) = remembered;
        let shortfall = self.history.shortfall(incarnation, Seq(last));
        let shortfall = shortfall.filter(|_| !planted(Mutant::PeersNotHeard))?;
        let has_lost = self.has_lost || is_recovering;
        let from = members.name(from);
        let evidence = match shortfall {
            Shortfall::Frames(_) if has_lost => return None,
            Shortfall::Frames(end) => {
                format!("its log ends at frame {end}, but {from} knows that it went on to {last}")
            }
            Shortfall::Incarnation => {
                format!("{from} knows of a start of this member that its directory has no trace of")
            }
        };
        if has_moved(members) && self.has_been_member && !self.is_vouched_for {
            return Some(Rollback::Clone(evidence));
        }
        if has_lost {
            return None;
        }
        reached(Hook::OlderThanRemembered);
        tracing::warn!(
            "this node's data are older than they once were: {evidence}. It recovers the missing \
             writes from its peers. If it has already voted with these data, acknowledged writes may be lost: see \
             docs/operate/failures.md#diverged-logs"
        );
        Some(Rollback::Loss)
    }
}

/// Whether this node's address differs from its address in the configuration.
pub(crate) fn has_moved(members: &Members) -> bool {
    *members.address(members.me()) != members.own().address
}
