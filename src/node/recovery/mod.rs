//! Tracks whether this node votes, and lets it vote again after it may have lost something that it acknowledged
//! (`docs/protocol.md#recovery`).
//!
//! A recovering node sends a request to the voting members. Each first logs that the node's earlier incarnations have
//! ended, and tells all its peers. Acknowledgements from those incarnations then count for no open write of database 1.
//! The node votes again once the members that have answered and sent it their records overlap every majority, and Raft
//! has cleared its recovering mark. If too many members have lost data for that, see [`disaster`].

mod disaster;
mod obstacle;
pub(crate) mod refusal;

use std::collections::BTreeMap;

use crate::{ctx::Ctx, wire::Frame};
use base::{
    limits::Timing,
    members::{Members, Quorums, Votes},
    probe::{Hook, Mutant, planted, reached},
    record::NodeId,
};
use disaster::Disaster;
use log::Entry;
use obstacle::ObstacleLog;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Recovery {
    me: NodeId,
    members: Members,
    quorums: Quorums,
    timing: Timing,
    /// Whether this node votes. False until the cluster has formed, and while this node may lack something that it
    /// acknowledged.
    votes: bool,
    attempt: Option<Attempt>,
    disaster: Disaster,
    obstacle_log: ObstacleLog,
    /// Members that have durably recorded that this node lost data.
    loss_recorded_by: Votes,
    /// Members whose data loss has not been reported to the quorum database yet.
    new_losses: Votes,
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

impl Recovery {
    pub(crate) fn new(members: &Members, timing: Timing) -> Self {
        Self {
            me: members.me(),
            members: members.clone(),
            quorums: Quorums::of(members.map()),
            timing,
            votes: false,
            attempt: None,
            disaster: Disaster::default(),
            obstacle_log: ObstacleLog::default(),
            loss_recorded_by: Votes::default(),
            new_losses: Votes::default(),
            known_losses: BTreeMap::new(),
        }
    }

    /// Replays a known loss from the log.
    pub(crate) fn recover(&mut self, member: NodeId, incarnation: u64) {
        let known = self.known_losses.entry(member).or_default();
        *known = incarnation.max(*known);
    }

    /// Encodes all durable state into `out`, for a checkpoint.
    pub(crate) fn log(&self, out: &mut Vec<u8>) {
        for (&member, &incarnation) in &self.known_losses {
            Entry::Known { member, incarnation }.encode(out);
        }
    }

    pub(crate) const fn votes(&self) -> bool {
        self.votes
    }

    /// Lets this node vote. Returns whether that completes a disaster recovery start.
    pub(crate) fn start_voting(&mut self) -> bool {
        (self.votes, self.attempt) = (true, None);
        self.disaster.end()
    }

    /// Stops voting, and abandons any recovery in progress.
    pub(crate) fn stop_voting(&mut self) {
        (self.votes, self.attempt, self.disaster) = (false, None, Disaster::default());
    }

    /// Adopts a new configuration. A recovery in progress starts over, because it may need answers from different
    /// members (M8).
    pub(crate) fn set_members(&mut self, ctx: &mut Ctx<'_>, members: &Members) {
        (self.members, self.quorums) = (members.clone(), Quorums::of(members.map()));
        self.known_losses.retain(|id, _| members.map().get(*id).is_some());
        if !self.votes {
            (self.loss_recorded_by, self.new_losses) = (Votes::default(), Votes::default());
            self.on_disaster_lost();
            self.begin_again(ctx);
        }
    }

    pub(crate) fn begin(&mut self, ctx: &mut Ctx<'_>) {
        reached(Hook::RecoveryBegun);
        let nonce = ctx.rng.bits();
        ctx.ask_all(&Frame::Recover { nonce });
        self.attempt = Some(Attempt { nonce, answered: Votes::default(), is_answered: false });
    }

    pub(crate) const fn is_recovering(&self) -> bool {
        self.attempt.is_some() || self.disaster.is_under_way()
    }

    /// Whether enough members have answered.
    pub(crate) fn is_answered(&self) -> bool {
        self.attempt.is_some_and(|attempt| attempt.is_answered)
    }

    /// Ends the recovery attempt once the node has everything that it lacked. The node votes as soon as that is logged.
    pub(crate) const fn end(&mut self) {
        self.attempt = None;
    }

    /// Called when the link to a peer comes up. Sends the peer the reason why this node does not vote, and repeats any
    /// recovery request.
    pub(crate) fn on_live(&self, ctx: &mut Ctx<'_>, peer: NodeId) {
        self.tell_waiting(ctx, peer);
        self.attempt
            .iter()
            .for_each(|Attempt { nonce, .. }| ctx.ask(peer, &Frame::Recover { nonce: *nonce }));
    }

    /// Called when the link to a peer is lost. The peer may return with different data.
    pub(crate) fn on_lost(&mut self, peer: NodeId) {
        self.on_source_lost(peer);
        self.on_disaster_lost();
    }

    /// Handles a member's welcome on a link over which it will be sent all records. A member that does not vote may
    /// have lost data, so its earlier incarnations are declared ended before it is sent anything. Otherwise a write
    /// that arrives too late to be sent to it could still reach a majority by counting their acknowledgements.
    pub(crate) fn on_welcome(&mut self, ctx: &mut Ctx<'_>, from: NodeId, incarnation: u64) {
        if self.votes && ctx.peers.get_mut(from).is_some_and(|peer| !peer.formed) {
            self.learn_loss(ctx, from, incarnation);
        }
    }

    /// Handles the recovery request of a node that may have lost data. The answer is sent once the end of its earlier
    /// incarnations is durably logged.
    pub(crate) fn on_recover(&mut self, ctx: &mut Ctx<'_>, from: NodeId, nonce: u64) {
        if self.votes {
            let incarnation = ctx.peers.get_mut(from).map_or(0, |peer| peer.cursor.incarnation);
            self.learn_loss(ctx, from, incarnation);
            ctx.answer_when_durable(
                from,
                ctx.replica.group_commit.wait_for_all(),
                &Frame::Recorded { nonce },
            );
        }
    }

    pub(crate) fn on_recorded(&mut self, from: NodeId, nonce: u64) {
        self.loss_recorded_by.add(from);
        let is_open = |attempt: &&mut Attempt| attempt.nonce == nonce && !attempt.is_answered;
        let Some(attempt) = self.attempt.as_mut().filter(is_open) else { return };
        attempt.answered.add(from);
        attempt.is_answered =
            self.quorums.off_by(1, planted(Mutant::RecoversFromFew)).is_covered(attempt.answered);
        if attempt.is_answered {
            reached(Hook::Recovered);
        }
    }

    /// Whether a member has durably recorded that acknowledgements of this node's earlier
    /// incarnations don't count.
    pub(crate) const fn has_recorded_loss(&self, member: NodeId) -> bool {
        self.loss_recorded_by.contains(member)
    }

    /// Returns the members whose data loss became known since the last call, and whose current incarnation this node
    /// has not met yet.
    pub(crate) fn take_new_losses(&mut self) -> Votes {
        std::mem::take(&mut self.new_losses)
    }

    /// Logs that a member's incarnations before `incarnation` have ended and may have lost what they acknowledged. All
    /// peers receive this before any later message from this node.
    pub(crate) fn learn_loss(&mut self, ctx: &mut Ctx<'_>, member: NodeId, incarnation: u64) {
        let known = self.known_losses.get(&member).copied().unwrap_or_default();
        let is_new =
            member != self.me && incarnation > known && self.members.map().get(member).is_some();
        if !is_new || planted(Mutant::NoIncarnationCheck) {
            return;
        }
        self.known_losses.insert(member, incarnation);
        reached(Hook::RecoveryLearnt);
        ctx.replica.group_commit.log_known(member, incarnation);
        if let Some(peer) =
            ctx.peers.get_mut(member).filter(|peer| peer.peer_incarnation < incarnation)
        {
            peer.votes = false;
            self.new_losses.add(member);
            // The member's answer to this node's own recovery request stops counting: it may have been the only member
            // that knew of this node (M8).
            self.on_source_lost(member);
        }
        ctx.peers.iter_mut().for_each(|peer| peer.say(&Frame::Known { member, incarnation }));
    }

    /// Sends all known losses to a peer that has just introduced itself, before anything else.
    pub(crate) fn tell_known_losses(&self, ctx: &mut Ctx<'_>, to: NodeId) {
        for (&member, &incarnation) in &self.known_losses {
            ctx.say(to, &Frame::Known { member, incarnation });
        }
    }

    /// Whether this incarnation of a member is known to have ended with a possible data loss.
    pub(crate) fn has_known_loss(&self, member: NodeId, incarnation: u64) -> bool {
        self.known_losses.get(&member).is_some_and(|known| incarnation < *known)
    }

    /// Restarts the recovery in progress, if any, so that the answers received so far don't count.
    fn begin_again(&mut self, ctx: &mut Ctx<'_>) {
        if self.attempt.is_some() {
            self.begin(ctx);
        }
    }

    fn on_source_lost(&mut self, peer: NodeId) {
        self.attempt
            .iter_mut()
            .filter(|attempt| !attempt.is_answered)
            .for_each(|attempt| attempt.answered.retract(peer));
    }
}
