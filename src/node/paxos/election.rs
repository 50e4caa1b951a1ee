//! Elections: when this node stands for slots, and what it does with the answers
//! (`docs/protocol.md#elections`).
//!
//! Before a candidate asks for promises it asks who would give them. So a node that can't hear a
//! healthy leader, while others can, does not depose it. Safety never rests on this pre-vote: a
//! member promises a higher ballot to whoever asks.

use crate::{
    ctx::Ctx,
    paxos::{
        Paxos,
        candidate::{Campaign, Next, Stage},
        leadership::{self, can_lead},
    },
    wire::{self, Frame, Promise},
};
use base::{
    probe::{Hook, reached},
    record::{Ballot, NodeId, Record},
    slot::SlotSet,
    time::Millis,
};
use log::Batch;

/// With more writes in flight than this, only those undecided keys are re-proposed that clients ask
/// for.
const REPROPOSE_MAX: usize = 1024;
/// Undecided keys re-proposed per turn.
const REPROPOSED_PER_TURN: usize = 128;
/// After so many failed campaigns the time for the next one grows no more.
const BACKOFFS_MAX: u32 = 6;
/// Bytes of keys requested in one message.
const FETCH_SIZE: usize = 64 * 1024;

impl Paxos {
    pub(crate) fn on_pre_voted(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        slots: SlotSet,
    ) {
        let voters = ctx.peers.voting().count();
        let quorums = self.quorums;
        let Some(campaign) = self.campaign(id) else { return };
        if campaign.stage != Stage::PreVoting {
            return;
        }
        campaign.on_pre_voted(from, slots);
        let backed = campaign.pre_voted_slots(quorums);
        if backed == campaign.slots || campaign.pre_vote_answers() >= voters {
            self.start_election_if_leaderless(ctx, id, backed);
        }
    }

    pub(crate) fn on_promise(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        promise: Promise<'_>,
    ) -> Option<()> {
        let Promise { id, ballot, highest, granted, copied, digests } = promise;
        let granted = SlotSet::from_bytes(self.slots, granted)?;
        let copied = SlotSet::from_bytes(self.slots, copied)?;
        let (digests, []) = digests.as_chunks::<16>() else { return None };
        self.highest = self.highest.max(highest);
        // Without a write in such a slot no `Nack` would ever come, and it could not be synced.
        let refused = self.sync.on_promise(from, (id, ballot), &granted);
        self.on_nack(ctx, from, &refused, (ballot, highest));
        let (quorums, reached) = (self.quorums, ctx.peers.voting());
        let Some(campaign) = self.campaign(id).filter(|campaign| campaign.ballot == ballot) else {
            return Some(());
        };
        let mut wanted = campaign.slots.clone();
        wanted.intersect_with(&granted);
        let lost = campaign.on_refused(from, &granted, quorums, reached);
        let mut pulls = Vec::new();
        for (slot, digest) in granted.iter().zip(digests) {
            if !wanted.contains(slot) {
                continue;
            }
            let ours = ctx.digest(slot);
            let same = ours == u128::from_le_bytes(*digest);
            if campaign.on_promise(slot, from, copied.contains(slot), same, quorums) {
                pulls.push(slot);
            }
        }
        for slot in pulls {
            ctx.ask(from, &Frame::Pull { ballot, slot, cursor: (0, 0) });
        }
        wanted.iter().for_each(|slot| self.advance(ctx, ballot, slot));
        if !lost.is_empty() {
            lost.iter().for_each(|slot| self.lose(slot));
            self.retry_later(ctx, &lost);
        }
        self.end_campaigns(ctx);
        Some(())
    }

    /// Part of a member's keys and versions in a slot: of one that promised or, for a recovery, which
    /// has no ballot, of any. `next` is where the rest begins.
    pub(crate) fn on_versions(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        place: (Ballot, u32),
        next: Option<(u64, u64)>,
        entries: &[u8],
    ) -> Option<()> {
        let (ballot, slot) = place;
        let entries: Vec<_> = wire::offers(entries).collect::<Option<_>>()?;
        if ballot == Ballot::NONE {
            self.on_recovery_versions(ctx, from, slot, next, entries);
            return Some(());
        }
        let until = ctx.now.mono + self.campaign_timeout();
        let stands = |c: &&mut Campaign| c.ballot == ballot && c.slots.contains(slot);
        let Some(campaign) = self.campaigns.iter_mut().find(stands) else {
            self.on_listed(ctx, from, place, next, entries);
            return Some(());
        };
        // A long list takes time, and a member that continues it is alive.
        campaign.until = until.max(campaign.until);
        campaign.on_versions(slot, from, entries.into_iter(), next.is_none());
        if let Some(cursor) = next {
            ctx.ask(from, &Frame::Pull { ballot, slot, cursor });
        }
        self.advance(ctx, ballot, slot);
        self.end_campaigns(ctx);
        Some(())
    }

