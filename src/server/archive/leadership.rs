//! What the event loop tells the uploader: whether the node leads, and until when that is proven.
//!
//! A leader that is cut off or paused does not know that it is deposed. So the [`Watcher`] keeps asking a quorum, as a
//! linearizable read does.

use base::{
    probe::{Mutant, planted},
    record::Db,
    time::{Millis, Now},
};
use node::Node;
use raft::{Index, Round, Term};

use crate::manifest::ClusterId;

/// The event loop's part of the uploader.
#[derive(Clone, Debug, Default)]
pub struct Watcher {
    view: View,
    /// The round in progress, and what it will prove.
    pending: Option<(Round, Proof)>,
}

/// The state of the node at a recent moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct View {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) incarnation: u64,
    pub(crate) is_alone: bool,
    /// The term in which the node leads.
    pub(crate) term: Option<Term>,
    /// The commit index when the node was first seen to lead in that term. It includes the initial import.
    pub(crate) first_commit: Index,
    /// The last entry that the node has applied.
    pub(crate) applied: Index,
    /// The number of the newest round that was begun.
    begun: u64,
    /// The newest proof in `term`.
    pub(crate) proof: Option<Proof>,
    /// Whether a weaker database is in use. Their records are not in the Raft log, so members can differ.
    pub(crate) has_weak_records: bool,
    /// The value of `keep-archive`.
    pub keep: Millis,
}

/// The node was the leader at this time, and its log ended at this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Proof {
    number: u64,
    pub(crate) time: Now,
    pub(crate) index: Index,
}

/// Waits for proof that the node was still the leader after some request. It must be polled only with views that were
/// taken after that request had ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Confirmation {
    begun: Option<u64>,
}

impl Watcher {
    /// Called a few times a second. The uploader must be given the view before the turn ends.
    pub fn watch(&mut self, node: &mut Node, now: Now) -> View {
        let view = &mut self.view;
        // Until the initial import has ended, the log has no state that could be restored.
        let is_usable = node.fence_reason().is_none() && node.raft_applied().is_some();
        let term = node.raft().leads().filter(|_| is_usable);
        view.applied = node.raft_applied().unwrap_or_default().index;
        if view.term != term {
            (view.term, view.proof, self.pending) = (term, None, None);
            view.first_commit = view.applied;
        }
        if let Some((round, proof)) = self.pending
            && round <= node.raft().confirmed()
        {
            (view.proof, self.pending) = (Some(proof), None);
        }
        if term.is_some() && self.pending.is_none() {
            view.begun += 1;
            let proof = Proof { number: view.begun, time: now, index: node.raft().last().index };
            self.pending = Some((node.confirm_leadership(), proof));
        }
        let is_used = |db| node.store().live(db) + node.store().tombstones(db) > 0;
        view.has_weak_records |= is_used(Db::QUORUM) || is_used(Db::EVENTUAL);
        let founders = node.members().cluster_id();
        view.cluster =
            node.cluster_identity().map(|it| ClusterId { identity: it.to_bits(), founders });
        view.is_alone = node.raft().is_sole_voter();
        (view.incarnation, view.keep) = (node.incarnation(), node.settings().keep_archive);
        *view
    }
}

impl Confirmation {
    pub(crate) fn poll(&mut self, view: &View) -> bool {
        let begun = *self.begun.get_or_insert(view.begun);
        view.proof.is_some_and(|proof| proof.number > begun) || planted(Mutant::UploadsUnconfirmed)
    }
}
