//! How a leader receives slots from another shard (S5). It deletes any keys that it has in those slots and logs the
//! incoming changes, but does not serve the slots yet. It owns them once their previous owner has released them and
//! sent everything.
//!
//! The log does not record that slots are arriving. If the attempt fails, their keys are left over and get deleted.

use super::origins::{Due, Origins, Response};
use crate::{
    format::pieces::{ChangePiece, Joiner},
    pubsub::backlog::Succession,
    replication::raft_log::RaftLog,
    request_id::OriginId,
    shard::{
        state::{high_version, log_shard_state},
        transfer::{Obstacle, Progress, Step, Transfer},
    },
    turn::Turn,
};
use base::{
    probe::{Mutant, planted},
    record::Version,
    shards::{Owner, ShardState, Slots},
    slot::Slot,
};
use data::{
    store::strong::{Change, NoteKind, Tables},
    tx::{Demand, Headroom},
};
use std::collections::VecDeque;

/// Maximum bytes of received changes that wait to be imported: far more than the sender's window and the largest
/// unsplit changes.
const WAITING_SIZE_MAX: usize = 128 * 1024 * 1024;

/// One attempt of another shard to move slots here.
#[derive(Clone, Debug, Hash)]
pub(super) struct Arrival {
    pub(super) origin: OriginId,
    pub(super) attempt: u64,
    pub(super) slots: Slots,
    epoch: u32,
    /// Whether the previous owner has released the slots. Nobody then serves them until this shard does, so it accepts
    /// them even if it is full.
    is_released: bool,
    /// The slots that may still contain keys from before this attempt.
    uncleared: Slots,
    /// The version of the last flush or swap before the attempt started.
    rearranged: Version,
    /// The messages that are received but not imported, and the bytes of their changes.
    waiting: VecDeque<Transfer>,
    waiting_size: usize,
    joiner: Joiner,
    /// Bytes of changes imported so far.
    imported: u64,
}

impl Arrival {
    pub(super) fn new(
        origin: OriginId,
        attempt: u64,
        slots: Slots,
        epoch: u32,
        is_released: bool,
        tables: &Tables,
    ) -> Self {
        Self {
            origin,
            attempt,
            uncleared: if planted(Mutant::ImportsOverLeftovers) { 0..0 } else { slots.clone() },
            slots,
            epoch,
            is_released,
            rearranged: tables.keys.rearranged(),
            waiting: VecDeque::new(),
            waiting_size: 0,
            joiner: Joiner::default(),
            imported: 0,
        }
    }

    pub(super) const fn overlaps(&self, slots: &Slots) -> bool {
        self.slots.start < slots.end && slots.start < self.slots.end
    }

    pub(super) fn push(&mut self, transfer: Transfer) {
        self.waiting_size += size_of_step(&transfer.step);
        self.waiting.push_back(transfer);
    }

    pub(super) const fn is_overfull(&self) -> bool {
        self.waiting_size > WAITING_SIZE_MAX
    }

    /// Whether the next message fits, or the large value of which it is a piece.
    pub(super) fn fits(&self, headroom: &Headroom) -> bool {
        let next = self.waiting.front().map_or(0, |next| size_of_step(&next.step));
        let demand = Demand::of_new(next.max(self.joiner.awaited_size()));
        headroom.shortage.is_none() && headroom.refusal(demand).is_none()
    }

    pub(super) fn has_work(&self) -> bool {
        !self.waiting.is_empty() || !self.uncleared.is_empty()
    }

    /// Returns the result that ends the attempt before its next step, if there is one. `is_full` means that this node
    /// has no room for more keys.
    pub(super) fn check(&self, is_full: bool, tables: &Tables) -> Option<Progress> {
        let exist = self.slots.end <= tables.keys.slots();
        let Some(shard_state) = tables.metadata.sharded().filter(|_| exist) else {
            return Some(Progress::Refused(Obstacle::Disturbed));
        };
        let known = || shard_state.holding.owners.within(&self.slots).map(|(_, owner)| owner);
        if known().any(|owner| owner.epoch >= self.epoch) && !planted(Mutant::ImportsOverOwned) {
            return Some(Progress::Owned);
        }
        // The slots may come back before this shard has learned that they had arrived at the other shard.
        let is_own = known().any(|owner| owner.shard == shard_state.me && owner.epoch < self.epoch);
        let is_flushed = tables.keys.rearranged() != self.rearranged;
        if (is_own && !planted(Mutant::ImportsOverReleased))
            || (is_flushed && !planted(Mutant::ImportsOverFlush))
        {
            return Some(Progress::Refused(Obstacle::Disturbed));
        }
        let adds = self.waiting.front().is_some_and(|next| size_of_step(&next.step) > 0);
        (is_full && adds && !self.is_released && !planted(Mutant::ImportsWhenFull))
            .then_some(Progress::Refused(Obstacle::Full))
    }

