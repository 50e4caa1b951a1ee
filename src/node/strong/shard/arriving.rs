//! How a leader receives slots from another shard (S5). It deletes any keys that it has in those slots and logs the
//! incoming changes, but does not serve the slots yet. It owns them once their previous owner has released them and
//! sent everything.
//!
//! The log does not record that slots are arriving. If the attempt fails, their keys are left over and get deleted.

use super::{
    backlog::Succession,
    guests::{Due, Said},
    moves::Arrival,
    transfer::{Obstacle, Progress, Step, Transfer},
};
use crate::strong::request_id::Guest;
use crate::strong::{
    engine::{Engine, Turn},
    pieces::{ChangePiece, Joiner},
};
use base::{
    probe::{Flaw, flawed},
    shards::{Layout, Owner, Slots},
    slot::Slot,
    time::Instant,
};
use data::{
    store::strong::{Change, Tables},
    tx::Tx,
};
use raft::Term;
use std::collections::VecDeque;

/// Maximum bytes of received changes that wait to be imported: far more than the sender's window and the largest
/// unsplit changes.
const WAITING_SIZE_MAX: usize = 128 * 1024 * 1024;

impl Engine {
    /// Sets the error for writes that add data. It is None unless this node has no room for more keys.
    pub(crate) const fn set_shortage(&mut self, shortage: Option<&'static str>) {
        self.moves.shortage = shortage;
    }

    pub(crate) fn on_transfer(
        &mut self,
        (guest, term): (Guest, Term),
        transfer: Transfer,
        tables: &Tables,
    ) {
        let attempt = transfer.attempt;
        let is_meant = |arrival: &Arrival| (arrival.guest, arrival.attempt) == (guest, attempt);
        match transfer.step {
            _ if self.hosts() != Some(term) => {}
            Step::Abandon => drop(self.moves.end_arrivals(is_meant)),
            Step::Begin { slots, epoch, is_released } => {
                let is_in_the_way = |other: &Arrival| {
                    other.guest == guest
                        || (other.slots.start < slots.end && slots.start < other.slots.end)
                };
                for other in self.moves.end_arrivals(is_in_the_way) {
                    self.tell_source(&other, Progress::Refused(Obstacle::Disturbed));
                }
                self.moves.arrivals.push_back(Arrival {
                    guest,
                    attempt,
                    uncleared: if flawed(Flaw::ImportsOverLeftovers) {
                        0..0
                    } else {
                        slots.clone()
                    },
                    slots,
                    epoch,
                    is_released,
                    rearranged: tables.rearranged(),
                    waiting: VecDeque::new(),
                    waiting_size: 0,
                    joiner: Joiner::default(),
                    taken: 0,
                });
            }
            Step::Changes(_) | Step::Finish(..) => {
                if let Some(arrival) =
                    self.moves.arrivals.iter_mut().find(|arrival| is_meant(arrival))
                {
                    arrival.waiting_size += size_of_step(&transfer.step);
                    arrival.waiting.push_back(transfer);
                }
                for other in
                    self.moves.end_arrivals(|arrival| arrival.waiting_size > WAITING_SIZE_MAX)
                {
                    self.tell_source(&other, Progress::Refused(Obstacle::Full));
                }
            }
        }
    }

    /// Does one slice of work for each incoming move.
    pub(super) fn take_arrivals(&mut self, turn: &mut Turn<'_>) {
        for _ in 0..self.moves.arrivals.len() {
            let Some(mut arrival) = self.moves.arrivals.pop_front() else { return };
            let progress = self
                .verdict_on(&arrival, turn.tables)
                .or_else(|| self.take_slice(turn, &mut arrival));
            progress.into_iter().for_each(|progress| self.tell_source(&arrival, progress));
            match progress {
                Some(Progress::Owned | Progress::Refused(_)) => {
                    self.moves.leave_over(&arrival.slots);
                    self.work.is_left = true;
                }
                Some(Progress::Taken(_)) | None => {
                    if !arrival.waiting.is_empty() || !arrival.uncleared.is_empty() {
                        self.moves.wake_at(Instant::ZERO);
                    }
                    self.moves.arrivals.push_back(arrival);
                }
            }
        }
    }

