//! Database 0: Multi-Paxos with one leader per slot (`docs/protocol.md`).
//!
//! - A write passes [`route`], then [`forward`] if another node leads its slot, [`leader`], and at
//!   each member [`serve`] and [`acceptor`]. Its leader answers once a majority has it durably.
//! - A read passes [`route`], then [`follower_read`], or [`leader`] and [`read_index`].
//! - A slot without a leader passes [`leadership`], [`election`], [`candidate`] and [`undecided`].
//! - A leader keeps all members equal: [`survey`], [`repair`], [`tombstones`].
//! - A change of the members passes [`reconfigure`] and [`sync`].
//! - A node that has lost data passes [`recovery`], or [`disaster`] if too many have.
//!
//! Time, chance, the replica and the peers are handed in ([`Ctx`]). No link and no client is known
//! here, so the same code runs in a node and in an exhaustive search.

use crate::{
    admin::count::Count,
    ctx::Ctx,
    paxos::{
        acceptor::Acceptor,
        candidate::Campaign,
        disaster::Disaster,
        expire::ExpiryScan,
        flush::Flushes,
        flush_leader::SlotFlushes,
        follower_read::FollowerReads,
        forward::Forwards,
        leader::Leader,
        leadership::Leadership,
        obstacle::ObstacleLog,
        recovery::Recovery,
        refusal::NO_LEADER,
        repair::Repair,
        request::{IN_DOUBT, OVERTAKEN, Outcome, ReplyTo, Request},
        survey::Surveys,
        sync::SlotSync,
        tombstones::Tombstones,
        transfer::Transfer,
    },
    wire::{self, Frame},
};
use base::{
    limits::{Limits, Timing},
    members::{Members, Quorums, Votes},
    probe::{Hook, Mutant, claims::must, planted, reached},
    record::{Ballot, Db, NodeId},
    slot::SlotSet,
    time::{Earliest, Instant, Millis, Now},
};
use data::{command::op::Answer, lua::Engine};
use log::Batch;
use std::collections::BTreeMap;

pub(crate) mod acceptor;
pub(crate) mod candidate;
pub(crate) mod cross_slot;
pub(crate) mod disaster;
pub(crate) mod durable;
pub(crate) mod election;
pub(crate) mod expire;
pub(crate) mod flush;
pub(crate) mod flush_leader;
pub(crate) mod follower_read;
pub(crate) mod forward;
pub(crate) mod leader;
pub(crate) mod leadership;
pub(crate) mod obstacle;
pub(crate) mod pipelined_gets;
pub(crate) mod read_index;
pub(crate) mod reconfigure;
pub(crate) mod recovery;
pub(crate) mod refusal;
pub(crate) mod repair;
pub(crate) mod request;
pub(crate) mod route;
pub(crate) mod serve;
pub(crate) mod survey;
pub(crate) mod sync;
pub(crate) mod tombstones;
pub(crate) mod transfer;
pub(crate) mod undecided;

/// Outcomes for which memory is kept when there are none.
const OUTCOMES_KEPT: usize = 1024;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Paxos {
    me: NodeId,
    members: Members,
    quorums: Quorums,
    slots: u32,
    limits: Limits,
    timing: Timing,
    acceptor: Acceptor,
    leadership: Leadership,
    leader: Leader,
    lua: Engine,
    follower_reads: FollowerReads,
    forwards: Forwards,
    campaigns: Vec<Campaign>,
    last_campaign: u64,
    /// Campaigns that went beyond the pre-vote.
    pub(crate) elections: Count,
    /// Campaigns lost in a row.
    failed_campaigns: u32,
    /// If no campaign fails before, failed ones count no longer from then on.
    backoff_ends_at: Option<Instant>,
    jitter: Millis,
    highest: Ballot,
    /// The peers have not been told yet what this node leads now.
    lead_changed: bool,
    /// Slots were won since parked requests were last tried.
    won: bool,
    /// No majority is in reach since then.
    no_quorum_since: Option<Instant>,
    /// Refused requests are tried again then.
    retry_at: Option<Instant>,
    surveys: Surveys,
    /// Slots that this node has neither led nor found equal to the leader's, since it began to vote.
    unconfirmed: SlotSet,
    pub(crate) sync: SlotSync,
    /// Slots that are no longer copied, which the log does not have yet.
    cleaned: Vec<u32>,
    /// By member: slots in which it differs.
    repairs: BTreeMap<NodeId, Repair>,
    tombstones: Tombstones,
    transfers: Vec<Transfer>,
    /// By member: no leadership transfer to it before.
    no_transfer_before: BTreeMap<NodeId, Instant>,
    recovery: Option<Recovery>,
    /// Recovery is complete, but not logged yet.
    recovered: bool,
    disaster: Disaster,
    obstacle_log: ObstacleLog,
    /// Members that have durably recorded that this node lost data.
    loss_recorded_by: Votes,
    /// Members whose loss of data the quorum database has not been told yet.
    new_losses: Votes,
    /// By member: incarnations before this one may have lost what they acknowledged.
    known_losses: BTreeMap<NodeId, u64>,
    /// This node gives its slots away and stands for no others: it stops.
    stopping: bool,
    /// The same while its clock is wrong.
    clock_is_wrong: bool,
    flushes: Flushes,
    slot_flushes: SlotFlushes,
    expiry_scan: ExpiryScan,
    outcomes: Vec<Outcome>,
}