    pub(crate) fn on_records(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        place: (Ballot, u32),
        records: &[u8],
    ) -> Option<()> {
        let (ballot, slot) = place;
        if ballot == Ballot::NONE {
            return self.on_recovery_records(ctx, from, slot, records);
        }
        let until = ctx.now.mono + self.campaign_timeout();
        let campaign = self.campaigns.iter_mut().find(|campaign| campaign.ballot == ballot);
        let Some(campaign) = campaign else { return Some(()) };
        campaign.until = until.max(campaign.until);
        for bytes in wire::records(records) {
            let bytes = bytes?;
            let record = Record::decode(bytes).ok()?;
            campaign.on_record(slot, from, &record, bytes);
        }
        self.advance(ctx, ballot, slot);
        self.end_campaigns(ctx);
        Some(())
    }

    /// A member has promised a higher ballot than `ballot` in these slots. They are given up together,
    /// for each step down looks at all slots.
    pub(crate) fn on_nack(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        slots: &[u32],
        (ballot, promised): (Ballot, Ballot),
    ) {
        self.highest = self.highest.max(promised);
        let mut lost = SlotSet::new(self.slots);
        for &slot in slots {
            self.on_listing_lost(ctx, from, slot);
            if self.acceptor.promised(slot) == ballot && promised > ballot && slot < self.slots {
                // Another candidate is about to lead the slot, and may be slow to say so.
                let until = self.candidate_until(ctx);
                self.leadership.postpone([slot], until);
                self.back_off();
                lost.insert(slot);
            }
        }
        if lost.is_empty() {
            return;
        }
        self.step_down(ctx, &lost);
        lost.iter().for_each(|slot| self.lose(slot));
        self.end_campaigns(ctx);
        self.reschedule(ctx);
    }

    /// The log is durable up to a batch: this node's own promises in it count now.
    pub(super) fn on_promised(&mut self, ctx: &mut Ctx<'_>, durable: Batch) {
        let me = self.me;
        let ready = self.campaigns.iter().filter(|campaign| match campaign.stage {
            Stage::Promising(batch) => batch <= durable,
            Stage::PreVoting | Stage::Preparing => false,
        });
        let ready: Vec<u64> = ready.map(|campaign| campaign.id).collect();
        for id in ready {
            let quorums = self.quorums;
            let copied = self.acceptor.copied().clone();
            let Some(campaign) = self.campaign(id) else { continue };
            campaign.stage = Stage::Preparing;
            let (ballot, slots) = (campaign.ballot, campaign.slots.clone());
            for slot in slots.iter() {
                campaign.on_promise(slot, me, copied.contains(slot), true, quorums);
            }
            ctx.ask_all(&Frame::Prepare { id, ballot, slots: &slots.to_vec() });
            reached(Hook::PrepareSent);
            slots.iter().for_each(|slot| self.advance(ctx, ballot, slot));
        }
        self.end_campaigns(ctx);
    }

    /// Starts campaigns that are due, and gives up those that took too long.
    pub(super) fn run_campaigns(&mut self, ctx: &mut Ctx<'_>) {
        let (now, quorums) = (ctx.now.mono, self.quorums);
        let late = self.campaigns.iter().filter(|campaign| campaign.until <= now);
        let late: Vec<u64> = late.map(|campaign| campaign.id).collect();
        for id in late {
            let Some(campaign) = self.campaign(id) else { continue };
            let backed = campaign.pre_voted_slots(quorums);
            if campaign.stage == Stage::PreVoting && !backed.is_empty() {
                self.start_election_if_leaderless(ctx, id, backed);
            } else {
                reached(Hook::CampaignLost);
                self.give_up(ctx, id);
            }
        }
        let due = self.leadership.due_at().is_some_and(|due| due <= now);
        if due && self.may_campaign() {
            self.pre_vote(ctx);
        }
    }

    /// Without a majority in reach campaigns would only fail, and the next ones would wait longer
    /// and longer, even after a majority is back.
    pub(super) const fn may_campaign(&self) -> bool {
        self.votes() && self.may_lead() && self.no_quorum_since.is_none()
    }

