//! What a new map means for database 0 (`docs/reconfiguration.md`).

use crate::{
    ctx::Ctx,
    paxos::{Paxos, candidate::Stage, disaster::Disaster, sync::SlotSync},
};
use base::{
    members::{Members, Quorums, Votes},
    record::{Ballot, NodeId},
    slot::SlotSet,
};

/// Its leader is the coordinator, and its promise also guards the proposals of maps.
const COORDINATOR_SLOT: u32 = 0;

impl Paxos {
    /// Counts by a new map, and asks everything again that is not decided (M3).
    pub(crate) fn set_members(&mut self, ctx: &mut Ctx<'_>, members: &Members) {
        let (map, now) = (members.map(), ctx.now.mono);
        (self.members, self.quorums) = (members.clone(), Quorums::of(map));
        self.known_losses.retain(|id, _| map.get(*id).is_some());
        self.leadership.set_candidates(map.candidates().collect(), map.cluster);
        self.no_transfer_before.clear();
        self.sync = SlotSync::new(map, self.slots);
        self.surveys.on_loss();
        self.tombstones.on_loss();
        self.leader.set_quorums(self.me, self.quorums);
        self.on_reach_changed(ctx);
        if !self.votes() {
            (self.loss_recorded_by, self.new_losses) = (Votes::default(), Votes::default());
            self.on_disaster_lost();
            return self.restart_recovery(ctx);
        }
        members.peers().for_each(|peer| self.leader.on_session(ctx, peer, None));
        // The old leader of these slots may be deposed already, so they need no pre-vote.
        let mut standing = SlotSet::new(self.slots);
        for campaign in
            self.campaigns.drain(..).filter(|campaign| campaign.stage != Stage::PreVoting)
        {
            standing.union_with(&campaign.slots);
        }
        self.start_requested_election(ctx, Ballot::NONE, standing);
        if !self.may_lead() {
            self.transfer_led(ctx);
        }
        for request in self.follower_reads.expire(now + self.timing.heartbeat) {
            self.ask_leader(ctx, request);
        }
        members.peers().for_each(|peer| self.on_live(ctx, peer));
        self.surveys.due_by(now);
        self.try_parked(ctx);
        self.reschedule(ctx);
    }

    /// This node neither votes nor recovers any more.
    pub(crate) fn stop_voting(&mut self, ctx: &mut Ctx<'_>) {
        self.step_down(ctx, &SlotSet::full(self.slots));
        self.campaigns.clear();
        self.acceptor.votes = false;
        (self.recovery, self.recovered, self.disaster) = (None, false, Disaster::default());
    }

    /// Gives away the slots of a node that may not lead. Nobody may have been there to take them before.
    pub(crate) fn resign(&mut self, ctx: &mut Ctx<'_>) {
        if !self.may_lead() && !self.led().is_empty() {
            self.transfer_led(ctx);
        }
    }

    pub(crate) fn has_resigned(&self) -> bool {
        self.led().is_empty() && self.campaigns.is_empty()
    }

    pub(crate) fn coordinator(&self) -> Option<NodeId> {
        self.leader_of(COORDINATOR_SLOT)
    }

    /// The ballot under which this node is the coordinator, if it is.
    pub(crate) fn coordinates(&self) -> Option<Ballot> {
        self.led().contains(COORDINATOR_SLOT).then(|| self.acceptor.promised(COORDINATOR_SLOT))
    }

    /// Whether to answer a coordinator of this ballot, which is promised then.
    pub(crate) fn follows(&mut self, ctx: &mut Ctx<'_>, from: NodeId, ballot: Ballot) -> bool {
        self.accepts(ctx, from, COORDINATOR_SLOT, ballot)
    }
}
