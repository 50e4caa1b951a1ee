//! Connects this node's users and scripts with those that all shards share (`shards/commons`). This module owns no
//! state.

use crate::{
    Node,
    client::{
        keeper::{Change, Keeper},
        state::Caller,
    },
};
use base::{
    probe::{Flaw, flawed},
    shards::{Layout, Roster, ShardId},
    time::Now,
};
use std::sync::Arc;

macro_rules! keeper {
    ($node:ident, $now:ident) => {
        $crate::client::keeper::Keeper {
            now: $now,
            accounts: &mut $node.clients.accounts,
            scripts: &mut $node.clients.scripts,
            replica: &mut $node.replica,
            peers: &mut $node.peers,
            settings: &mut $node.admin.observer.settings,
            stores_scripts: $node.capacity.disk.space.fullness
                < $crate::capacity::disk::Fullness::Full,
        }
    };
}
pub(crate) use keeper;

impl Node {
    /// Borrows the parts of the node that change users and scripts.
    pub(crate) fn keeper(&mut self, now: Now) -> Keeper<'_> {
        keeper!(self, now)
    }

    /// Whether the cluster has several shards, so that the leader of the first shard makes all changes to users and
    /// scripts.
    pub(crate) fn has_several_shards(&self) -> bool {
        self.clients.accounts.roster().is_some() || self.replica.store.strong.sharded().is_some()
    }

    /// Forwards a client's change to the leader of the first shard, which must make it.
    pub(crate) fn send_change(&mut self, now: Now, caller: Caller, change: Change) {
        self.ensure_shards();
        self.clients.accounts.changing.insert(caller.0);
        if let Some(shards) = &mut self.shards {
            shards.begin_change(now.mono, caller, change);
        }
    }

    /// On the leader of the first shard, makes the requested changes and logs the resulting users as a new roster. Must
    /// run before the turn of the strong databases, and before any other change to the plan.
    pub(crate) fn log_users(&mut self, now: Now) {
        self.read_changed_users(now);
        let logged = self.replica.store.strong.logged_layout().map(|(_, layout)| layout);
        let leads =
            |it: &&Arc<Layout>| it.me == ShardId::FIRST && self.strong.serving_term().is_some();
        let layout = logged.filter(leads).cloned();
        let Some(shards) = &mut self.shards else { return };
        if let Some(layout) = &layout {
            if !shards.is_roster_due(layout, &keeper!(self, now)) {
                return;
            }
            if layout.is_sharded() {
                keeper!(self, now).redo(&layout.plan.roster);
                self.read_changed_users(now);
            }
        }
        let Some(shards) = &mut self.shards else { return };
        let Some(roster) = shards.keep_house(layout.as_deref(), &mut keeper!(self, now)) else {
            return;
        };
        self.with_strong(now, |strong, turn| {
            strong.change_layout(turn, |last| {
                let mut next = last.filter(|last| last.plan.number + 1 == roster.number)?.clone();
                (next.plan.number, next.plan.roster) = (roster.number, Arc::new(roster));
                Some(next)
            });
        });
    }

    /// Adopts a newer roster, and answers the changes that are complete. Must run after the turn of the strong
    /// databases, which may have brought a new layout, and before any reply is sent.
    pub(crate) fn share_users(&mut self, now: Now) {
        let Some(shards) = &self.shards else { return };
        let has_tried_first = shards.has_tried_first();
        if let Some(roster) = shards.foreign_roster().filter(|it| self.is_news(it)).cloned() {
            self.follow_roster(now, &roster);
        }
        if has_tried_first {
            self.clients.accounts.admission.on_first_shard_tried();
        }
        if self.clients.accounts.is_stirred {
            keeper!(self, now).store_roster();
        }
        let Some(shards) = &mut self.shards else { return };
        for (caller, answer) in shards.run_commons(&mut keeper!(self, now)) {
            let (clients, _, copies) = &mut self.copies(now);
            clients.accounts.changing.remove(&caller.0);
            clients.waits.answer_when_replicated(caller, answer, copies);
        }
    }

    /// Handles a change to the record that stores the roster. The record comes from the replay at startup, or from a
    /// member whose roster may be older than this node's.
    pub(crate) fn read_roster(&mut self, now: Now) {
        let stored = keeper!(self, now).stored_roster();
        if let Some(roster) = stored.filter(|it| self.is_news(it) || flawed(Flaw::TakesOlderRoster))
        {
            let accounts = &mut self.clients.accounts;
            if accounts.roster().is_none() && !flawed(Flaw::StartsWithOldUsers) {
                accounts.admission.await_first_shard();
            }
            self.follow_roster(now, &Arc::new(roster));
        }
        keeper!(self, now).store_roster();
    }

    fn is_news(&self, roster: &Roster) -> bool {
        let own = self.clients.accounts.roster();
        own.is_none_or(|own| own.number < roster.number) && roster.is_whole()
    }

    fn follow_roster(&mut self, now: Now, roster: &Arc<Roster>) {
        keeper!(self, now).follow(roster, &mut self.clients.table);
        self.read_numbering();
        self.clients.enforce_rules(now, &mut self.strong, &self.admin.observer.feed);
        self.forget_closed();
    }
}
