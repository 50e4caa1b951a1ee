//! A shard whose log may have been rolled back serves nothing until it has compared its layout with the other shards
//! (S11).
//!
//! All members can tell this from the log itself: the layout is *unsure* (unverified) if the shard's versions have
//! jumped since it was logged. Versions jump in a disaster recovery start, and a leader that finds its log rolled back
//! makes them jump. Any later layout ends this state.

use super::{
    doubts::{Certainty, Doubts, Setback},
    moves::Stage,
};
use crate::strong::engine::{Engine, Turn};
use base::{
    probe::{Flaw, flawed},
    record::Version,
    shards::Layout,
};
use data::store::strong::Tables;
use raft::{Mark, TERMS_SKIPPED, Term};
use std::sync::Arc;

/// Returns the layout that a leader logs to tell its members that their log was rolled back.
pub(crate) fn unsure(layout: Layout) -> Layout {
    Layout { lift: layout.lift.saturating_add(TERMS_SKIPPED), ..layout }
}

impl Engine {
    /// Whether this node serves no slot in any database, as of the last turn.
    #[inline]
    pub(crate) const fn is_held(&self) -> bool {
        self.moves.doubts.is_held
    }

    #[inline]
    pub(crate) const fn is_forgotten(&self) -> bool {
        self.moves.doubts.is_forgotten
    }

    pub(crate) const fn set_forgotten(&mut self, is_forgotten: bool) {
        self.moves.doubts.is_forgotten = is_forgotten;
    }

    pub(crate) const fn set_orphans(&mut self, has_orphans: bool) {
        self.moves.doubts.has_orphans = has_orphans;
    }

    /// Returns why this shard does not serve its slots, if it does not. Only a leader reports `Orphans`.
    pub(crate) fn setback(&self) -> Option<Setback> {
        match self.moves.doubts {
            Doubts { is_forgotten: true, .. } => Some(Setback::Forgotten),
            Doubts { is_unsure: true, .. } => Some(Setback::Unsure),
            Doubts { has_orphans, .. } => {
                (has_orphans && self.hosts().is_some()).then_some(Setback::Orphans)
            }
        }
    }

    /// Records that a disaster recovery start is about to elect a leader.
    pub(crate) fn on_disaster(&mut self, all_have_what_was_synced: bool) {
        let is_whole = all_have_what_was_synced || flawed(Flaw::ServesUnsure);
        self.moves.doubts.synced_in = is_whole.then(|| self.raft.term());
    }

    /// Like [`Engine::change_layout`], but also while the layout is unsure, and `review` may change any owner.
    pub(crate) fn review_layout(
        &mut self,
        turn: &mut Turn<'_>,
        review: impl FnOnce(Option<&Layout>, Certainty) -> Option<Layout>,
    ) {
        self.follow_log(turn);
        let synced = self.moves.doubts.synced_in.zip(turn.tables.logged_layout());
        let certainty = match synced.and_then(|(term, logged)| self.age(logged, term)) {
            _ if !self.is_unsure(turn.tables) => Certainty::Sure,
            Some(..TERMS_SKIPPED) => Certainty::Synced,
            Some(_) | None => Certainty::Unsure,
        };
        if self.has_committed_layout(turn)
            && let Some(layout) = review(turn.tables.layout(), certainty)
        {
            self.moves.departure.iter_mut().for_each(|departure| departure.stage = Stage::Broken);
            self.moves.leftovers = 0..turn.tables.slots();
            self.log_layout(turn, &layout);
            self.propose(turn.tables);
        }
    }

    #[inline]
    pub(in crate::strong) fn is_unsure(&self, tables: &Tables) -> bool {
        tables.logged_layout().is_some_and(|logged| self.has_leapt_since(logged))
    }

    /// Updates at the end of a turn whether this node may serve slots. Databases 1 and 2 use the committed layout, so
    /// they wait for it.
    #[inline]
    pub(super) fn settle_doubts(&mut self, tables: &Tables) {
        let is_awaited = tables.layout().is_some_and(|layout| match &self.moves.committed {
            // This node is about to take part in the election that makes the versions jump.
            _ if self.raft.promise().mark == Mark::Accepted => true,
            Some(committed) => self.has_leapt_since(committed),
            None => layout.is_sharded() && !flawed(Flaw::WritesWhileJoining),
        });
        let (is_unsure, doubts) = (self.is_unsure(tables), &mut self.moves.doubts);
        (doubts.is_unsure, doubts.is_held) =
            (is_unsure, is_unsure || is_awaited || doubts.is_forgotten);
    }

    fn has_leapt_since(&self, logged: &(Version, Arc<Layout>)) -> bool {
        self.age(logged, self.raft.term()) >= Some(TERMS_SKIPPED)
    }

    /// Returns by how much the high half of the versions in `term` exceeds that of the layout's version.
    fn age(&self, (version, layout): &(Version, Arc<Layout>), term: Term) -> Option<u64> {
        let high = |version: Version| (version.to_bits() >> 64) as u64;
        high(self.applied.floor(term)).saturating_add(layout.lift).checked_sub(high(*version))
    }
}