    /// Asks who would promise the slots that are due.
    fn pre_vote(&mut self, ctx: &mut Ctx<'_>) {
        let campaigns = &self.campaigns;
        let busy = |slot| campaigns.iter().any(|campaign| campaign.slots.contains(slot));
        let connected = |node| can_lead(ctx.peers, node);
        let slots = self.leadership.due_slots(ctx.now.mono, self.jitter, busy, connected);
        if slots.is_empty() {
            return self.reschedule(ctx);
        }
        if self.backoff_ends_at.take_if(|at| *at <= ctx.now.mono).is_some() {
            self.failed_campaigns = 0;
        }
        self.last_campaign += 1;
        let id = self.last_campaign;
        let until = ctx.now.mono + self.campaign_timeout();
        self.campaigns.push(Campaign::new(id, self.me, slots.clone(), until));
        ctx.ask_all(&Frame::PreVote { id, slots: &slots.to_vec() });
        reached(Hook::PreVoteSent);
        if self.quorums.is_met([self.me].into_iter().collect()) {
            self.start_election(ctx, id, slots);
        }
        self.reschedule(ctx);
    }

    /// Asks for the promises of those slots that still have no leader.
    fn start_election_if_leaderless(&mut self, ctx: &mut Ctx<'_>, id: u64, mut slots: SlotSet) {
        let Some(at) = self.campaigns.iter().position(|campaign| campaign.id == id) else { return };
        let mut denied = self.campaigns[at].slots.clone();
        denied.subtract(&slots);
        slots.intersect_with(self.leadership.leaderless());
        if slots.is_empty() {
            self.campaigns.swap_remove(at);
        }
        if !denied.is_empty() {
            self.pre_vote_later(ctx, &denied);
        }
        if !slots.is_empty() {
            self.start_election(ctx, id, slots);
        }
        self.reschedule(ctx);
    }

    /// Members still hear the leader of these slots. They may be about to notice that it is gone,
    /// as this node did, so the first retry comes soon.
    fn pre_vote_later(&mut self, ctx: &mut Ctx<'_>, slots: &SlotSet) {
        reached(Hook::PreVoteRefused);
        let step = leadership::RANK_DELAY.0 << self.failed_campaigns;
        self.back_off();
        let wait = step / 2 + ctx.rng.below(step);
        self.leadership.postpone(slots.iter(), ctx.now.mono + Millis(wait));
    }

    /// Asks for promises once this node's own is durable.
    pub(super) fn start_election(&mut self, ctx: &mut Ctx<'_>, id: u64, slots: SlotSet) {
        let until = ctx.now.mono + self.campaign_timeout();
        let promised = slots.iter().map(|slot| self.acceptor.promised(slot));
        let highest = promised.max().unwrap_or_default().max(self.highest);
        if highest.counter() >= Ballot::COUNTER_MAX {
            return self.give_up(ctx, id);
        }
        let ballot = Ballot::new(highest.counter() + 1, self.me);
        self.highest = ballot;
        self.elections.add();
        self.acceptor.prepare(ballot, &slots);
        ctx.replica.group_commit.log_promise(ballot, &slots);
        // Nothing to step down from: this node leads none of these slots, and its other campaigns
        // are for others.
        let batch = ctx.replica.group_commit.wait_for_all().unwrap_or_default();
        let Some(campaign) = self.campaign(id) else { return };
        campaign.start_election(slots, ballot, batch);
        // The deadline of a leadership transfer is later: the old leader waits until then.
        campaign.until = until.max(campaign.until);
        if ctx.replica.group_commit.is_durable(batch) {
            self.on_promised(ctx, batch);
        }
    }

    /// Continues with a slot as far as the answers allow.
    fn advance(&mut self, ctx: &mut Ctx<'_>, ballot: Ballot, slot: u32) {
        let (quorums, timeout) = (self.quorums, self.campaign_timeout());
        let campaign = self.campaigns.iter_mut().find(|campaign| campaign.ballot == ballot);
        let Some(campaign) = campaign.filter(|campaign| campaign.slots.contains(slot)) else {
            return;
        };
        match campaign.next(slot, quorums, &ctx.replica.store) {
            Next::Wait => {}
            Next::Fetch(wanted) => {
                for (from, keys) in wanted {
                    fetch(ctx, from, (ballot, slot), &keys);
                }
            }
            Next::Won(undecided) => {
                campaign.lose(slot);
                let promised = self.acceptor.promised(slot);
                assert_eq!(promised, ballot, "a raised promise ends a campaign");
                self.leader.win(slot, undecided);
                self.tombstones.on_won(slot);
                campaign.until = ctx.now.mono + timeout;
                self.leadership.add_claim(ctx.now.mono, self.me, ballot, slot);
                (self.lead_changed, self.won) = (true, true);
            }
        }
    }