    /// Returns the result that ends an attempt before its next slice, if there is one.
    fn verdict_on(&self, arrival: &Arrival, tables: &Tables) -> Option<Progress> {
        let Some(layout) = tables.sharded().filter(|_| arrival.slots.end <= tables.slots()) else {
            return Some(Progress::Refused(Obstacle::Disturbed));
        };
        let known = || layout.holding.owners.within(&arrival.slots).map(|(_, owner)| owner);
        if known().any(|owner| owner.epoch >= arrival.epoch) && !flawed(Flaw::ImportsOverOwned) {
            return Some(Progress::Owned);
        }
        // The slots may come back before this shard has learned that they had arrived at the other shard.
        let is_own = known().any(|owner| owner.shard == layout.me && owner.epoch < arrival.epoch);
        let is_flushed =
            tables.rearranged() != arrival.rearranged && !flawed(Flaw::ImportsOverFlush);
        if (is_own && !flawed(Flaw::ImportsOverReleased)) || is_flushed {
            return Some(Progress::Refused(Obstacle::Disturbed));
        }
        let adds = arrival.waiting.front().is_some_and(|next| size_of_step(&next.step) > 0);
        let is_full = self.moves.shortage.is_some() && !flawed(Flaw::ImportsWhenFull);
        (is_full && adds && !arrival.is_released).then_some(Progress::Refused(Obstacle::Full))
    }

    fn take_slice(&mut self, turn: &mut Turn<'_>, arrival: &mut Arrival) -> Option<Progress> {
        let mut budget = self.limits.checkpoint_slice;
        while let Some(slot) = arrival.uncleared.clone().next() {
            self.with_tx(turn, |tx| tx.clear_slot(slot, &mut budget)).then_some(())?;
            arrival.uncleared.start += 1;
        }
        let Transfer { high, step, .. } = arrival.waiting.pop_front()?;
        arrival.waiting_size -= size_of_step(&step);
        // Versions are fencing tokens, so a key's versions must keep increasing.
        if let Some(short) =
            high.checked_sub(self.high(turn)).filter(|_| !flawed(Flaw::KeepsOwnVersions))
        {
            let layout = turn.tables.layout()?;
            let lifted = Layout {
                lift: layout.lift.saturating_add(short).saturating_add(1),
                ..layout.clone()
            };
            // Log the layout twice, since only the second one gets a lifted version. Without that the layout would
            // count as unsure, that is, possibly rolled back (S11).
            (0..2).for_each(|_| self.log_layout(turn, &lifted));
        }
        if let Step::Finish(shard, released) = step {
            if !arrival.joiner.is_empty() {
                return Some(Progress::Refused(Obstacle::Misfit));
            }
            let at = self.raft.last().index.next();
            Succession { from: (shard, released), at }.encode(&mut self.work.changes);
        }
        let Step::Changes(changes) = step else {
            let mut layout = turn.tables.layout()?.clone();
            layout
                .holding
                .owners
                .set(&arrival.slots, Owner { shard: layout.me, epoch: arrival.epoch });
            self.log_layout(turn, &layout);
            return Some(Progress::Owned);
        };
        let slots = (&arrival.slots, turn.tables.slots());
        let fits = match Change::all(&changes).next().flatten() {
            // A note carries a piece of a large change, which a node of an earlier release could not accept.
            Some(Change::Note(_)) if turn.is_mixed => false,
            Some(Change::Note(piece)) => {
                match ChangePiece::decode(piece).map(|piece| arrival.joiner.take(piece)) {
                    Some(Ok(Some(change))) => self.with_tx(turn, |tx| import(tx, &change, slots)),
                    Some(Ok(None)) => true,
                    Some(Err(_)) | None => false,
                }
            }
            _ => self.with_tx(turn, |tx| import(tx, &changes, slots)),
        };
        arrival.taken += changes.len() as u64;
        Some(if fits {
            Progress::Taken(arrival.taken)
        } else {
            Progress::Refused(Obstacle::Misfit)
        })
    }

    fn tell_source(&mut self, arrival: &Arrival, progress: Progress) {
        let due = match progress {
            Progress::Owned if flawed(Flaw::SaysOwnedEarly) => Due::Now,
            Progress::Owned | Progress::Taken(_) => self.all_committed(),
            Progress::Refused(_) => Due::Now,
        };
        self.guests.owe(due, arrival.guest, arrival.attempt, Said::Moved(progress));
    }
}

/// Imports changes to the `arriving` slots; `all` is the total number of slots. Returns false at the first change that
/// does not fit.
fn import(tx: &mut Tx<'_>, changes: &[u8], (arriving, all): (&Slots, u32)) -> bool {
    let is_meant = |change: &Change<'_>| {
        change.key().is_some_and(|(_, key)| arriving.contains(&Slot::of(key, all).0))
    };
    Change::all(changes)
        .all(|change| change.filter(is_meant).is_some_and(|change| tx.import(change)))
}

const fn size_of_step(step: &Step) -> usize {
    if let Step::Changes(changes) = step { changes.len() } else { 0 }
}
