//! What this node answers to other members: to candidates, leaders, followers and recovering nodes
//! (`docs/protocol.md#acceptor`).
//!
//! An answer that shows something waits until that is durable (`Peer::answer_when_durable`).
//! A refusal shows nothing and leaves at once. A node that does not vote answers only members
//! that recover.

use crate::{
    ctx::Ctx,
    paxos::{Paxos, acceptor::Verdict, candidate::Stage, request::ReplyTo, route::Route},
    peers::inbound::Hangup,
    wire::{self, Frame, Promise},
};
use base::{
    probe::{
        Hook, Mutant,
        claims::{HEARD, Word, must, say, shows},
        planted, reached,
    },
    record::{Ballot, Db, NodeId, Record, Version},
    slot::{Slot, SlotSet},
    time::Instant,
};
use data::{command::batch::Work, store::PageCursor};

/// Bytes of records in one message, unless one alone is larger.
const RECORDS_SIZE: usize = 64 * 1024;

impl Paxos {
    /// A record in the stream of its leader, which leads under `ballot`. The record may be older.
    pub(crate) fn accept_record(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        ballot: Ballot,
        record: &Record<'_>,
    ) {
        let key = ctx.replica.store.key(record.key);
        if self.accepts(ctx, from, key.slot.0, ballot) {
            ctx.replica.accept_at(key, record);
        }
    }

    /// All members have this tombstone, so it is no longer needed.
    pub(crate) fn on_drop(&mut self, ctx: &mut Ctx<'_>, key: &[u8], version: Version) {
        if self.votes() {
            ctx.replica.remove(Db::STRONG, key, version);
        }
    }

    /// Whether to accept what a leader sends under `ballot`. If not, the leader is told.
    pub(super) fn accepts(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        slot: u32,
        ballot: Ballot,
    ) -> bool {
        match self.acceptor.judge(slot, ballot) {
            Verdict::Ignored => false,
            Verdict::Refused(promised) => {
                reached(Hook::AcceptRefused);
                ctx.say(from, &Frame::Nack { ballot, promised, slot });
                false
            }
            Verdict::Taken { raised } => {
                if raised {
                    let only = self.only(slot);
                    ctx.replica.group_commit.log_promise(ballot, &only);
                    self.yield_to(ctx, ballot, &only);
                }
                true
            }
        }
    }

    /// Another node has this node's promise for these slots: this node's leadership and campaigns
    /// there are over.
    pub(super) fn yield_to(&mut self, ctx: &mut Ctx<'_>, ballot: Ballot, slots: &SlotSet) {
        self.highest = self.highest.max(ballot);
        self.step_down(ctx, slots);
        if self.campaigns.iter().any(|campaign| campaign.has_prepared(slots)) {
            reached(Hook::CampaignOvertaken);
            self.back_off();
        }
        slots.iter().for_each(|slot| self.lose(slot));
    }

    /// How long a candidate is left alone after each sign of progress: as long as a campaign may
    /// take. A node that has lost campaigns gives others more time too, or two candidates over a
    /// slow link would interrupt each other endlessly; but no more than a dead node gets.
    pub(super) fn candidate_until(&self, ctx: &Ctx<'_>) -> Instant {
        ctx.now.mono + self.campaign_timeout().min(self.timing.silence)
    }

    pub(crate) fn on_pre_vote(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        mut slots: SlotSet,
    ) {
        if !self.votes() {
            return;
        }
        let led = |slot| self.leader_of(slot).is_some_and(|leader| leader != from);
        let denied = |slot: &u32| led(*slot) || self.has_candidate(ctx.now.mono, *slot, from);
        slots.subtract(&SlotSet::of(self.slots, slots.iter().filter(denied)));
        let stands = || self.campaigns.iter().any(|campaign| campaign.has_prepared(&slots));
        must(|| !stands(), "who stands for a slot backs nobody else there");
        ctx.say(from, &Frame::Backing { id, slots: &slots.to_vec() });
    }

