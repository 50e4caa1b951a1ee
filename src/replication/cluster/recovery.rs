//! Lets a node vote again after it may have lost something that it acknowledged
//! (`docs/internals/recovery.md#recovery-from-data-loss`).
//!
//! A recovering node sends a request to the voting members. Each first logs that the node's earlier incarnations have
//! ended, and tells all its peers. Acknowledgements from those incarnations then count for no open write of the quorum
//! database. The node votes again once the members that have answered and sent it their records overlap every majority,
//! and Raft has caught up. If too many members have lost data for that, see [`crate::disaster`].

use std::collections::BTreeMap;

use crate::peers::{Output, Peers};
use base::{
    members::{Configuration, Votes},
    probe::{Hook, Mutant, planted, reached},
    record::NodeId,
    rng::Rng,
};
use log::Entry;
use net::wire::Frame;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Recovery {
    attempt: Option<Attempt>,
    /// Members that have durably recorded that this node lost data.
    recorded_by: Votes,
    /// For each member, the incarnation before which it may have lost what it acknowledged.
    known_losses: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Attempt {
    /// Distinguishes the answers to this attempt from those to earlier attempts.
    nonce: u64,
    answered: Votes,
    /// Whether enough members have answered.
    is_answered: bool,
}

/// This node's own recovery.
impl Recovery {
    pub(crate) fn begin(&mut self, peers: &mut Peers, rng: &mut Rng) {
        reached(Hook::RecoveryBegun);
        let nonce = rng.bits();
        peers.request_all(&Frame::Recover { nonce });
        self.attempt = Some(Attempt { nonce, answered: Votes::default(), is_answered: false });
    }

    /// Restarts the attempt in progress, if any, so that the answers received so far don't count.
    pub(crate) fn restart(&mut self, peers: &mut Peers, rng: &mut Rng) {
        if self.attempt.is_some() {
            self.begin(peers, rng);
        }
    }

    /// Like `restart`, under a new configuration, which may need other members to record the loss (M8).
    pub(crate) fn on_members_changed(&mut self, peers: &mut Peers, rng: &mut Rng) {
        self.recorded_by = Votes::default();
        self.restart(peers, rng);
    }

    pub(crate) const fn end(&mut self) {
        self.attempt = None;
    }

    /// Repeats the request to a member that has connected, or has started to vote.
    pub(crate) fn repeat_request(&self, peers: &mut Peers, to: NodeId) {
        if let Some(Attempt { nonce, .. }) = self.attempt {
            peers.request(to, &Frame::Recover { nonce });
        }
    }

    pub(crate) fn on_recorded(&mut self, peers: &Peers, from: NodeId, nonce: u64) {
        self.recorded_by.add(from);
        let is_open = |attempt: &&mut Attempt| attempt.nonce == nonce && !attempt.is_answered;
        let Some(attempt) = self.attempt.as_mut().filter(is_open) else { return };
        attempt.answered.add(from);
        attempt.is_answered =
            peers.quorums.off_by(1, planted(Mutant::RecoversFromFew)).is_covered(attempt.answered);
        if attempt.is_answered {
            reached(Hook::Recovered);
        }
    }

    /// Stops counting a member's answer, unless enough members have answered already.
    pub(crate) const fn retract_answer(&mut self, member: NodeId) {
        if let Some(Attempt { answered, is_answered: false, .. }) = &mut self.attempt {
            answered.retract(member);
        }
    }

    pub(crate) const fn is_under_way(&self) -> bool {
        self.attempt.is_some()
    }

    /// Whether enough members have answered.
    pub(crate) const fn is_answered(&self) -> bool {
        matches!(self.attempt, Some(Attempt { is_answered: true, .. }))
    }

    /// Returns the members that have durably recorded that this node's earlier acknowledgements don't count.
    pub(crate) const fn recorded_by(&self) -> Votes {
        self.recorded_by
    }
}

/// The losses of other members.
impl Recovery {
    /// Replays a known loss from the log.
    pub(crate) fn replay(&mut self, member: NodeId, incarnation: u64) {
        let known = self.known_losses.entry(member).or_default();
        *known = incarnation.max(*known);
    }

    pub(crate) fn write_checkpoint(&self, out: &mut Vec<u8>) {
        for (&member, &incarnation) in &self.known_losses {
            Entry::Known { member, incarnation }.encode(out);
        }
    }

    pub(crate) fn forget_removed(&mut self, configuration: &Configuration) {
        self.known_losses.retain(|id, _| configuration.get(*id).is_some());
    }

    /// Logs that a member's incarnations before `incarnation` have ended and may have lost what they acknowledged. All
    /// peers receive this before any later message from this node.
    pub(crate) fn on_loss(&mut self, peers: &mut Peers, member: NodeId, incarnation: u64) {
        let known = self.known_losses.get(&member).copied().unwrap_or_default();
        let is_new = incarnation > known && !planted(Mutant::NoIncarnationCheck);
        let Some(peer) = peers.get_mut(member).filter(|_| is_new) else { return };
        let has_ended = peer.incarnation < incarnation;
        peer.votes &= !has_ended;
        self.known_losses.insert(member, incarnation);
        reached(Hook::RecoveryLearnt);
        peers.push(Output::LogLoss { member, incarnation });
        peers.respond_all(Frame::Known { member, incarnation });
        if has_ended {
            // The member may have been the only one that knew of this node (M8).
            self.retract_answer(member);
            peers.push(Output::DiscardAcks(member));
        }
    }

    /// Sends all known losses to a peer that has just introduced itself.
    pub(crate) fn send_known_losses(&self, peers: &mut Peers, to: NodeId) {
        for (&member, &incarnation) in &self.known_losses {
            peers.respond(to, Frame::Known { member, incarnation });
        }
    }

    pub(crate) fn has_known_loss(&self, member: NodeId, incarnation: u64) -> bool {
        self.known_losses.get(&member).is_some_and(|known| incarnation < *known)
    }

    pub(crate) const fn known_losses(&self) -> &BTreeMap<NodeId, u64> {
        &self.known_losses
    }
}
