//! Connects the clients, databases 1 and 2, and the links to other shards. This module owns no state.

use crate::{
    Node,
    ctx::ctx,
    peers::Service,
    shards::levels::{Levels, LevelsContext},
};
use base::{shards::Layout, time::Now};

impl Node {
    /// Called when this node's disk or a peer shows that the cluster has shards. The node may not have the layout yet.
    pub(crate) fn expect_shards(&mut self) {
        self.ensure_shards();
        self.levels.iter_mut().for_each(|levels| levels.warn());
    }

    /// Runs the shard logic of databases 1 and 2 before the databases do their work of this turn. Logs the layout
    /// change that it asks for, if any.
    pub(crate) fn begin_turn_of_levels(&mut self, now: Now) {
        if self.shards.as_mut().is_some_and(|shards| shards.take_held_up()) {
            self.postpone_for_any_node(now);
        }
        let Some(next) = self.with_levels(now, Levels::begin_turn).flatten() else { return };
        let Some(committed) = self.strong.committed_layout().cloned() else { return };
        self.with_strong(now, |strong, turn| {
            strong.change_layout(turn, |layout| {
                // The change was decided from `committed`, and may be wrong under a later plan (S3).
                let is_current = |layout: &&Layout| {
                    layout.holding.levels == committed.holding.levels
                        && layout.plan.number == committed.plan.number
                };
                let mut layout = layout.filter(is_current)?.clone();
                layout.holding.levels = next;
                Some(layout)
            });
        });
    }

    /// Runs the shard logic of databases 1 and 2 after the databases have done their work of this turn, and delivers
    /// its replies.
    pub(crate) fn end_turn_of_levels(&mut self, now: Now) {
        self.with_levels(now, Levels::end_turn);
        let has_shards = self.levels.as_ref().is_some_and(|levels| levels.has_shards());
        if std::mem::replace(&mut self.peers.has_shards, has_shards) != has_shards {
            self.peers.iter_mut().for_each(|peer| peer.users.sent = None);
            self.clients.accounts.send_users_report(&mut self.peers);
        }
        while let Some((origin, answer)) =
            self.levels.as_mut().and_then(|levels| levels.poll_answer())
        {
            self.deliver_answer(now, origin, answer);
        }
    }

    fn with_levels<T>(
        &mut self,
        now: Now,
        work: impl FnOnce(&mut Levels, &mut LevelsContext<'_>) -> T,
    ) -> Option<T> {
        let is_fit =
            self.votes() && self.strong.has_all_keys() && self.peers.service == Service::Full;
        let ((count, size), limits) = (self.quorum.load(), &self.setup.limits);
        let is_busy =
            self.is_log_full() || count > limits.requests_max || size > limits.requests_size_max;
        let levels = self.levels.as_deref_mut()?;
        levels.follow(self.strong.committed_layout(), is_fit, self.strong.is_held());
        let context = &mut LevelsContext {
            ctx: ctx!(self, now),
            shards: self.shards.as_deref_mut()?,
            quorum: &mut self.quorum,
            strong: &mut self.strong,
            clients: &mut self.clients.table,
            has_long_write: self.clients.background.writes_to_copy(),
            capacity: &mut self.capacity,
            members: &self.members,
            settings: &self.admin.observer.settings,
            is_busy,
            stops: self.stopping.draining.is_some(),
        };
        Some(work(levels, context))
    }
}
