//! How a leader repairs a member, slot by slot: it asks for the member's versions, sends what the
//! member lacks, and re-proposes its own state where only the member has a record.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    ctx::Ctx,
    paxos::Paxos,
    peers::Peer,
    wire::{DROP_OVERHEAD, FILL_OVERHEAD, Frame},
};
use base::{
    probe::{Hook, claims::must, reached},
    record::{Ballot, Db, NodeId, Version},
    slot::Slot,
};
use data::store::PageCursor;

/// Slots whose versions a member is asked for at a time. Each answer takes a round trip and a sync.
const WINDOW: usize = 16;

type Listed = BTreeMap<Box<[u8]>, Version>;

/// The slots in which one member differs.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Repair {
    slots: VecDeque<u32>,
    /// By slot whose versions the member is sending: those that have arrived.
    asked: BTreeMap<u32, (Ballot, Listed)>,
}

impl Paxos {
    /// Whether a member's versions are awaited.
    pub(super) fn is_repairing(&self) -> bool {
        self.repairs.values().any(|repair| !repair.asked.is_empty())
    }

    /// A member differs in these slots.
    pub(super) fn repair(&mut self, ctx: &mut Ctx<'_>, member: NodeId, slots: Vec<u32>) {
        let repair = self.repairs.entry(member).or_default();
        for slot in slots {
            if !repair.slots.contains(&slot) {
                repair.slots.push_back(slot);
            }
        }
        self.repair_next(ctx, member);
    }

    /// Asks a member for its versions in the next slots in which it differs.
    fn repair_next(&mut self, ctx: &mut Ctx<'_>, member: NodeId) {
        let Some(to) = ctx.peers.get_mut(member) else { return };
        let Some(repair) = self.repairs.get_mut(&member) else { return };
        // The next survey finds what does not fit now.
        if !to.outbox.has_room(0) {
            repair.slots.clear();
        }
        while repair.asked.len() < WINDOW
            && let Some(slot) = repair.slots.pop_front()
        {
            if self.leader.led().contains(slot) && !repair.asked.contains_key(&slot) {
                let ballot = self.acceptor.promised(slot);
                repair.asked.insert(slot, (ballot, Listed::new()));
                to.ask(&Frame::Pull { ballot, slot, cursor: (0, 0) });
            }
        }
    }

    /// Part of a member's versions in a led slot.
    pub(crate) fn on_listed(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: NodeId,
        place: (Ballot, u32),
        next: Option<(u64, u64)>,
        entries: Vec<(Version, &[u8])>,
    ) {
        let (ballot, slot) = place;
        let Some(repair) = self.repairs.get_mut(&from) else { return };
        let Some((_, listed)) = repair.asked.get_mut(&slot).filter(|(asked, _)| *asked == ballot)
        else {
            return;
        };
        listed.extend(entries.into_iter().map(|(version, key)| (key.into(), version)));
        if let Some(cursor) = next {
            ctx.ask(from, &Frame::Pull { ballot, slot, cursor });
            return;
        }
        let (_, listed) = repair.asked.remove(&slot).unwrap_or_default();
        if self.led().contains(slot) && self.acceptor.promised(slot) == ballot {
            self.repair_slot(ctx, from, (ballot, slot), &listed);
        }
        self.repair_next(ctx, from);
        // The member is not ready before a survey has shown it that the repair is complete.
        if self.repairs.get(&from).is_some_and(|repair| repair.asked.is_empty()) {
            self.survey_soon(ctx.now.mono);
        }
    }

    /// A member has refused to send its versions, or can't any more.
    pub(crate) fn on_listing_lost(&mut self, ctx: &mut Ctx<'_>, from: NodeId, slot: u32) {
        if let Some(repair) = self.repairs.get_mut(&from)
            && repair.asked.remove(&slot).is_some()
        {
            self.repair_next(ctx, from);
        }
    }

    /// Sends a member what it lacks of a slot, and re-proposes where it has records of earlier
    /// ballots that this node lacks.
    fn repair_slot(
        &mut self,
        ctx: &mut Ctx<'_>,
        member: NodeId,
        (ballot, slot): (Ballot, u32),
        listed: &Listed,
    ) {
        let mut lacking: Vec<Box<[u8]>> = Vec::new();
        ctx.replica.store.page(Db::STRONG, Slot(slot), PageCursor::default(), |record| {
            let theirs = listed.get(record.key).copied().unwrap_or(Version::NONE);
            if theirs < record.version {
                lacking.push(record.key.into());
            }
            true
        });
        for key in lacking {
            if !self.send_again(ctx, member, (ballot, slot), &key) {
                reached(Hook::RepairPaused);
                self.survey_soon(ctx.now.mono);
                break;
            }
        }
        for (key, theirs) in listed {
            let held = ctx.replica.store.get(Db::STRONG, key);
            let ours = held.map_or(Version::NONE, |record| record.version);
            if *theirs <= ours {
                continue;
            }
            if theirs.ballot() == ballot {
                // It was a tombstone of this leader, which is removed by now. The member has missed
                // that.
                if let Some(peer) = ctx.peers.get_mut(member) {
                    let (size, version) = (DROP_OVERHEAD + key.len(), *theirs);
                    push_if_room(peer, size, |pos| Frame::Drop { pos, version, key });
                }
            } else if self.has_room() {
                reached(Hook::LeftoverReproposed);
                self.leader.repropose(ctx, (slot, ballot), key);
            }
        }
    }

    /// Returns false if the member's stream has no room now.
    fn send_again(
        &mut self,
        ctx: &mut Ctx<'_>,
        member: NodeId,
        (ballot, slot): (Ballot, u32),
        key: &[u8],
    ) -> bool {
        if self.leader.is_key_undecided(slot, key) {
            // The record may not be chosen. Re-proposed, it goes to all members.
            if self.has_room() {
                self.leader.repropose(ctx, (slot, ballot), key);
            }
            return true;
        }
        let Some(record) = ctx.replica.store.encoded(Db::STRONG, key) else { return true };
        let version = ctx.replica.store.get(Db::STRONG, key).map(|record| record.version);
        let Some(peer) = ctx.peers.get_mut(member) else { return true };
        let ours = version.is_some_and(|version| version.ballot() == ballot);
        let sent = self.leader.send_batches(peer)
            && push_if_room(peer, FILL_OVERHEAD + record.len(), |pos| {
                if ours {
                    Frame::Record { pos, record }
                } else {
                    Frame::Fill { pos, ballot, record }
                }
            });
        if sent && !ours {
            reached(Hook::Filled);
        }
        sent
    }
}

/// Puts something that can wait into a member's stream, unless it lacks room: an overflow would end
/// the session. Returns whether it did.
pub(super) fn push_if_room<'f>(
    to: &mut Peer,
    size: usize,
    frame: impl FnOnce(u64) -> Frame<'f>,
) -> bool {
    let room = to.outbox.has_room(size);
    if room {
        to.outbox.push(size, frame);
        must(|| !to.outbox.is_behind(), "nobody becomes Behind by what can wait");
    }
    room
}