    /// Whether another candidate than `other` is active in a slot, as far as this node sees. A
    /// candidate that pulls a long list from one member shows that to no other, so the member that
    /// sees it speaks for it. Otherwise candidates would interrupt each other endlessly.
    fn has_candidate(&self, now: Instant, slot: u32, other: NodeId) -> bool {
        let ours = self
            .campaigns
            .iter()
            .any(|campaign| campaign.stage != Stage::PreVoting && campaign.slots.contains(slot));
        let seen = self.leadership.has_candidate(slot, now)
            && self.acceptor.promised(slot).node() != other;
        (ours || seen) && !planted(Mutant::CandidatesInterrupt)
    }

    pub(crate) fn on_prepare(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        ballot: Ballot,
        slots: SlotSet,
    ) {
        if !self.votes() {
            return;
        }
        let prepared = self.acceptor.prepare(ballot, &slots);
        self.highest = self.highest.max(prepared.highest);
        if !prepared.raised.is_empty() {
            ctx.replica.group_commit.log_promise(ballot, &prepared.raised);
            self.yield_to(ctx, ballot, &prepared.raised);
            let until = self.candidate_until(ctx);
            self.leadership.leave_to_candidate(prepared.raised.iter(), until);
            self.reschedule(ctx);
        }
        let mut copied = self.acceptor.copied().clone();
        copied.intersect_with(&prepared.granted);
        let (granted, copied) = (&prepared.granted.to_vec(), &copied.to_vec());
        let (highest, digests) = (prepared.highest, &ctx.digests(prepared.granted.iter()));
        reached(Hook::PromiseSent);
        let wait = ctx.replica.group_commit.wait_for_all();
        let promise = Promise { id, ballot, highest, granted, copied, digests };
        ctx.answer_when_durable(from, wait, &Frame::Promise(promise));
    }

    pub(crate) fn on_pull(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        ballot: Ballot,
        slot: u32,
        cursor: (u64, u64),
    ) {
        // A recovering node has no ballot, and in a disaster recovery start this node does not vote
        // either. A leader that repairs may have a ballot that is new here.
        let recovers = ballot == Ballot::NONE;
        if !recovers && !self.accepts(ctx, from, slot, ballot) {
            return;
        }
        if !recovers {
            let until = self.candidate_until(ctx);
            self.leadership.leave_to_candidate([slot], until);
        }
        let Some(peer) = ctx.peers.get_mut(from) else { return };
        let mut entries = Vec::new();
        let size = self.limits.offer_size;
        let next = ctx.replica.store.page(
            Db::STRONG,
            Slot(slot),
            PageCursor::from_pair(cursor),
            |record| {
                wire::push_offer(&mut entries, record.version, record.key);
                entries.len() < size
            },
        );
        let next = next.map(PageCursor::to_pair);
        let wait = ctx.replica.group_commit.wait_for_all();
        peer.answer_when_durable(
            wait,
            &Frame::Versions { ballot, slot, from: cursor, next, entries: &entries },
        );
    }

    pub(crate) fn on_fetch(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        ballot: Ballot,
        slot: u32,
        keys: &[u8],
    ) -> Result<(), Hangup> {
        let promised = self.acceptor.promised(slot);
        let wait = ctx.replica.group_commit.wait_for_all();
        let Some(peer) = ctx.peers.get_mut(from) else { return Ok(()) };
        let recovers = ballot == Ballot::NONE;
        if !(recovers || self.acceptor.votes && promised == ballot) {
            peer.say(&Frame::Nack { ballot, promised, slot });
            return Ok(());
        }
        let mut records = Vec::new();
        for key in wire::keys(keys) {
            let key = key.ok_or(Hangup::Unexpected)?;
            // A recovering node counts the records, so a missing one is sent empty.
            let record = ctx.replica.store.encoded(Db::STRONG, key);
            let Some(record) = record.or_else(|| recovers.then_some(&[])) else { continue };
            if !records.is_empty() && records.len() + record.len() > RECORDS_SIZE {
                let full = std::mem::take(&mut records);
                peer.answer_when_durable(wait, &Frame::Records { ballot, slot, records: &full });
            }
            wire::push_record(&mut records, record);
        }
        peer.answer_when_durable(wait, &Frame::Records { ballot, slot, records: &records });
        Ok(())
    }

