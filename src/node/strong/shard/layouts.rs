//! How a leader changes the shard layout (what a shard has logged about shards), and where the other shard methods run
//! in a turn.

use super::moves::Stage;
use crate::strong::engine::{Engine, Turn};
use base::{
    probe::{Flaw, flawed},
    shards::Layout,
};
use data::tx::{Options, Tx};
use std::sync::Arc;

impl Engine {
    /// Returns the newest layout that is known to be committed.
    #[inline]
    pub(crate) fn committed_layout(&self) -> Option<&Arc<Layout>> {
        self.moves.committed.as_ref().map(|(_, layout)| layout)
    }

    /// Whether the committed layout is that of one shard among several.
    pub(crate) fn is_sharded(&self) -> bool {
        self.committed_layout().is_some_and(|layout| layout.is_sharded())
    }

    /// Logs the layout that `change` returns, if this node leads and the previous layout is committed.
    pub(crate) fn change_layout(
        &mut self,
        turn: &mut Turn<'_>,
        change: impl FnOnce(Option<&Layout>) -> Option<Layout>,
    ) {
        self.follow_log(turn);
        if self.may_change_layout(turn)
            && let Some(layout) = change(turn.tables.layout())
        {
            self.log_layout(turn, &layout);
            self.propose(turn.tables);
        }
    }

    fn may_move(&self) -> bool {
        self.leader_mode().is_some() && self.takes_writes()
    }

    pub(super) fn may_change_layout(&self, turn: &Turn<'_>) -> bool {
        self.has_committed_layout(turn) && !self.is_unsure(turn.tables)
    }

    /// Whether this node leads, and its log contains no uncommitted layout.
    pub(super) fn has_committed_layout(&self, turn: &Turn<'_>) -> bool {
        let logged = turn.tables.logged_layout();
        self.may_move()
            && logged.is_none_or(|(version, _)| *version <= self.applied.committed_version())
    }

    /// Logs a new layout. Blocked commands are run again, because their keys may have moved away, or may span several
    /// slots.
    pub(super) fn log_layout(&mut self, turn: &mut Turn<'_>, layout: &Layout) {
        self.with_tx(turn, |tx| tx.set_layout(layout));
        self.waits.run_all_again();
        self.work.is_left = true;
    }

    /// Runs `work` in a leader's transaction, for the changes of a slot move.
    pub(super) fn with_tx<T>(
        &mut self,
        turn: &mut Turn<'_>,
        work: impl FnOnce(&mut Tx<'_>) -> T,
    ) -> T {
        let mode = self.leader_mode().expect("only a leader moves slots");
        let options = Options::new(mode, turn.now.wall_ms);
        work(&mut Tx::new(turn.tables, &mut self.work.changes, turn.rng, options))
    }

    /// Returns the high half of the versions that this leader assigns.
    pub(super) fn high(&self, turn: &Turn<'_>) -> u64 {
        let lift = turn.tables.layout().map_or(0, |layout| layout.lift);
        ((self.applied.floor(self.raft.term()).to_bits() >> 64) as u64).saturating_add(lift)
    }

    /// Answers guests' inquiries and advances slot moves. Runs after the requests of a turn, so that clients come
    /// first.
    #[inline]
    pub(in crate::strong) fn serve_shards(&mut self, turn: &mut Turn<'_>, has_requests: bool) {
        if !self.guests.inquiries.is_empty() {
            self.answer_inquiries();
        }
        if turn.tables.layout().is_some() {
            self.moves.due_at = None;
            if has_requests {
                self.moves.throttle.on_requests(turn.now.mono);
            }
            self.follow_term(turn);
            if self.may_move() && !self.is_unsure(turn.tables) {
                self.take_arrivals(turn);
                self.depart(turn);
                self.clear_leftovers(turn);
            }
        }
    }

    /// Updates the shard state from the committed entries. Runs at the end of a turn, before Raft drops entries from
    /// memory.
    #[inline]
    pub(in crate::strong) fn settle_shards(&mut self, turn: &mut Turn<'_>) {
        self.release_owed();
        self.guests.tracked.follow(&self.raft, self.applied.committed().index);
        match self.applied.committed().index {
            last if turn.tables.layout().is_none()
                && self.moves.committed.is_none()
                && self.is_whole() =>
            {
                self.guests.backlog.pass(last)
            }
            last => self.guests.backlog.follow(turn.now.mono, &self.raft, last),
        }
        let Some((version, layout)) = turn.tables.logged_layout() else {
            // The tables may be loading a snapshot.
            self.settle_doubts(turn.tables);
            return self.follow_term(turn);
        };
        // A follower's tables contain only committed changes.
        let is_committed = *version <= self.applied.committed_version()
            || !self.is_whole()
            || flawed(Flaw::TellsUncommittedOwners);
        if is_committed && self.moves.committed.as_ref().is_none_or(|(known, _)| known != version) {
            self.moves.committed = Some((*version, Arc::clone(layout)));
            self.work.is_left = true;
        }
        self.settle_doubts(turn.tables);
        self.follow_term(turn);
        self.scan_entries(turn.tables);
    }

    #[inline]
    fn follow_term(&mut self, turn: &mut Turn<'_>) {
        if self.moves.term != self.led {
            (self.moves.term, self.moves.due_at) = (self.led, None);
            self.moves.departure.iter_mut().for_each(|departure| departure.stage = Stage::Broken);
            self.end_departure(turn.tables);
            self.moves.arrivals.clear();
            self.moves.refused.clear();
            // An earlier leader may have left keys over in any slot.
            self.moves.leftovers = 0..turn.tables.slots();
        }
    }

    /// Deletes the keys of slots that have moved away, or whose move has failed.
    fn clear_leftovers(&mut self, turn: &mut Turn<'_>) {
        let (now, mut budget) = (turn.now.mono, self.limits.checkpoint_slice);
        if !self.moves.leftovers.is_empty() && now < self.moves.throttle.next_clearing() {
            return self.moves.wake_at(self.moves.throttle.next_clearing());
        }
        while let Some(slot) = self.moves.leftovers.clone().next() {
            let is_own =
                turn.tables.layout().is_none_or(|own| own.holding.owners.of(slot).shard == own.me);
            let is_arriving =
                self.moves.arrivals.iter().any(|arrival| arrival.slots.contains(&slot));
            let is_kept = is_own || (is_arriving && !flawed(Flaw::ClearsArriving));
            if !is_kept && !self.with_tx(turn, |tx| tx.clear_slot(slot, &mut budget)) {
                self.moves.throttle.on_cleared(now);
                return self.moves.wake_at(self.moves.throttle.next_clearing());
            }
            self.moves.leftovers.start += 1;
        }
    }
}
