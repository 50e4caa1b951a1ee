//! Connects this node's users and scripts with those that all shards share (`shards/catalog`). This module owns no
//! state.

use crate::{
    Node,
    accounts::catalog_writer::{CatalogWriter, Change},
    connections::state::Caller,
};
use base::{
    shards::{Catalog, ShardId, ShardState},
    time::Now,
};
use std::sync::Arc;

macro_rules! catalog_writer {
    ($node:ident, $now:ident) => {
        $crate::accounts::catalog_writer::CatalogWriter {
            now: $now,
            accounts: &mut $node.clients.accounts,

            replica: &mut $node.replica,
            settings: &mut $node.monitoring.observer.settings,
            fullness: $node.capacity.disk.space.fullness,
        }
    };
}
pub(crate) use catalog_writer;

impl Node {
    /// Borrows the parts of the node that change users and scripts.
    pub(crate) fn catalog_writer(&mut self, now: Now) -> CatalogWriter<'_> {
        catalog_writer!(self, now)
    }

    /// Whether the cluster has several shards, so that the leader of the first shard makes all changes to users and
    /// scripts.
    pub(crate) fn has_several_shards(&self) -> bool {
        self.clients.accounts.catalog().is_some() || self.replica.store.strong.sharded().is_some()
    }

    /// Forwards a client's change to the leader of the first shard, which must make it.
    pub(crate) fn send_change(&mut self, now: Now, caller: Caller, change: Change) {
        self.ensure_shards();
        self.clients.accounts.changing.insert(caller.0);
        if let Some(shards) = &mut self.shards {
            shards.begin_change(now.mono, caller, change);
        }
    }

    /// On the leader of the first shard, makes the requested changes and logs the resulting users as a new catalog.
    /// Must run before the turn of the strong databases, and before any other change to the assignment.
    pub(crate) fn log_users(&mut self, now: Now) {
        self.read_changed_users(now);
        let logged =
            self.replica.store.strong.logged_shard_state().map(|(_, shard_state)| shard_state);
        let leads =
            |it: &&Arc<ShardState>| it.me == ShardId::FIRST && self.strong.serving_term().is_some();
        let shard_state = logged.filter(leads).cloned();
        let Some(shards) = &mut self.shards else { return };
        if let Some(shard_state) = &shard_state {
            if !shards.is_catalog_due(shard_state, &catalog_writer!(self, now)) {
                return;
            }
            if shard_state.is_sharded() {
                catalog_writer!(self, now).redo(&shard_state.assignment.catalog);
                self.read_changed_users(now);
            }
            if self.logs_users() {
                self.log_user_queries(now, &shard_state.assignment.catalog);
            }
        }
        let Some(shards) = &mut self.shards else { return };
        let Some(catalog) =
            shards.serve_catalog_queries(shard_state.as_deref(), &mut catalog_writer!(self, now))
        else {
            return;
        };
        self.with_strong(now, |strong, turn| {
            strong.change_shard_state(turn, |last| {
                let mut next =
                    last.filter(|last| last.assignment.number + 1 == catalog.number)?.clone();
                (next.assignment.number, next.assignment.catalog) =
                    (catalog.number, Arc::new(catalog));
                Some(next)
            });
        });
    }

    /// Adopts a newer catalog, and answers the changes that are complete. Must run after the turn of the strong
    /// databases, which may have brought a new shard state, and before any reply is sent.
    pub(crate) fn share_users(&mut self, now: Now) {
        let Some(shards) = &self.shards else { return };
        let has_tried_first = shards.has_tried_first();
        if let Some(catalog) = shards.foreign_catalog().filter(|it| self.is_newer(it)).cloned() {
            self.follow_catalog(now, &catalog);
        } else if let Some(catalog) = shards.own_catalog()
            && catalog.users_stamp() > self.clients.accounts.logged.stamp()
        {
            // The log of this node is behind, or the first shard has started from older disks.
            self.follow_logged_users(now, Arc::new(catalog.users()));
        }
        if has_tried_first {
            self.clients.accounts.admission.on_first_shard_tried();
        }
        if self.clients.accounts.is_dirty {
            catalog_writer!(self, now).store_catalog();
        }
        let Some(shards) = &mut self.shards else { return };
        for (caller, answer) in shards.run_catalog_changes(&mut catalog_writer!(self, now)) {
            self.clients.accounts.changing.remove(&caller.0);
            self.answer_when_replicated(now, caller, answer);
        }
    }

    /// Handles a change to the record that stores the catalog. The record comes from the replay at startup, or from a
    /// member whose catalog may be older than this node's.
    pub(crate) fn read_catalog(&mut self, now: Now) {
        let stored = catalog_writer!(self, now).stored_catalog();
        if let Some(catalog) = stored.filter(|it| self.is_newer(it)) {
            let accounts = &mut self.clients.accounts;
            if accounts.catalog().is_none() {
                accounts.admission.await_first_shard();
            }
            self.follow_catalog(now, &Arc::new(catalog));
        }
        catalog_writer!(self, now).store_catalog();
    }

    fn is_newer(&self, catalog: &Catalog) -> bool {
        let own = self.clients.accounts.catalog();
        own.is_none_or(|own| own.number < catalog.number) && catalog.is_whole()
    }

    fn follow_catalog(&mut self, now: Now, catalog: &Arc<Catalog>) {
        catalog_writer!(self, now).follow(catalog, &mut self.clients.table);
        self.read_numbering();
        self.clients.enforce_rules(now, &mut self.strong, &self.monitoring.observer.monitors);
        self.forget_closed();
    }
}