impl Paxos {
    pub(crate) fn new(
        members: &Members,
        slots: u32,
        limits: Limits,
        timing: Timing,
        now: Now,
        seed: u64,
    ) -> Self {
        let (me, candidates) = (members.me(), members.map().candidates().collect());
        let quorums = Quorums::of(members.map()).off_by(-1, planted(Mutant::QuorumOffByOne));
        Self {
            me,
            members: members.clone(),
            quorums,
            slots,
            limits,
            timing,
            acceptor: Acceptor::new(slots),
            leadership: Leadership::new(me, candidates, slots, members.cluster_id(), now.mono),
            leader: Leader::new(me, quorums, slots),
            lua: Engine::new(&limits, timing.heartbeat),
            follower_reads: FollowerReads::default(),
            forwards: Forwards::new(seed / 2),
            campaigns: Vec::new(),
            last_campaign: 0,
            elections: Count::default(),
            failed_campaigns: 0,
            backoff_ends_at: None,
            jitter: Millis(0),
            highest: Ballot::NONE,
            lead_changed: false,
            won: false,
            no_quorum_since: None,
            retry_at: None,
            surveys: Surveys::default(),
            unconfirmed: SlotSet::full(slots),
            sync: SlotSync::new(members.map(), slots),
            cleaned: Vec::new(),
            repairs: BTreeMap::new(),
            tombstones: Tombstones::default(),
            transfers: Vec::new(),
            no_transfer_before: BTreeMap::new(),
            recovery: None,
            recovered: false,
            disaster: Disaster::default(),
            obstacle_log: ObstacleLog::default(),
            loss_recorded_by: Votes::default(),
            new_losses: Votes::default(),
            known_losses: BTreeMap::new(),
            stopping: false,
            clock_is_wrong: false,
            flushes: Flushes::default(),
            slot_flushes: SlotFlushes::default(),
            expiry_scan: ExpiryScan::default(),
            outcomes: Vec::new(),
        }
    }

    /// This node votes from now on. Returns whether after a disaster recovery start.
    pub(crate) fn start_voting(&mut self, ctx: &mut Ctx<'_>) -> bool {
        let disaster = self.disaster.end();
        self.recovery = None;
        self.acceptor.votes = true;
        self.unconfirmed = SlotSet::full(self.slots);
        let spread = if self.members.len() == 1 { 1 } else { leadership::RANK_DELAY.0 };
        self.jitter = Millis(ctx.rng.below(spread));
        self.on_reach_changed(ctx);
        self.reschedule(ctx);
        disaster
    }

    pub(crate) const fn votes(&self) -> bool {
        self.acceptor.votes
    }

    /// Whether this node's copy has everything that was written before it began to vote.
    pub(crate) fn has_caught_up(&mut self) -> bool {
        // The newest records of undecided keys are not in the copy yet.
        if self.leader.undecided.has_keys() {
            return false;
        }
        self.unconfirmed.subtract(self.leader.led());
        self.unconfirmed.is_empty()
    }

    pub(crate) const fn acceptor(&self) -> &Acceptor {
        &self.acceptor
    }

    /// Whether the slot's records were copied in a recovery. They are no evidence that anything was
    /// accepted.
    pub(crate) fn is_copy(&self, slot: u32) -> bool {
        self.acceptor.copied().contains(slot)
    }

