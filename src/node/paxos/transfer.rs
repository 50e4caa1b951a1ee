//! Leadership transfer: slots go to the member that should lead them, or to any when this node
//! stops (`docs/protocol.md#leadership-transfer`).
//!
//! The leader starts no new operations in these slots, waits for those in progress, and asks the
//! other member to stand for election. Requests that arrive meanwhile wait and go to the new
//! leader, so none fails. If the member does not take over in time the leader continues; one that
//! is stopping steps down.
//!
//! A stopping node that leads nothing any more sends its peers a stop notice. They take back the
//! requests that it has not answered, for it will execute none of them. Each peer sends a notice in
//! return, after its last request, so that no request is on its way when the node is gone: nobody
//! could tell whether such a request was executed.

use crate::{
    ctx::Ctx,
    paxos::{
        Paxos,
        candidate::{Campaign, Stage},
        leadership::can_lead,
    },
    peers::{Peers, StopNotice},
    wire::Frame,
};
use base::{
    probe::{Hook, Mutant, claims::must, planted, reached},
    record::{Ballot, NodeId},
    slot::SlotSet,
    time::{Instant, Millis},
};

/// A member gets slots back at most once in so many multiples of the silence that ends a link.
const REST: u64 = 60;
/// The same, after a transfer to it has failed.
const PAUSE: u64 = 4;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Transfer {
    to: NodeId,
    slots: SlotSet,
    /// After this time this node continues to lead them.
    until: Instant,
    /// The member was asked to stand for election.
    asked: bool,
}

impl Paxos {
    pub(super) fn is_transferring(&self, slot: u32) -> bool {
        self.transfers.iter().any(|transfer| transfer.slots.contains(slot))
    }

    /// Transfers slots to the member that should lead them, unless it got some lately.
    pub(super) fn return_slots(&mut self, ctx: &mut Ctx<'_>, to: NodeId, mut slots: SlotSet) {
        slots.intersect_with(self.led());
        let not_before = self.no_transfer_before.get(&to).copied().unwrap_or_default();
        if slots.is_empty()
            || not_before > ctx.now.mono
            || !self.may_lead()
            || !can_lead(ctx.peers, to)
        {
            return;
        }
        self.no_transfer_before.insert(to, ctx.now.mono + Millis(self.timing.silence.0 * REST));
        self.begin_transfer(ctx, to, slots);
    }

    /// Whether this node may lead: the map lets it, it is not stopping, and its clock is not wrong.
    pub(super) const fn may_lead(&self) -> bool {
        !self.stopping && !self.clock_is_wrong && self.leadership.is_candidate
    }

    /// While this node's clock is wrong others are to lead.
    pub(crate) fn set_clock_wrong(&mut self, ctx: &mut Ctx<'_>, clock_is_wrong: bool) {
        self.clock_is_wrong = clock_is_wrong;
        if clock_is_wrong && !self.stopping {
            self.transfer_all(ctx);
            let mut left = self.led().clone();
            self.transfers.iter().for_each(|transfer| left.subtract(&transfer.slots));
            self.step_down(ctx, &left);
        }
        self.reschedule(ctx);
    }

    pub(crate) fn stop(&mut self, ctx: &mut Ctx<'_>) {
        self.stopping = true;
        if !planted(Mutant::StopsWithoutTransfer) {
            self.transfer_all(ctx);
        }
    }

    fn transfer_all(&mut self, ctx: &mut Ctx<'_>) {
        // Campaigns continue in which this node has promised itself to lead. Otherwise the others
        // would keep a leader whose next write that promise refuses.
        let stands = |campaign: &Campaign| campaign.stage != Stage::PreVoting;
        let standing = self.campaigns.iter().filter(|campaign| stands(campaign)).count();
        self.campaigns.retain(stands);
        must(
            || self.campaigns.len() == standing,
            "who stops goes on where it has promised itself to lead",
        );
        self.transfer_led(ctx);
        self.reschedule(ctx);
    }

    /// Transfers everything that is led and not being transferred yet.
    pub(super) fn transfer_led(&mut self, ctx: &mut Ctx<'_>) {
        let members = ctx.peers.iter().map(|peer| peer.id);
        let voters: Vec<NodeId> = members.filter(|member| can_lead(ctx.peers, *member)).collect();
        self.transfers.retain(|transfer| voters.contains(&transfer.to));
        let mut slots = self.led().clone();
        self.transfers.iter().for_each(|transfer| slots.subtract(&transfer.slots));
        for to in &voters {
            let first = |slot: &u32| self.leadership.first_of(*slot, &voters) == Some(*to);
            let theirs = SlotSet::of(self.slots, slots.iter().filter(first));
            if !theirs.is_empty() {
                self.begin_transfer(ctx, *to, theirs);
            }
        }
    }

    /// Whether nothing is left that another member could take over, and no peer sends requests any
    /// more.
    pub(crate) fn has_stopped(&self, peers: &Peers) -> bool {
        self.has_nothing_left() && (!self.led().is_empty() || peers.have_parted())
    }

    fn has_nothing_left(&self) -> bool {
        self.transfers.is_empty() && self.campaigns.is_empty() && self.leader.is_idle()
    }

