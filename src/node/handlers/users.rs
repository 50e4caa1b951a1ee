//! Connects this node's users with those in the log (`docs/internals/users.md`). This module owns no state.

use crate::{
    LinkId, Node, Proof,
    accounts::catalog_writer::Change,
    client::user_changes::{NOT_READY, Spread},
    commands::{NOT_ALONE, finish_config_set},
    conn::{After, Submission},
    connections::state::Caller,
};
use base::{
    probe::{Mutant, planted},
    proto::{Stored, Style},
    protocol::Feature,
    record::Version,
    shards::Catalog,
    time::Now,
};
use data::{
    acl::{DEFAULT_USER, Edit},
    command::{Spec, op::Answer},
    tx::{Context, UserRequest},
};
use std::sync::Arc;

const NO_MAJORITY: &str = "NOREPLICAS a change of users needs a majority; nothing changed";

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

/// At the client's node.
impl Node {
    /// Whether changes of users go through the log. While a member has protocol 19, they are written as records.
    pub(crate) fn logs_users(&self) -> bool {
        let is_converted = self.clients.accounts.logged.stamp() > 0
            || self.replica.store.strong.users().catalog.number > 0;
        is_converted
            || (self.cluster.all_have(Feature::LoggedUsers) && !planted(Mutant::UsersOutsideLog))
    }

    /// Starts a change of users. `config_set` is a CONFIG SET whose other parameters take effect only with the change.
    pub(crate) fn change_users(
        &mut self,
        now: Now,
        caller: Caller,
        edit: Edit,
        config_set: Option<Stored>,
    ) {
        if self.clients.table.get(caller.0).is_some_and(|it| it.proof == Some(Proof::Feeder)) {
            self.standby.copied_edit = Some(edit.clone());
        }
        if self.has_several_shards() {
            return self.send_change(now, caller, Change::Users(edit));
        }
        let answer = if let Some(refusal) = self.clients.accounts.unmet_refusal() {
            refusal
        } else if self.logs_users() {
            let until = now.mono + self.setup.timing.request;
            return self.clients.user_changes.begin(caller, edit, config_set, until);
        } else if self.peers.have_quorum() {
            catalog_writer!(self, now).carry_out(&Change::Users(edit))
        } else {
            Answer::Error(NO_MAJORITY.into())
        };
        if let Some(request) = config_set.filter(|_| answer == Answer::Ok) {
            finish_config_set(self, now, caller.0, request.get(0));
        }
        self.answer_when_replicated(now, caller, answer);
    }

    /// Passes the changes of this node's clients to the strong engine. The first change brings the users of this node's
    /// records into the log, so it waits until no connected member has other records (U3).
    #[cold]
    pub(crate) fn submit_user_changes(&mut self, now: Now) {
        self.read_changed_users(now);
        let accounts = &self.clients.accounts;
        let is_ready = if accounts.logged.stamp() == 0 {
            self.peers.have_quorum() && accounts.agrees_with(&self.peers)
        } else {
            !accounts.logged.resets(accounts.logged.users())
        };
        if !is_ready {
            return;
        }
        for ((link, ticket), edit) in self.clients.user_changes.take_unsent() {
            let words = self.user_request(now, edit).encode();
            let args = words.get(0);
            let (Ok(called), Some(client)) = (Spec::of(args), self.clients.table.get(link)) else {
                continue;
            };
            let context = &Context {
                style: Style::Resp,
                credentials: self.clients.accounts.credentials(client),
                ..client.connection.strong.context.clone()
            };
            let submission = Submission {
                called,
                args,
                more: &[],
                may_write: true,
                transaction: None,
                scripts: &[],
                context,
                readonly: false,
                is_tracked: false,
                ticket,
                after: After::Users,
            };
            self.strong.submit_user_request(now.mono, link, &submission);
        }
    }

    /// Handles the leader's reply to a [`UserRequest`].
    #[cold]
    pub(crate) fn on_user_reply(&mut self, now: Now, link: LinkId, answer: &Answer<'_>) {
        let changes = &mut self.clients.user_changes;
        let config_set = changes.take_config_set(link);
        if let Answer::List(results) = answer
            && let [Answer::Integer(stamp), Answer::Integer(count)] = results[..]
        {
            let until = now.mono + self.setup.timing.request;
            changes.on_committed(link, stamp as u64, count as usize, until);
            if let Some(request) = config_set {
                finish_config_set(self, now, link, request.get(0));
            }
            return;
        }
        let Some((caller, edit)) = changes.remove(link) else { return };
        match answer {
            Answer::Nil if config_set.is_some() => {
                self.clients.table.reply(caller, |reply| reply.error(NOT_ALONE))
            }
            Answer::Nil => self.send_change(now, caller, Change::Users(edit)),
            error => self.clients.table.reply(caller, |reply| error.write(reply)),
        }
    }

