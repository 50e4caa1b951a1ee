//! The slots that are moving to or from this shard, and the keys that moves have left over. The next leader starts
//! again from its log.

use super::{arriving::Arrival, departing::Departures, origins::Origins, throttle::Throttle};
use crate::{
    replication::raft_log::RaftLog,
    request_id::OriginId,
    shard::{
        state::Shard,
        transfer::{Obstacle, Progress, Step, Transfer},
    },
    turn::Turn,
};
use base::{
    probe::{Mutant, planted},
    shards::Slots,
    time::{Earliest, Instant},
};
use data::store::strong::Tables;
use std::collections::VecDeque;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Moves {
    pub(crate) departures: Departures,
    arrivals: VecDeque<Arrival>,
    /// The range of slots that may contain keys left over from a move.
    leftovers: Slots,
    pub(crate) throttle: Throttle,
    /// When arrivals or leftovers need a turn that no message or commit will trigger.
    due_at: Option<Instant>,
}

impl Moves {
    /// `slots` is the total number of slots. An earlier leader may have left keys over in any of them.
    pub(super) fn new(slots: u32) -> Self {
        Self {
            departures: Departures::default(),
            arrivals: VecDeque::new(),
            leftovers: 0..slots,
            throttle: Throttle::default(),
            due_at: None,
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        Earliest::of(self.due_at, self.departures.due_at)
    }

    /// Does one turn's work on all moves, if this leader may change its slots.
    pub(crate) fn run(
        &mut self,
        turn: &mut Turn<'_>,
        log: &mut RaftLog,
        shard: &mut Shard,
        origins: &mut Origins,
    ) {
        self.due_at = None;
        self.departures.due_at = None;
        if log.writing_mode().is_none() || Shard::is_unverified(log, turn.tables) {
            return;
        }
        self.run_arrivals(turn, log, shard.shortage.is_some(), origins);
        if let Some(moved) = self.departures.run(turn, log, shard, &mut self.throttle) {
            self.leave_over(&moved);
        }
        self.clear_leftovers(turn, log);
    }

    /// Gives up the outgoing move and checks all slots for leftovers, because any owner may have changed.
    pub(crate) fn start_over(&mut self, slots: u32) {
        self.departures.fail();
        self.leftovers = 0..slots;
    }

    /// Handles a message from the leader of a shard that gives slots to this one.
    pub(crate) fn on_transfer(
        &mut self,
        origin: OriginId,
        transfer: Transfer,
        log: &RaftLog,
        tables: &Tables,
        origins: &mut Origins,
    ) {
        let attempt = transfer.attempt;
        let is_meant = |arrival: &Arrival| (arrival.origin, arrival.attempt) == (origin, attempt);
        match transfer.step {
            Step::Abandon => drop(self.end_arrivals(is_meant)),
            Step::Begin { slots, epoch, is_released } => {
                let is_replaced = |old: &Arrival| old.origin == origin || old.overlaps(&slots);
                for other in self.end_arrivals(is_replaced) {
                    other.report(Progress::Refused(Obstacle::Disturbed), log, origins);
                }
                let arrival = Arrival::new(origin, attempt, slots, epoch, is_released, tables);
                self.arrivals.push_back(arrival);
            }
            Step::Changes(_) | Step::Finish(..) => {
                if let Some(arrival) = self.arrivals.iter_mut().find(|arrival| is_meant(arrival)) {
                    arrival.push(transfer);
                }
                for other in self.end_arrivals(Arrival::is_overfull) {
                    other.report(Progress::Refused(Obstacle::Full), log, origins);
                }
            }
        }
    }

    /// Removes and returns the incoming moves that match `ends`. The keys that they have imported become leftovers.
    pub(super) fn end_arrivals(&mut self, ends: impl Fn(&Arrival) -> bool) -> Vec<Arrival> {
        let (ended, others): (Vec<_>, Vec<_>) = self.arrivals.drain(..).partition(ends);
        self.arrivals = others.into();
        ended.iter().for_each(|arrival| self.leave_over(&arrival.slots));
        ended
    }

    /// Does one slice of work for each incoming move.
    fn run_arrivals(
        &mut self,
        turn: &mut Turn<'_>,
        log: &mut RaftLog,
        is_full: bool,
        origins: &mut Origins,
    ) {
        for _ in 0..self.arrivals.len() {
            let Some(mut arrival) = self.arrivals.pop_front() else { return };
            let is_full = is_full || turn.headroom.is_some_and(|room| !arrival.fits(&room));
            let progress = arrival.check(is_full, turn.tables).or_else(|| arrival.step(turn, log));
            if let Some(progress) = progress {
                arrival.report(progress, log, origins);
            }
            let has_ended = matches!(progress, Some(Progress::Owned | Progress::Refused(_)));
            if has_ended || arrival.has_work() {
                self.due_at = Some(Instant::ZERO);
            }
            if has_ended {
                self.leave_over(&arrival.slots);
            } else {
                self.arrivals.push_back(arrival);
            }
        }
    }

    fn leave_over(&mut self, slots: &Slots) {
        let known = if self.leftovers.is_empty() { slots } else { &self.leftovers };
        self.leftovers = known.start.min(slots.start)..known.end.max(slots.end);
    }

    /// Deletes some keys of the slots that have moved away, or whose move has failed.
    fn clear_leftovers(&mut self, turn: &mut Turn<'_>, log: &mut RaftLog) {
        let (now, mut budget) = (turn.now.mono, log.limits.checkpoint_slice);
        while !self.leftovers.is_empty() && self.throttle.next_clearing() <= now {
            let slot = self.leftovers.start;
            let shard_state = turn.tables.metadata.shard_state();
            let is_own = shard_state.is_none_or(|own| own.holding.owners.of(slot).shard == own.me);
            let is_arriving = self.arrivals.iter().any(|arrival| arrival.slots.contains(&slot));
            let is_kept = is_own || (is_arriving && !planted(Mutant::ClearsArriving));
            if !is_kept && !log.change_silently(turn, |tx| tx.clear_slot(slot, &mut budget)) {
                self.throttle.on_cleared(now);
                break;
            }
            self.leftovers.start += 1;
        }
        if !self.leftovers.is_empty() {
            self.due_at = Earliest::of(self.due_at, Some(self.throttle.next_clearing()));
        }
    }
}
