//! The work of a turn for the [users and scripts that all shards share](super::catalog), before and after the strong
//! databases run.

use super::{catalog::CatalogSync, shard_link::ShardLink, state::Shards};
use crate::{
    accounts::catalog_writer::{CatalogWriter, Change},
    connections::state::Caller,
};
use base::{
    shards::{Catalog, ShardId, ShardState},
    time::Instant,
};
use data::command::op::Answer;
use std::sync::Arc;

/// Before the strong databases run.
impl Shards {
    /// Makes the changes that connected nodes have requested, and returns the catalog to log. `shard_state` is the last
    /// one in the log if this node leads the first shard, and otherwise `None`.
    pub(crate) fn serve_catalog_queries(
        &mut self,
        shard_state: Option<&ShardState>,
        catalog_writer: &mut CatalogWriter<'_>,
    ) -> Option<Catalog> {
        let leader = &mut self.catalog_sync.leader;
        let Some(shard_state) = shard_state else {
            leader.resign();
            return None;
        };
        leader.serve(&mut self.origins, (&shard_state.assignment, &self.timing), catalog_writer);
        leader.next_catalog(&shard_state.assignment, catalog_writer)
    }

    /// Whether [`Shards::serve_catalog_queries`] has anything to do at the leader. Must be called before that makes its
    /// changes.
    pub(crate) fn is_catalog_due(
        &mut self,
        shard_state: &ShardState,
        catalog_writer: &CatalogWriter<'_>,
    ) -> bool {
        self.catalog_sync.leader.has_work(&shard_state.assignment, catalog_writer)
    }
}

/// After the strong databases have run.
impl Shards {
    /// Starts a change of users, scripts or settings that a client of this node has requested.
    pub(crate) fn begin_change(&mut self, now: Instant, caller: Caller, change: Change) {
        self.catalog_sync.client.begin(now + self.timing.request, caller, change);
    }

    /// Returns the newest catalog known to this node, or `None` on a member of the first shard.
    pub(crate) fn foreign_catalog(&self) -> Option<&Arc<Catalog>> {
        self.assignment
            .as_ref()
            .filter(|_| self.me() != ShardId::FIRST)
            .map(|assignment| &assignment.catalog)
    }

    /// Whether the leader of the first shard has sent its assignment, or dialing has failed for all members of that
    /// shard.
    pub(crate) fn has_tried_first(&self) -> bool {
        self.shard_links.get(&ShardId::FIRST).is_some_and(|shard_link| match shard_link.term() {
            Some(_) => shard_link.holding.is_some(),
            None => shard_link.search.has_tried_all(),
        })
    }

    /// Advances the pending changes. Returns the finished ones, with their answers.
    pub(crate) fn run_catalog_changes(
        &mut self,
        catalog_writer: &mut CatalogWriter<'_>,
    ) -> Vec<(Caller, Answer<'static>)> {
        let CatalogSync { leader, client } = &mut self.catalog_sync;
        if let Some(shard_state) = &self.shard_state {
            leader.confirm(
                &mut self.origins,
                (&shard_state.assignment.catalog, &self.timing),
                catalog_writer,
            );
            self.origins.written.drain(..).for_each(|link| self.links.mark_dirty(link));
        }
        let (shard_link, catalog) = (
            self.shard_links.get_mut(&ShardId::FIRST),
            self.assignment.as_ref().map(|assignment| &assignment.catalog),
        );
        let finished = client.run(shard_link, (catalog, &self.timing), catalog_writer);
        let written = self.shard_links.get(&ShardId::FIRST).and_then(ShardLink::link_with_output);
        written.into_iter().for_each(|link| self.links.mark_dirty(link));
        finished
    }
}
