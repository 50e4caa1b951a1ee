//! Repair: a leader brings all members to its own state, and removes tombstones that nobody needs
//! (`docs/protocol.md#repair`).
//!
//! From time to time a leader puts a survey into all streams: the digests of its slots at that
//! point of the stream. A member that has applied everything before it answers which slots are
//! equal. Where one differs the leader repairs it ([`super::repair`]). Where a slot is equal at *all*
//! members, each has its tombstones and nothing older (I18), so they can be removed, and no record
//! in it counts as a mere copy any longer.
//!
//! Only leaders repair: a copy from a follower could arrive after the key was deleted and the
//! tombstone removed, and bring the key back.

use std::collections::BTreeMap;

use crate::{
    ctx::Ctx,
    paxos::{Paxos, repair::push_if_room},
    peers::{Peer, Peers, inbound::Hangup},
    wire::{Frame, SLOT_CLEAN_SIZE, SURVEY_OVERHEAD},
};
use base::{
    members::Votes,
    probe::{
        Hook, Mutant,
        claims::{must, surveyed},
        planted, reached,
    },
    record::{Ballot, NodeId},
    slot::SlotSet,
    time::{Instant, Millis},
};
use log::Batch;

/// Surveys are so much more frequent while tombstones wait to be removed.
const TOMBSTONE_SPEED: u64 = 10;
/// How long answers are awaited, in multiples of the silence that ends a link: disks are slower
/// than links.
const ANSWER_SILENCES: u64 = 4;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Surveys {
    next_at: Option<Instant>,
    round: Option<Round>,
    /// The id of the last message of the last survey.
    last_id: u64,
    /// The slot with which the next survey begins.
    begin: u32,
    /// By member: slots that are equal there and that it should lead.
    to_return: BTreeMap<NodeId, SlotSet>,
}

/// A survey in progress.
#[derive(Clone, Debug, Hash)]
struct Round {
    /// The id of its first message; the others count up.
    first_id: u64,
    /// The slots of each message.
    messages: Vec<SlotSet>,
    /// By slot: the members that have the same digest.
    same: BTreeMap<u32, Votes>,
    /// Whether more slots may be equal at all members than at the last look.
    changed: bool,
    /// The last sequence number before the survey.
    seq: u64,
    /// This must be durable before this node's own copy counts.
    own: Option<Batch>,
    /// By member that has not answered everything: the id of the last message that it was sent.
    /// Another survey before that would make its answers void.
    waiting: BTreeMap<NodeId, u64>,
    /// After this time there can be another survey in any case.
    until: Instant,
}

impl Surveys {
    pub(super) fn on_lost(&mut self, slots: &SlotSet) {
        if let Some(round) = &mut self.round {
            round.same.retain(|slot, _| !slots.contains(*slot));
        }
    }

    /// The next survey is due at `now` at the latest, because a member may differ: it began a new
    /// session, or this leader is new.
    pub(crate) fn due_by(&mut self, now: Instant) {
        self.next_at = Some(self.next_at.map_or(now, |at| at.min(now)));
    }

    pub(crate) fn on_peer_lost(&mut self, peer: NodeId) {
        self.to_return.remove(&peer);
        self.on_answered(peer);
    }

    /// A member has answered the whole survey, or will not.
    fn on_answered(&mut self, peer: NodeId) {
        if let Some(round) = &mut self.round {
            round.waiting.remove(&peer);
        }
    }

    /// A member may have lost what it has shown.
    pub(super) fn on_loss(&mut self) {
        self.round = None;
    }

    /// When the next survey is due. It waits for answers to the last one, and for the repairs that
    /// follow from them: it could take the room in the streams that repairs need.
    fn next(&self, repairing: bool) -> Option<Instant> {
        let waits = |round: &&Round| !round.waiting.is_empty() || repairing;
        let until = self.round.as_ref().filter(waits).map(|round| round.until);
        self.next_at.map(|at| at.max(until.unwrap_or_default()))
    }
}

impl Paxos {
    pub(super) fn next_survey(&self) -> Option<Instant> {
        self.surveys.next(self.is_repairing())
    }

    pub(super) fn run_survey(&mut self, ctx: &mut Ctx<'_>) {
        let now = ctx.now.mono;
        if self.next_survey().is_none_or(|at| at > now) {
            return;
        }
        if self.led().is_empty() {
            self.surveys.next_at = None;
            return;
        }
        let removable = !self.tombstones.is_empty() && may_remove(ctx.peers);
        let pause = if removable { self.tombstone_pause() } else { self.timing.repair };
        self.surveys.next_at = Some(now + pause);
        self.begin_sync(ctx);
        self.survey(ctx);
    }