    /// Deletes some old keys or, once they are gone, imports the next message.
    pub(super) fn step(&mut self, turn: &mut Turn<'_>, log: &mut RaftLog) -> Option<Progress> {
        let mut budget = log.limits.checkpoint_slice;
        while let Some(slot) = self.uncleared.clone().next() {
            log.change_silently(turn, |tx| tx.clear_slot(slot, &mut budget)).then_some(())?;
            self.uncleared.start += 1;
        }
        let Transfer { high, step, .. } = self.waiting.pop_front()?;
        self.waiting_size -= size_of_step(&step);
        // Versions are fencing tokens, so a key's versions must keep increasing.
        if let Some(short) = high.checked_sub(high_version(log, turn.tables))
            && !planted(Mutant::KeepsOwnVersions)
        {
            let shard_state = turn.tables.metadata.shard_state()?;
            let lift = shard_state.lift.saturating_add(short).saturating_add(1);
            let lifted = ShardState { lift, ..shard_state.clone() };
            // Log the shard state twice, since only the second one gets a lifted version. Without that it would count
            // as unverified, that is, possibly rolled back (S11).
            (0..2).for_each(|_| log_shard_state(turn, log, &lifted));
        }
        let fits = match step {
            Step::Changes(changes) => {
                self.imported += changes.len() as u64;
                self.import(&changes, turn, log)
            }
            Step::Finish(shard, released) if self.joiner.is_empty() => {
                let at = log.next_position().index;
                Succession { from: (shard, released), at }.encode(&mut log.entry);
                let mut shard_state = turn.tables.metadata.shard_state()?.clone();
                let owner = Owner { shard: shard_state.me, epoch: self.epoch };
                shard_state.holding.owners.set(&self.slots, owner);
                log_shard_state(turn, log, &shard_state);
                return Some(Progress::Owned);
            }
            Step::Abandon | Step::Begin { .. } | Step::Finish(..) => false,
        };
        let misfit = Progress::Refused(Obstacle::Misfit);
        Some(if fits { Progress::Taken(self.imported) } else { misfit })
    }

    /// Imports changes, or a piece of a large one. Returns false at the first change that does not fit.
    fn import(&mut self, changes: &[u8], turn: &mut Turn<'_>, log: &mut RaftLog) -> bool {
        let joined = match Change::all(changes).next().flatten() {
            // A note carries a piece of a large change.
            Some(Change::Note(piece)) => {
                match ChangePiece::decode(piece).map(|piece| self.joiner.take(piece)) {
                    Some(Ok(change)) => Some(change.unwrap_or_default()),
                    Some(Err(_)) | None => return false,
                }
            }
            _ => None,
        };
        let slots = turn.tables.keys.slots();
        // The first extended stream disconnects older members. Released slots are worth that, because no other shard
        // serves them.
        let takes_extended = self.is_released
            || turn.tables.has_had_extended_streams
            || turn.info.is_none_or(|info| info.all_are_upgraded(turn.tables));
        let is_meant = |change: &Change<'_>| {
            change.key().is_some_and(|(_, key)| self.slots.contains(&Slot::of(key, slots).0))
                && (takes_extended || !change.extends_stream())
        };
        if log.propagates() {
            Change::encode_note(NoteKind::Arriving as u8, &[], &mut log.entry);
        }
        log.change_silently(turn, |tx| {
            Change::all(joined.as_deref().unwrap_or(changes))
                .all(|change| change.filter(is_meant).is_some_and(|change| tx.import(change)))
        })
    }

    /// Tells the previous owner about progress once that is committed, or about a refusal at once.
    pub(super) fn report(&self, progress: Progress, log: &RaftLog, origins: &mut Origins) {
        let due = match progress {
            Progress::Owned if planted(Mutant::SaysOwnedEarly) => Due::Now,
            Progress::Owned | Progress::Taken(_) => Due::all_committed(log),
            Progress::Refused(_) => Due::Now,
        };
        origins.respond(due, self.origin, self.attempt, Response::Moved(progress));
    }
}

const fn size_of_step(step: &Step) -> usize {
    if let Step::Changes(changes) = step { changes.len() } else { 0 }
}