    pub(crate) const fn highest(&self) -> Ballot {
        self.highest
    }

    /// Expired values that this node has deleted.
    pub(crate) const fn expired(&self) -> u64 {
        self.leader.expired.get()
    }

    pub(crate) fn parked(&self) -> usize {
        self.forwards.parked()
    }

    pub(crate) const fn led(&self) -> &SlotSet {
        self.leader.led()
    }

    /// As far as this node has heard.
    pub(crate) fn leader_of(&self, slot: u32) -> Option<NodeId> {
        self.leadership.leader(slot)
    }

    /// Operations in progress, and the bytes they hold.
    pub(crate) fn load(&self) -> (usize, usize) {
        let count = self.leader.under_way() + self.follower_reads.len() + self.forwards.len();
        (count, self.leader.size() + self.forwards.size())
    }

    /// Bytes counted though nothing is in progress: 0, or the accounting is wrong.
    pub(crate) fn left_over(&self) -> usize {
        let led = if self.leader.under_way() == 0 { self.leader.size() } else { 0 };
        let forwarded = if self.forwards.len() == 0 { self.forwards.size() } else { 0 };
        led + forwarded
    }

    /// Answers that are ready. Requests that can be started again are, or a peer is told to do so.
    pub(crate) fn take_outcomes(&mut self, ctx: &mut Ctx<'_>) -> Vec<Outcome> {
        let taken = std::mem::take(&mut self.leader.outcomes);
        if taken.is_empty() {
            return std::mem::take(&mut self.outcomes);
        }
        if self.outcomes.is_empty() && taken.iter().all(Outcome::is_for_asker) {
            return taken;
        }
        let mut again = Vec::new();
        for outcome in taken {
            match outcome {
                Outcome::Answered { origin: origin @ ReplyTo::SlotFlush { .. }, answer } => {
                    self.on_slot_flush_answer(origin, Some(&answer));
                }
                Outcome::Retry(Request { origin: origin @ ReplyTo::SlotFlush { .. }, .. }) => {
                    self.on_slot_flush_answer(origin, None);
                }
                Outcome::Retry(request @ Request { origin: ReplyTo::Peer { node, id }, .. }) => {
                    self.refuse(ctx, (node, id), request.slots());
                }
                Outcome::Retry(request) => again.push(request),
                Outcome::Answered { .. } | Outcome::Gets { .. } => self.outcomes.push(outcome),
            }
        }
        if !again.is_empty() {
            self.start_again(ctx, again);
        }
        std::mem::take(&mut self.outcomes)
    }

    /// Takes back the memory of outcomes that are delivered, for the next ones.
    pub(crate) fn reuse(&mut self, outcomes: Vec<Outcome>) {
        if self.leader.outcomes.capacity() == 0 && outcomes.capacity() <= OUTCOMES_KEPT {
            self.leader.outcomes = outcomes;
        }
    }

    /// The link to a peer is up: it is asked again what it has not answered.
    pub(crate) fn on_live(&mut self, ctx: &mut Ctx<'_>, peer: NodeId) {
        if let Some(to) = ctx.peers.get_mut(peer) {
            for (id, slots) in self.leader.reads.unanswered(peer) {
                to.ask(&Frame::Confirm { id, entries: &encode_slots(slots) });
            }
            to.ask(&Frame::Lead { entries: &self.claims() });
        }
        self.tell_waiting(ctx, peer);
        self.ask_state(ctx, peer);
        self.surveys.due_by(ctx.now.mono + self.timing.heartbeat);
        self.on_reach_changed(ctx);
        self.try_parked(ctx);
        self.reschedule(ctx);
    }

    /// The link to a peer is gone: what was asked on it will not be answered.
    pub(crate) fn on_lost(&mut self, ctx: &mut Ctx<'_>, peer: NodeId) {
        for campaign in &mut self.campaigns {
            campaign.on_lost(peer);
        }
        self.surveys.on_peer_lost(peer);
        self.repairs.remove(&peer);
        self.on_flusher_lost(ctx.now.mono, peer);
        self.on_source_lost(ctx, peer);
        self.on_disaster_lost();
        for (request, overtaken) in self.forwards.take_all_of(peer) {
            let again = !overtaken;
            if request.is_read() && again || planted(Mutant::UnknownRetried) {
                self.route_request(ctx, request);
            } else if request.is_read() {
                reached(Hook::ReadOvertaken);
                let origin = request.origin;
                self.outcomes.push(Outcome::Answered { origin, answer: OVERTAKEN });
            } else {
                self.answer_in_doubt(request);
            }
        }
        self.on_reach_changed(ctx);
        self.reschedule(ctx);
    }