    pub(crate) fn on_confirm(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        entries: &[u8],
    ) -> Result<(), Hangup> {
        if !self.votes() {
            return Ok(());
        }
        let mut bits = Vec::new();
        for (index, entry) in wire::confirms(entries).enumerate() {
            let (slot, ballot) = entry.ok_or(Hangup::Unexpected)?;
            if !self.acceptor.confirms(slot, ballot) {
                wire::set_bit(&mut bits, index);
            }
        }
        ctx.say(from, &Frame::Confirmed { id, bits: &bits });
        Ok(())
    }

    pub(crate) fn on_query(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        keys: &[u8],
    ) -> Result<(), Hangup> {
        if !self.votes() {
            return Ok(());
        }
        let (mut entries, mut wait) = (Vec::new(), None);
        for key in ctx.replica.store.prefetching(Db::STRONG, wire::keys(keys)) {
            let key = key.ok_or(Hangup::Unexpected)?;
            let (version, accepted) = self.held(ctx, key);
            claim_shown(ctx, key, version);
            wait = wait.max(ctx.replica.group_commit.wait_for_key(Db::STRONG, key));
            wire::push_state(&mut entries, version, accepted);
        }
        let answers = Frame::Answers { id, db: Db::STRONG, watermark: 0, entries: &entries };
        ctx.answer_when_durable(from, wait, &answers);
        Ok(())
    }

    /// This node's version of a key, and whether it counts as accepted.
    pub(super) fn held(&self, ctx: &Ctx<'_>, key: &[u8]) -> (Version, bool) {
        let record = ctx.replica.store.get(Db::STRONG, key);
        let version = record.map_or(Version::NONE, |record| record.version);
        (version, !self.acceptor.copied().contains(Slot::of(key, self.slots).0))
    }

    pub(crate) fn on_forward(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        bytes: &[u8],
    ) -> Result<(), Hangup> {
        let (seen, op) = bytes.split_first_chunk::<4>().ok_or(Hangup::Unexpected)?;
        let seen = u32::from_le_bytes(*seen);
        let op = match Work::decode(op).ok_or(Hangup::Unexpected)? {
            Work::Batch(batch) => {
                return self.on_batch_forwarded(ctx, (from, id), seen, (&batch, op));
            }
            Work::One(op) => op,
        };
        let key = ctx.replica.store.key(op.key);
        let slot = key.slot.0;
        let Some(peer) = ctx.peers.get_mut(from) else { return Ok(()) };
        let sent = peer.refusals_sent.get(&slot).copied().unwrap_or_default();
        match self.route(ctx.peers, slot) {
            Route::Here(ballot) if sent == seen && !self.is_full(ctx) => {
                reached(Hook::ForwardTaken);
                let deadline = ctx.now.mono + self.timing.request;
                let origin = ReplyTo::Peer { node: from, id };
                self.leader.execute(ctx, (key, ballot), &op, (origin, deadline));
            }
            route @ (Route::Here(_) | Route::Nowhere | Route::There(_)) => {
                reached(Hook::ForwardRefused);
                if matches!(route, Route::Here(_)) && !self.is_full(ctx) {
                    say(Word::TurnedAway { peer: from.0, slot });
                }
                self.refuse(ctx, (from, id), std::iter::once(slot));
            }
        }
        Ok(())
    }

    pub(crate) fn set(&self, bytes: &[u8]) -> Result<SlotSet, Hangup> {
        SlotSet::from_bytes(self.slots, bytes).ok_or(Hangup::Unexpected)
    }
}

fn claim_shown(ctx: &Ctx<'_>, key: &[u8], version: Version) {
    if HEARD {
        let held =
            ctx.replica.store.get(Db::STRONG, key).map_or(Version::NONE, |held| held.version);
        shows(Db::STRONG.number(), key, version.to_bits(), held.to_bits());
    }
}