    /// Removes campaigns that have nothing left to win. This runs for every message, so it costs
    /// nothing per slot unless a campaign is over.
    fn end_campaigns(&mut self, ctx: &mut Ctx<'_>) {
        let before = self.campaigns.len();
        self.campaigns.retain(|campaign| !campaign.slots.is_empty());
        if std::mem::take(&mut self.won) {
            reached(Hook::Elected);
            self.backoff_ends_at = Some(ctx.now.mono + self.timing.silence);
            self.surveys.due_by(ctx.now.mono + self.timing.heartbeat);
            if !self.may_lead() {
                self.transfer_led(ctx);
            }
            self.try_parked(ctx);
        }
        if self.campaigns.len() < before {
            tracing::info!("this node leads {} of {} slots", self.led().len(), self.slots);
            self.reschedule(ctx);
        }
    }

    fn give_up(&mut self, ctx: &mut Ctx<'_>, id: u64) {
        let Some(at) = self.campaigns.iter().position(|campaign| campaign.id == id) else { return };
        let campaign = self.campaigns.swap_remove(at);
        self.retry_later(ctx, &campaign.slots);
    }

    /// Stands for these slots again after some time, which grows with each failure.
    fn retry_later(&mut self, ctx: &mut Ctx<'_>, slots: &SlotSet) {
        self.back_off();
        let wait = ctx.rng.below(self.campaign_timeout().0);
        self.leadership.postpone(slots.iter(), ctx.now.mono + Millis(wait));
        self.jitter = Millis(ctx.rng.below(leadership::RANK_DELAY.0));
        self.reschedule(ctx);
    }

    /// A slot can't be won any more.
    pub(super) fn lose(&mut self, slot: u32) {
        self.campaigns.iter_mut().for_each(|campaign| campaign.lose(slot));
    }

    /// A campaign failed, or what it won is lost already: the next one may take longer.
    pub(super) fn back_off(&mut self) {
        self.failed_campaigns = (self.failed_campaigns + 1).min(BACKOFFS_MAX);
        self.backoff_ends_at = None;
    }

    /// How long a campaign may take: twice as long after each failure.
    pub(super) fn campaign_timeout(&self) -> Millis {
        Millis((self.timing.silence.0 / 5).max(1) << self.failed_campaigns)
    }

    pub(super) fn reschedule(&mut self, ctx: &Ctx<'_>) {
        let campaigns = &self.campaigns;
        let busy = |slot| campaigns.iter().any(|campaign| campaign.slots.contains(slot));
        self.leadership.reschedule(self.jitter, busy, |node| can_lead(ctx.peers, node));
    }

    fn campaign(&mut self, id: u64) -> Option<&mut Campaign> {
        self.campaigns.iter_mut().find(|campaign| campaign.id == id)
    }

    /// Whether undecided keys may be re-proposed that no client asks for.
    pub(super) fn has_room(&self) -> bool {
        self.leader.writes_in_flight() < REPROPOSE_MAX
    }

    pub(super) fn repropose_some(&mut self, ctx: &mut Ctx<'_>) {
        for _ in 0..REPROPOSED_PER_TURN {
            if !self.has_room() {
                return;
            }
            let Some((slot, key)) = self.leader.undecided.next() else { return };
            let key: Box<[u8]> = key.into();
            let ballot = self.acceptor.promised(slot);
            self.leader.repropose(ctx, (slot, ballot), &key);
        }
    }
}

/// Requests records of a slot, in messages of bounded size.
pub(super) fn fetch(
    ctx: &mut Ctx<'_>,
    from: NodeId,
    (ballot, slot): (Ballot, u32),
    keys: &[Box<[u8]>],
) {
    let mut list = Vec::new();
    for (index, key) in keys.iter().enumerate() {
        wire::push_key(&mut list, key);
        if list.len() >= FETCH_SIZE || index + 1 == keys.len() {
            ctx.ask(from, &Frame::Fetch { ballot, slot, keys: &std::mem::take(&mut list) });
        }
    }
}