    /// The link from a peer is gone, and with it the peer's claims to lead slots.
    pub(crate) fn on_inbound_lost(&mut self, ctx: &mut Ctx<'_>, peer: NodeId) {
        self.leadership.claim(ctx.now.mono, peer, Vec::new());
        // It got time in each slot that it repaired or stood for, which would make an election of each.
        let its = (0..self.slots).filter(|slot| self.acceptor.promised(*slot).node() == peer);
        self.leadership.stop_waiting(its, ctx.now.mono);
        self.slot_flushes.forget(peer);
        self.jitter = Millis(ctx.rng.below(leadership::RANK_DELAY.0));
        self.reschedule(ctx);
    }

    /// A peer has durably applied this node's stream up to `pos`.
    pub(crate) fn on_ack(&mut self, peer: NodeId, pos: u64) {
        self.leader.on_ack(peer, pos);
    }

    /// A peer's session resumes at a position on a new link, or a new session begins.
    pub(crate) fn on_session(&mut self, ctx: &mut Ctx<'_>, peer: NodeId, resumed: Option<u64>) {
        self.leader.on_session(ctx, peer, resumed);
    }

    /// The log is durable up to `batch`.
    pub(crate) fn on_durable(&mut self, ctx: &mut Ctx<'_>, batch: Batch, directory_id: u64) {
        self.on_disaster_durable(ctx, batch, directory_id);
        self.leader.on_durable(batch);
        self.leader.release_reads();
        self.finish_slots(ctx);
        self.on_promised(ctx, batch);
    }

    /// Sends the questions that the requests of this turn depend on.
    pub(crate) fn end_turn(&mut self, ctx: &mut Ctx<'_>) {
        self.leader.send_again(ctx);
        if !self.cleaned.is_empty() {
            self.log_cleaned(ctx);
        }
        self.report_slot_flushes(ctx);
        self.note_tombstones(ctx);
        self.start_expiry_scan(ctx);
        self.run_transfers(ctx);
        if let Some((id, slots)) = self.leader.reads.begin_round(self.me) {
            if self.members.len() > 1 {
                let entries = encode_slots(slots);
                ctx.ask_all(&Frame::Confirm { id, entries: &entries });
            }
            self.leader.release_reads();
        }
        let until = ctx.now.mono + self.timing.heartbeat;
        if let Some((id, keys)) = self.follower_reads.ask(until, ctx.peers.in_reach()) {
            let mut entries = Vec::new();
            keys.for_each(|key| wire::push_key(&mut entries, key));
            ctx.ask_all(&Frame::Query { id, db: Db::STRONG, keys: &entries });
        }
        if self.lead_changed {
            // The claim of a rival may have come before the last promise.
            self.step_down_where_deposed(ctx);
            self.lead_changed = false;
            let entries = self.claims();
            ctx.ask_all(&Frame::Lead { entries: &entries });
        }
    }