    /// A stream had no room: another survey continues soon with the rest.
    pub(super) fn survey_soon(&mut self, now: Instant) {
        self.surveys.due_by(now + self.tombstone_pause().min(self.timing.silence));
    }

    /// Tombstones were written: a survey comes soon, so that they can be removed.
    pub(super) fn survey_for_tombstones(&mut self, ctx: &Ctx<'_>) {
        if may_remove(ctx.peers) {
            self.surveys.due_by(ctx.now.mono + self.tombstone_pause());
        }
    }

    /// How soon a survey follows another one that left tombstones to remove.
    fn tombstone_pause(&self) -> Millis {
        Millis((self.timing.repair.0 / TOMBSTONE_SPEED).max(1))
    }

    /// Puts the digests of all led slots into all streams.
    fn survey(&mut self, ctx: &mut Ctx<'_>) {
        let in_time =
            || self.surveys.round.as_ref().is_some_and(|round| ctx.now.mono < round.until);
        let rule = "no survey takes the room that what members lack needs";
        must(|| !(in_time() && self.is_repairing()), rule);
        let (first_id, span) = (self.surveys.last_id + 1, self.limits.repair_span as usize);
        let mut led: Vec<u32> = self.led().iter().collect();
        // If a stream had no room for everything, this survey begins with what was left out.
        let begin = self.surveys.begin;
        let at = led.iter().position(|slot| *slot >= begin).unwrap_or(0);
        led.rotate_left(at);
        let (mut messages, mut waiting, mut full) = (Vec::new(), BTreeMap::new(), None);
        for slots in led.chunks(span.max(1)) {
            let id = first_id + messages.len() as u64;
            self.surveys.last_id = id;
            let set = SlotSet::of(self.slots, slots.iter().copied());
            // In the order of the set, in which members read them.
            let digests = ctx.digests(set.iter());
            let bytes = set.to_vec();
            let size = SURVEY_OVERHEAD + bytes.len() + digests.len();
            let asked = ctx.peers.iter_mut().filter(|peer| peer.votes_in_reach());
            for peer in asked {
                if !peer.outbox.has_room(size) {
                    full = full.or_else(|| slots.first().copied());
                    continue;
                }
                let (slots, digests) = (&bytes[..], &digests[..]);
                peer.outbox.push(size, |pos| Frame::Survey { pos, id, slots, digests });
                waiting.insert(peer.id, id);
            }
            messages.push(set);
        }
        reached(Hook::Surveyed);
        surveyed(&led, full);
        let own = Votes::from_iter([self.me]);
        let same = led.into_iter().map(|slot| (slot, own)).collect();
        let seq = self.leader.seq;
        self.surveys.to_return.clear();
        let until = ctx.now.mono + Millis(ANSWER_SILENCES * self.timing.silence.0);
        let own = ctx.replica.group_commit.wait_for_all();
        self.surveys.round =
            Some(Round { first_id, messages, same, changed: true, seq, own, waiting, until });
        if let Some(slot) = full {
            self.surveys.begin = slot;
            self.survey_soon(ctx.now.mono);
        }
        self.finish_slots(ctx);
    }

    /// A leader's survey, in its stream: answers which slots are equal here.
    pub(crate) fn on_survey(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        slots: &[u8],
        digests: &[u8],
    ) -> Result<(), Hangup> {
        let slots = &self.set(slots)?;
        if !self.votes() {
            return Ok(());
        }
        let mut alike = slots.clone();
        let (digests, _) = digests.as_chunks::<16>();
        for (slot, digest) in slots.iter().zip(digests) {
            if ctx.digest(slot) != u128::from_le_bytes(*digest) {
                alike.remove(slot);
            }
        }
        self.unconfirmed.subtract(&alike);
        let mut copies = self.acceptor.copied().clone();
        copies.intersect_with(slots);
        let (same, copied) = (alike.to_vec(), copies.to_vec());
        let wait = ctx.replica.group_commit.wait_for_all();
        ctx.answer_when_durable(from, wait, &Frame::Surveyed { id, same: &same, copied: &copied });
        Ok(())
    }