    #[cold]
    pub(crate) fn answer_user_changes(&mut self, now: Now) {
        let clients = &mut self.clients;
        let spread = Spread {
            stamp: clients.accounts.logged.stamp(),
            is_at_connected_peers: clients.accounts.agrees_with(&self.peers),
        };
        let (time, log) = ((now.mono, &self.setup.timing), &self.replica.group_commit);
        clients.user_changes.run(time, spread, log, &mut clients.table);
    }

    fn user_request(&mut self, now: Now, edit: Edit) -> UserRequest {
        let accounts = &self.clients.accounts;
        UserRequest {
            is_copied: self.standby.copied_edit.take_if(|copied| *copied == edit).is_some(),
            edit,
            requested: Version::at_unix_ms(now.wall_ms, self.members.me()),
            by_certificate: accounts.access.asks_certificates,
            known: accounts.unlogged_users(&self.replica.store),
        }
    }
}

/// At the leader.
impl Node {
    /// Logs what this node knows and the log lacks: users that a disaster has removed from the log, or a reset of the
    /// default user. Must run before the requests of a turn.
    pub(crate) fn complete_logged_users(&mut self, now: Now) {
        let (copy, logged) = (&self.clients.accounts.logged, self.replica.store.strong.users());
        let is_due = logged.catalog.number < copy.stamp() || copy.resets(&logged.catalog);
        if !is_due || !self.strong.takes_writes() {
            return;
        }
        let (copy, requested) = (copy.clone(), Version::at_unix_ms(now.wall_ms, self.members.me()));
        self.with_strong(now, |strong, turn| {
            strong.change_users(turn, |tx| {
                if tx.users().number < copy.stamp() {
                    tx.set_users(copy.users());
                }
                if copy.resets(tx.users()) {
                    tx.update_users(&[(DEFAULT_USER, None)], requested);
                }
            })
        });
    }

    /// On the leader of the first shard, logs the changes of users that nodes of all shards have sent. `catalog` is the
    /// last one in the log.
    pub(crate) fn log_user_queries(&mut self, now: Now, catalog: &Catalog) {
        while let Some((query, edit)) = self.shards.as_mut().and_then(|it| it.poll_user_query()) {
            let request = self.user_request(now, edit);
            let is_ready = self.replica.store.strong.users().catalog.number > 0
                || catalog_writer!(self, now).has_all_of(catalog);
            let mut result = None;
            if is_ready {
                result = self.with_strong(now, |strong, turn| {
                    strong.change_users(turn, |tx| request.run(tx))
                });
            }
            let (stamp, answer) = match result.unwrap_or_else(|| Err(NOT_READY.into())) {
                Ok((stamp, count)) => (stamp, request.edit.answer(count)),
                Err(error) => (0, Answer::Error(error.into())),
            };
            if let Some(shards) = &mut self.shards {
                shards.on_users_logged(now.mono, query, stamp, answer);
            }
        }
    }
}

/// At every member.
impl Node {
    /// Applies newly committed users. Must run after the turn of the strong databases, and before any reply is sent. A
    /// node that does not vote relies on the record instead, because its log may come from a removed member (M11).
    #[inline]
    pub(crate) fn follow_committed_users(&mut self, now: Now) {
        let (tables, own) = (&self.replica.store.strong, self.clients.accounts.logged.stamp());
        let logged = &tables.users().catalog;
        if (own == 0 && logged.number == 0) || !self.votes() {
            return;
        }
        if logged.number > own && self.strong.has_committed_users(tables) {
            self.follow_logged_users(now, Arc::clone(logged));
        }
        self.clients.accounts.logged.store(now, &mut self.replica);
    }

    pub(crate) fn follow_logged_users(&mut self, now: Now, users: Arc<Catalog>) {
        let (clients, observer) = (&mut self.clients, &mut self.monitoring.observer);
        clients.accounts.follow_logged(now, users, &self.replica, &mut clients.table);
        observer.settings.has_password = clients.accounts.has_password();
        clients.enforce_rules(now, &mut self.strong, &observer.monitors);
        self.forget_closed();
    }
}