    /// When [`Paxos::tick`] must run at the latest. Asked after each turn.
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        due.now_if(
            self.slot_flushes.is_ready() || self.flushes.is_due() || self.forwards.has_released(),
        );
        due.maybe(self.leader.next_deadline());
        due.maybe(self.follower_reads.next_deadline());
        due.maybe(self.forwards.next_deadline());
        due.maybe(self.retry_at);
        self.campaigns.iter().for_each(|campaign| due.add(campaign.until));
        due.maybe(self.leadership.due_at().filter(|_| self.may_campaign()));
        if let Some(since) = self.no_quorum_since.filter(|_| !self.led().is_empty()) {
            due.add(since + self.timing.silence);
        }
        due.maybe(self.next_transfer());
        due.maybe(self.flushes.next_timer());
        if self.has_room() {
            due.now_if(self.leader.undecided.next().is_some());
            due.now_if(self.tombstones.has_work());
            due.maybe(self.next_survey());
            due.maybe(self.expiry_scan.next_timer());
        }
        due.get()
    }

    pub(crate) fn tick(&mut self, ctx: &mut Ctx<'_>) {
        let now = ctx.now.mono;
        for request in self.follower_reads.expire(now) {
            self.ask_leader(ctx, request);
        }
        self.give_up_late(ctx);
        let due = self.retry_at.take_if(|at| *at <= now).is_some();
        if due || self.forwards.has_released() {
            self.try_parked(ctx);
        }
        let silence = self.timing.silence;
        if self.no_quorum_since.is_some_and(|since| since + silence <= now)
            && !self.led().is_empty()
        {
            reached(Hook::QuorumLost);
            let led = self.led().clone();
            self.step_down(ctx, &led);
        }
        self.repropose_some(ctx);
        self.run_flush(ctx);
        self.run_slot_flushes(ctx);
        self.run_expiry_scan(ctx);
        self.search_tombstones(ctx);
        self.remove_tombstones(ctx);
        self.run_survey(ctx);
        self.run_transfers(ctx);
        self.run_campaigns(ctx);
    }

    /// Answers requests whose deadline has passed.
    fn give_up_late(&mut self, ctx: &Ctx<'_>) {
        let refused = self.leader.expire(ctx.now.mono);
        let (sent, parked) = self.forwards.expire(ctx.now.mono);
        if refused.is_empty() && sent.is_empty() && parked.is_empty() {
            return;
        }
        let refusal = self.refusal(ctx.peers, NO_LEADER);
        for (origin, is_read) in refused {
            self.answer(origin, refusal.reply(is_read));
        }
        for request in sent {
            if request.is_read() {
                self.answer(request.origin, refusal.reply(true));
            } else {
                self.answer_in_doubt(request);
            }
        }
        for request in parked {
            reached(Hook::NotWritten);
            // RENAME across slots begins with a read.
            let is_read = request.is_read() && !matches!(request.origin, ReplyTo::Rename { .. });
            self.answer(request.origin, refusal.reply(is_read));
        }
    }

    /// Gives up the leadership of these slots.
    pub(crate) fn step_down(&mut self, ctx: &mut Ctx<'_>, slots: &SlotSet) {
        let mut ours = slots.clone();
        ours.intersect_with(self.leader.led());
        if ours.is_empty() {
            return;
        }
        reached(Hook::SteppedDown);
        // A leader of only some slots of a batch can't tell whether a majority accepts all of it.
        self.leader.add_batch_slots(&mut ours);
        must(
            || !self.leader.splits_batch(&ours),
            "the slots of a batch under way are lost together",
        );
        self.leader.step_down(&ours);
        self.surveys.on_lost(&ours);
        self.tombstones.on_lost(&ours);
        self.on_slots_lost(&ours);
        self.on_led_changed(ctx);
    }

    /// What this node leads has changed: updates its own table, and the peers at the end of the
    /// turn.
    fn on_led_changed(&mut self, ctx: &Ctx<'_>) {
        self.lead_changed = true;
        let claims = self.led_by_ballot();
        self.leadership.claim(ctx.now.mono, self.me, claims);
    }

    fn led_by_ballot(&self) -> Vec<(Ballot, SlotSet)> {
        let mut claims: Vec<(Ballot, SlotSet)> = Vec::new();
        for slot in self.led().iter() {
            let ballot = self.acceptor.promised(slot);
            match claims.iter_mut().find(|(known, _)| *known == ballot) {
                Some((_, slots)) => {
                    slots.insert(slot);
                }
                None => claims.push((ballot, self.only(slot))),
            }
        }
        claims
    }

    fn claims(&self) -> Vec<u8> {
        let mut entries = Vec::new();
        for (ballot, slots) in self.led_by_ballot() {
            wire::push_lead(&mut entries, ballot, &slots.to_vec());
        }
        entries
    }

    fn answer(&mut self, origin: ReplyTo, answer: Answer<'static>) {
        self.outcomes.push(Outcome::Answered { origin, answer });
    }

    fn answer_in_doubt(&mut self, request: Request) {
        reached(Hook::InDoubt);
        self.answer(request.origin, IN_DOUBT);
    }

    fn only(&self, slot: u32) -> SlotSet {
        SlotSet::of(self.slots, [slot])
    }
}

fn encode_slots(slots: &[(u32, Ballot)]) -> Vec<u8> {
    let mut entries = Vec::with_capacity(size_of_val(slots));
    slots.iter().for_each(|(slot, ballot)| {
        wire::push_confirm(&mut entries, *slot, *ballot);
    });
    entries
}
