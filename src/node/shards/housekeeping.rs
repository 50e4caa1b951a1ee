//! The work of a turn for the [users and scripts that all shards share](super::commons), before and after the strong
//! databases run.

use super::{commons::Commons, relay::Relay, state::Shards};
use crate::client::{
    keeper::{Change, Keeper},
    state::Caller,
};
use base::{
    shards::{Layout, Roster, ShardId},
    time::Instant,
};
use data::command::op::Answer;
use std::sync::Arc;

/// Before the strong databases run.
impl Shards {
    /// Makes the changes that connected nodes have requested, and returns the roster to log. `layout` is the last one
    /// in the log if this node leads the first shard, and otherwise `None`.
    pub(crate) fn keep_house(
        &mut self,
        layout: Option<&Layout>,
        keeper: &mut Keeper<'_>,
    ) -> Option<Roster> {
        let home = &mut self.commons.home;
        let Some(layout) = layout else {
            home.resign();
            return None;
        };
        home.serve(&mut self.guests, (&layout.plan, &self.timing), keeper);
        home.next_roster(&layout.plan, keeper)
    }

    /// Whether [`Shards::keep_house`] has anything to do at the leader. Must be called before that makes its changes.
    pub(crate) fn is_roster_due(&mut self, layout: &Layout, keeper: &Keeper<'_>) -> bool {
        self.commons.home.look(&layout.plan, keeper)
    }
}

/// After the strong databases have run.
impl Shards {
    /// Starts a change of users, scripts or settings that a client of this node has requested.
    pub(crate) fn begin_change(&mut self, now: Instant, caller: Caller, change: Change) {
        self.commons.branch.begin(now + self.timing.request, caller, change);
    }

    /// Returns the newest roster known to this node, or `None` on a member of the first shard.
    pub(crate) fn foreign_roster(&self) -> Option<&Arc<Roster>> {
        self.plan.as_ref().filter(|_| self.me() != ShardId::FIRST).map(|plan| &plan.roster)
    }

    /// Whether the leader of the first shard has sent its plan, or dialing has failed for all members of that shard.
    pub(crate) fn has_tried_first(&self) -> bool {
        self.relays.get(&ShardId::FIRST).is_some_and(|relay| match relay.term() {
            Some(_) => relay.holding.is_some(),
            None => relay.search.has_tried_all(),
        })
    }

    /// Advances the pending changes. Returns the finished ones, with their answers.
    pub(crate) fn run_commons(
        &mut self,
        keeper: &mut Keeper<'_>,
    ) -> Vec<(Caller, Answer<'static>)> {
        let Commons { home, branch } = &mut self.commons;
        if let Some(layout) = &self.layout {
            home.confirm(&mut self.guests, (&layout.plan.roster, &self.timing), keeper);
            self.guests.written.drain(..).for_each(|link| self.links.mark_dirty(link));
        }
        let (relay, roster) =
            (self.relays.get_mut(&ShardId::FIRST), self.plan.as_ref().map(|plan| &plan.roster));
        let over = branch.run(relay, (roster, &self.timing), keeper);
        let written = self.relays.get(&ShardId::FIRST).filter(|relay| !relay.output().is_empty());
        written.and_then(Relay::link).into_iter().for_each(|link| self.links.mark_dirty(link));
        over
    }
}
