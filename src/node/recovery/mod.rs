//! Whether this node votes, and how it comes to vote again after it may have lost something that it acknowledged
//! (`docs/protocol.md#recovery`).
//!
//! Such a node asks the members that vote. Each first records that the node's earlier incarnations are over, and tells
//! everybody. Their acknowledgements then count for no write of database 1 that is still open. The node votes again
//! when so many have answered and shown it their records that one of each majority is among them, and when Raft has
//! taken its mark away. If too many have lost data for that, see [`disaster`].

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
    /// False until the cluster has formed, and while this node may lack something that it acknowledged.
    votes: bool,
    attempt: Option<Attempt>,
    disaster: Disaster,
    obstacle_log: ObstacleLog,
    /// Members that have durably recorded that this node lost data.
    loss_recorded_by: Votes,
    /// Members whose loss of data the quorum database has not been told yet.
    new_losses: Votes,
    /// By member: incarnations before this one may have lost what they acknowledged.
    known_losses: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Attempt {
    /// Tells its answers from those to earlier attempts.
    nonce: u64,
    answered: Votes,
    /// These are enough.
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

    /// Replays an entry of the log.
    pub(crate) fn recover(&mut self, member: NodeId, incarnation: u64) {
        let known = self.known_losses.entry(member).or_default();
        *known = incarnation.max(*known);
    }

    /// All durable state, for a checkpoint.
    pub(crate) fn log(&self, out: &mut Vec<u8>) {
        for (&member, &incarnation) in &self.known_losses {
            Entry::Known { member, incarnation }.encode(out);
        }
    }

    pub(crate) const fn votes(&self) -> bool {
        self.votes
    }

    /// Returns whether after a disaster recovery start.
    pub(crate) fn start_voting(&mut self) -> bool {
        (self.votes, self.attempt) = (true, None);
        self.disaster.end()
    }

    /// This node neither votes nor recovers any more.
    pub(crate) fn stop_voting(&mut self) {
        (self.votes, self.attempt, self.disaster) = (false, None, Disaster::default());
    }

    /// There is a new map, under which other members may have to answer (M8).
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

    /// The node has all that it lacked, and votes as soon as its log says so.
    pub(crate) const fn end(&mut self) {
        self.attempt = None;
    }

    /// The link to a peer is up: it is asked again what it has not answered.
    pub(crate) fn on_live(&self, ctx: &mut Ctx<'_>, peer: NodeId) {
        self.tell_waiting(ctx, peer);
        self.attempt
            .iter()
            .for_each(|Attempt { nonce, .. }| ctx.ask(peer, &Frame::Recover { nonce: *nonce }));
    }

    /// The link to a peer is gone: it may come back with other data.
    pub(crate) fn on_lost(&mut self, peer: NodeId) {
        self.on_source_lost(peer);
        self.on_disaster_lost();
    }

    /// A member welcomes this node on a link on which it will be shown everything. A member that
    /// does not vote may have lost data. Then its earlier incarnations are declared over before it
    /// is shown anything, so that nothing that arrives too late for them is counted together with
    /// their acknowledgements.
    pub(crate) fn on_welcome(&mut self, ctx: &mut Ctx<'_>, from: NodeId, incarnation: u64) {
        if self.votes && ctx.peers.get_mut(from).is_some_and(|peer| !peer.formed) {
            self.learn_loss(ctx, from, incarnation);
        }
    }

    /// A node that may have lost something asks. It is answered once its earlier incarnations are durably over.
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

    /// Members that have lost data since this was last asked, and whose present incarnation this
    /// node has not met.
    pub(crate) fn take_new_losses(&mut self) -> Votes {
        std::mem::take(&mut self.new_losses)
    }

    /// Incarnations of a member before `incarnation` are over, and may have lost what they
    /// acknowledged. All peers are told, before anything that this node says later.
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
            // It may have been the only one that knew of this node (M8).
            self.on_source_lost(member);
        }
        ctx.peers.iter_mut().for_each(|peer| peer.say(&Frame::Known { member, incarnation }));
    }

    /// A peer has introduced itself. It is told which incarnations are over before anything else.
    pub(crate) fn tell_known_losses(&self, ctx: &mut Ctx<'_>, to: NodeId) {
        for (&member, &incarnation) in &self.known_losses {
            ctx.say(to, &Frame::Known { member, incarnation });
        }
    }

    /// Whether this incarnation of a member is known to be over, with a possible loss.
    pub(crate) fn has_known_loss(&self, member: NodeId, incarnation: u64) -> bool {
        self.known_losses.get(&member).is_some_and(|known| incarnation < *known)
    }

    /// No answer that this node has got so far will make it vote.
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