    /// Tells peers that this node takes no more requests, once all that it took are answered.
    pub(crate) fn send_stop_notices(&self, ctx: &mut Ctx<'_>) {
        if !self.stopping {
            return;
        }
        let done = self.has_nothing_left() && self.led().is_empty();
        if !done {
            return;
        }
        for peer in ctx.peers.iter_mut() {
            if peer.inbound.is_some() && peer.stop_notice == StopNotice::None {
                peer.stop_notice = StopNotice::Sent;
                peer.say(&Frame::Stopping);
            }
        }
    }

    /// A peer stops: it will not execute the requests that it has not answered.
    pub(crate) fn on_stopping(&mut self, ctx: &mut Ctx<'_>, from: NodeId) {
        reached(Hook::ShutdownNoticeHeard);
        if let Some(peer) = ctx.peers.get_mut(from) {
            peer.leaving = true;
            peer.ask(&Frame::Stopping);
        }
        // It has executed none of them, nor any behind them.
        for (request, _) in self.forwards.take_all_of(from) {
            self.route_request(ctx, request);
        }
    }

    /// Asks members to stand once nothing is in progress in their slots, and gives up transfers
    /// that took too long.
    pub(super) fn run_transfers(&mut self, ctx: &mut Ctx<'_>) {
        if self.transfers.is_empty() {
            return;
        }
        let now = ctx.now.mono;
        let soon = now + Millis(self.timing.silence.0 * PAUSE);
        let late = self.transfers.extract_if(.., |transfer| transfer.until <= now);
        let late: Vec<Transfer> = late.collect();
        if !late.is_empty() {
            reached(Hook::TransferFailed);
            late.into_iter().for_each(|late| self.give_up_transfer(ctx, late, soon));
            self.try_parked(ctx);
        }
        for transfer in self.transfers.iter_mut().filter(|transfer| !transfer.asked) {
            if self.leader.is_busy(&transfer.slots) {
                continue;
            }
            transfer.asked = true;
            let ballots = transfer.slots.iter().map(|slot| self.acceptor.promised(slot));
            let ballot = ballots.max().unwrap_or(Ballot::NONE);
            reached(Hook::TransferSent);
            ctx.ask(transfer.to, &Frame::Transfer { ballot, slots: &transfer.slots.to_vec() });
        }
    }

    fn give_up_transfer(&mut self, ctx: &mut Ctx<'_>, late: Transfer, not_before: Instant) {
        if self.may_lead() {
            self.no_transfer_before.insert(late.to, not_before);
        } else if self.leader.is_busy(&late.slots) {
            let until = ctx.now.mono + self.timing.silence;
            self.transfers.push(Transfer { until, ..late });
        } else {
            self.step_down(ctx, &late.slots);
        }
    }

    pub(super) fn next_transfer(&self) -> Option<Instant> {
        self.transfers.iter().map(|transfer| transfer.until).min()
    }

    pub(super) fn on_slots_lost(&mut self, slots: &SlotSet) {
        for transfer in &mut self.transfers {
            transfer.slots.subtract(slots);
        }
        self.transfers.retain(|transfer| !transfer.slots.is_empty());
    }

    /// A leader asks this node to stand for slots that it leads.
    pub(crate) fn on_transfer(&mut self, ctx: &mut Ctx<'_>, ballot: Ballot, slots: SlotSet) {
        // Its own links may not be up yet. It could only promise itself, and that promise would
        // refuse the leader's next write.
        if !self.may_campaign() {
            return;
        }
        let asked = slots.clone();
        self.start_requested_election(ctx, ballot, slots);
        must(
            || self.stands_or_leads(asked),
            "who is asked to stand for a slot stands, or leads it",
        );
    }

    fn stands_or_leads(&self, mut slots: SlotSet) -> bool {
        slots.subtract(self.leader.led());
        let standing = self.campaigns.iter().filter(|campaign| campaign.stage != Stage::PreVoting);
        standing.for_each(|campaign| slots.subtract(&campaign.slots));
        slots.is_empty()
    }

    pub(super) fn start_requested_election(
        &mut self,
        ctx: &mut Ctx<'_>,
        ballot: Ballot,
        mut slots: SlotSet,
    ) {
        for campaign in &mut self.campaigns {
            // A pre-vote there has become pointless: the leader itself wants a successor.
            if campaign.stage == Stage::PreVoting {
                campaign.slots.subtract(&slots);
            }
            slots.subtract(&campaign.slots);
        }
        self.campaigns.retain(|campaign| !campaign.slots.is_empty());
        slots.subtract(self.leader.led());
        if slots.is_empty() {
            return;
        }
        self.highest = self.highest.max(ballot);
        self.last_campaign += 1;
        let id = self.last_campaign;
        let until = ctx.now.mono + Millis(self.timing.silence.0);
        self.campaigns.push(Campaign::new(id, self.me, slots.clone(), until));
        self.start_election(ctx, id, slots);
    }

    fn begin_transfer(&mut self, ctx: &mut Ctx<'_>, to: NodeId, slots: SlotSet) {
        tracing::info!(%to, slots = slots.len(), "leadership transfer started");
        let until = ctx.now.mono + Millis(self.timing.silence.0);
        self.transfers.push(Transfer { to, slots, until, asked: false });
        self.run_transfers(ctx);
    }
}