    pub(crate) fn on_surveyed(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        id: u64,
        same: &SlotSet,
        copied: &SlotSet,
    ) {
        let Some(round) = self.surveys.round.as_mut() else { return };
        let index = id.checked_sub(round.first_id).map(|index| index as usize);
        let Some(asked) = index.and_then(|index| round.messages.get(index)).cloned() else {
            return;
        };
        let mut whole = same.clone();
        whole.intersect_with(&asked);
        whole.subtract(copied);
        // A member answers messages in their order.
        let (seq, last) = (round.seq, round.waiting.get(&from) == Some(&id));
        round.changed = true;
        let mut differ = Vec::new();
        for slot in asked.iter() {
            let Some(votes) = round.same.get_mut(&slot) else { continue };
            if same.contains(slot) {
                votes.add(from);
                self.sync.on_equal(from, slot);
            } else {
                differ.push(slot);
            }
        }
        self.leader.on_held(from, &whole, seq);
        let voted = || self.leader.has_voted(from, &whole, seq);
        must(voted, "who holds what we hold has voted for all that is under way of it");
        for slot in copied.iter().filter(|slot| same.contains(*slot)) {
            self.clean_copy(ctx, from, slot);
        }
        self.repair(ctx, from, differ);
        self.finish_slots(ctx);
        let back = self.surveys.to_return.entry(from).or_insert_with(|| SlotSet::new(self.slots));
        for slot in whole.iter().filter(|slot| self.leadership.preferred(*slot) == from) {
            back.insert(slot);
        }
        if last {
            self.surveys.on_answered(from);
            if let Some(back) = self.surveys.to_return.remove(&from) {
                self.return_slots(ctx, from, back);
            }
        }
    }

    /// A member has what this node has, all of it chosen, so its copies count as accepted.
    fn clean_copy(&mut self, ctx: &mut Ctx<'_>, member: NodeId, slot: u32) {
        if !self.led().contains(slot) || !self.leader.is_decided(slot) {
            return;
        }
        let (ballot, digest) = (self.acceptor.promised(slot), ctx.digest(slot));
        let Some(peer) = ctx.peers.get_mut(member) else { return };
        // The next survey finds what does not fit now.
        if push_if_room(peer, SLOT_CLEAN_SIZE, |pos| Frame::SlotClean { pos, ballot, slot, digest })
        {
            reached(Hook::CopyAccepted);
        }
    }

    /// The leader of `ballot` has no undecided keys in a slot, and had this digest.
    pub(crate) fn on_slot_clean(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: u32,
        ballot: Ballot,
        digest: u128,
    ) {
        let same = ctx.digest(slot) == digest;
        if self.votes() && self.acceptor.promised(slot) == ballot && same {
            self.set_clean(slot);
        }
    }

    fn set_clean(&mut self, slot: u32) {
        if self.acceptor.copied().contains(slot) {
            let only = self.only(slot);
            self.acceptor.set_copied(&only, false);
            self.cleaned.push(slot);
        }
    }

    /// Handles the slots that are equal at all members: their tombstones can be removed.
    pub(super) fn finish_slots(&mut self, ctx: &mut Ctx<'_>) {
        let Some(round) = &mut self.surveys.round else { return };
        // What a crash could still take from this node must not be removed at the others.
        if round.own.is_some_and(|batch| !ctx.replica.group_commit.is_durable(batch)) {
            return;
        }
        if std::mem::take(&mut round.changed) {
            self.finish_equal_slots();
        }
        self.remove_tombstones(ctx);
    }

    fn finish_equal_slots(&mut self) {
        let Some(round) = &mut self.surveys.round else { return };
        let needed =
            if planted(Mutant::DroppedEarly) { self.members.quorum() } else { self.members.len() };
        let seq = round.seq;
        let all = round.same.extract_if(.., |_, votes| votes.count() >= needed);
        let mut all: Vec<(u32, Votes)> = all.collect();
        if !all.is_empty() {
            // A batch that is still to be sent again must not bring back what was deleted after it.
            let shared_slots = self.leader.shared_slots(seq);
            let later = all.extract_if(.., |(slot, _)| shared_slots.contains(*slot));
            round.same.extend(later);
            round.changed = !shared_slots.is_empty();
        }
        for (slot, _) in all {
            if self.leader.is_decided(slot) {
                self.set_clean(slot);
                self.leader.undecided.decide_absent(slot);
            }
            self.tombstones.on_equal(slot, self.acceptor.promised(slot), seq);
        }
    }
}

/// Whether tombstones can be removed soon. That takes all members, and one that is away may be so
/// for long.
fn may_remove(peers: &Peers) -> bool {
    peers.iter().all(Peer::votes_in_reach)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_survey_waits_for_the_answers_to_the_last_one_but_not_for_ever() {
        let [due, until] = [1, 9].map(|ms| Instant::ZERO + Millis(ms));
        let slow = NodeId(1);
        let waiting = BTreeMap::from([(slow, 1)]);
        let (messages, same, changed) = (Vec::new(), BTreeMap::new(), false);
        let round =
            Round { first_id: 1, messages, same, changed, seq: 0, own: None, waiting, until };
        let mut surveys = Surveys { next_at: Some(due), ..Surveys::default() };
        assert_eq!(surveys.next(false), Some(due));
        surveys.round = Some(round);
        assert_eq!(surveys.next(false), Some(until));
        surveys.on_peer_lost(slow);
        assert_eq!(
            [false, true].map(|repairing| surveys.next(repairing)),
            [Some(due), Some(until)]
        );
    }
}
