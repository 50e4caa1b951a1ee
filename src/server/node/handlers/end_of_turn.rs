//! What a node does in a turn besides handling its inputs: running timers, and the steps that end the turn.
//!
//! This module owns no state. It calls the components in order, and passes each one what it needs from the others.

use crate::{
    Node,
    admin::{info::Process, script_info::ScriptInfo},
    client,
    client::{Clients, strong::Continuation},
};
use base::{
    buffer::move_bytes,
    hint::rarely,
    probe::{Hook, Mutant, planted, reached},
    record::Db,
    shards::USERS_KEY,
    time::{Earliest, Instant, Now, Stopwatch},
};
use capacity::{Cache, Candidate, disk::Fullness, index_limits, missing_index_limits};
use clients::{
    accounts::{catalog_writer::CATALOG, logged::RESET_KEY},
    connections::{Input, state::Client},
    refusal::Refusal,
    replicas::standby_limits,
};
use data::{
    command::{
        Spec,
        op::{self, Op},
        parameters::Settings,
    },
    store::Databases,
};
use leaderless::Outcome;
use peers::Service;
use raft::DataLoss;
use strong::{Engine, Turn};

const NO_MAJORITY: &str = "no majority answered in time";
const DIVERGED: &str = "the logs have diverged, and STATUS says what to do";

/// The end of a turn, and timers.
impl Node {
    /// Reports a reading of the monotonic clock that was taken after the last socket of this turn was read. Read
    /// leases, CLIENT PAUSE and the deadlines of relayed writes rely on it, because the process may have been frozen
    /// since the turn began. A driver whose time stands still during a turn need not call this.
    #[inline]
    pub fn handle_inputs_received(&mut self, at: Instant) {
        self.strong.raft_mut().on_inputs_received(at);
        self.quorum.on_inputs_received(at);
        self.clients.client_pause.on_inputs_received(at);
    }

    /// Runs after all inputs of a turn, and sends all the messages that its requests need at once. Part of
    /// [`crate::turn::finish_turn`].
    ///
    /// Each phase uses the results of those before it. So a request that needs no other node and no sync is answered in
    /// the turn in which it has arrived, and no frame waits for a further turn.
    pub fn end_inputs(&mut self, now: Now) {
        let now = self.wall_clock.read(now);
        self.update_status(now);
        if rarely(self.clients.late_hang_ups.has_clients()) {
            self.abandon_late_clients();
        }
        self.run_databases(now);
        self.run_waiting_requests(now);
        self.run_kills(now);
        self.update_accounts(now);
        self.watch_state(now);
        self.deliver_answers(now);
        self.end_turn_of_clients(now);
        if rarely(self.tables.spilling.file().is_some()) {
            self.end_turn_of_spilling();
        }
        self.maybe_share_memory(now);
        self.send_frames(now);
        self.count_script_calls(now);
        self.peers.logs.note(now, &mut self.group_commit, false);
    }

    /// Decides what this node may do in this turn: whether its disk has room, whether it votes, and who the members
    /// are.
    fn update_status(&mut self, now: Now) {
        self.monitoring.observer.on_turn(now);
        self.schedule_checkpoint(now);
        let databases = Databases::of(&self.replica.store, &self.tables);
        let (log, raft) = (&self.group_commit, self.strong.raft());
        self.capacity.disk.watch(now, databases, log, raft, &mut self.checkpoint);
        self.maybe_start_voting(now);
        if rarely(self.membership.due_at.is_some()) {
            self.run_membership(now);
        }
    }

    /// Runs the requests of this turn. Relays, evictions and other shards come first, because they add requests.
    fn run_databases(&mut self, now: Now) {
        if rarely(self.peers.service != Service::Full) {
            self.run_relays(now);
        }
        let may_evict = self.settings().memory_max > 0
            || self.capacity.is_near_limit
            || self.capacity.eviction.due_at.is_some()
            || self.capacity.reclaim.has_target();
        if rarely(may_evict) {
            self.evict(now);
        }
        if rarely(self.levels.is_some()) {
            self.begin_turn_of_levels(now);
        }
        if rarely(!self.votes()) {
            self.merge_logs(now);
        }
        self.end_turn_of_strong(now);
        if rarely(!self.quorum.is_idle()) {
            self.with_quorum(|quorum, replica, log| quorum.end_turn(now, replica, log));
        }
        self.gc.sweeper.maybe_whole(now, &mut self.replica, &mut self.group_commit);
        self.run_recovery(now);
    }

    /// Applies changed users before any reply is sent, so that no client of a deleted user gets another one.
    fn update_accounts(&mut self, now: Now) {
        if rarely(self.replica.has_changed_users()) {
            self.read_changed_users(now);
        }
        self.run_admission(now);
        if rarely(self.numbering.is_pending()) {
            self.settle_numbering(now);
        }
        if rarely(!self.clients.user_changes.is_empty()) {
            self.answer_user_changes(now);
        }
    }

    /// Notes whether there is a leader, whether the replica is complete, and whether values will expire.
    fn watch_state(&mut self, now: Now) {
        let Self { monitoring, cluster, peers, replica, strong, tables, .. } = self;
        monitoring.watch_leader(now.mono, strong, peers);
        monitoring.watch_indexes(strong, tables);
        monitoring.watch_replica(cluster.is_lost(), cluster.votes(), peers, replica, strong);
        self.gc.sweeper.expect_expiry(now.mono, &self.replica.store);
    }

    /// Delivers the answers of the weaker databases. Those of the quorum database may complete a request of another
    /// shard.
    fn deliver_answers(&mut self, now: Now) {
        if rarely(self.quorum.has_outcomes()) {
            self.deliver_outcomes(now);
        }
        if rarely(self.levels.is_some()) {
            self.end_turn_of_levels(now);
        }
    }

    fn deliver_outcomes(&mut self, now: Now) {
        for (origin, outcome) in self.quorum.take_outcomes() {
            let answer = match outcome {
                Outcome::Answer(answer) => answer,
                Outcome::Refused { why, is_read } => Refusal::of(&self.cluster, why).reply(is_read),
            };
            self.deliver_answer(now, origin, answer);
        }
    }

    /// Serves the sentinel port and the cluster port, and enforces the limits on what all clients have buffered.
    fn end_turn_of_clients(&mut self, now: Now) {
        if rarely(self.sentinel.is_some()) {
            self.run_sentinel(now);
        }
        if rarely(self.cluster_port.is_some()) {
            self.run_cluster_port(now);
        }
        self.clients.table.end_turn(now, &mut self.monitoring);
        if rarely(!self.clients.roles.is_idle(self.raft().leader(), self.members.me())) {
            self.close_clients_of_outdated_role(now);
        }
        self.forget_closed();
        while let Some(excerpt) =
            self.clients.table.poll_dropped().or_else(|| self.strong.sessions.dropped.pop())
        {
            std::hint::cold_path();
            excerpt.discard(&mut self.tables);
        }
    }

    /// Adds the commands that scripts have called in this turn to the statistics and to MONITOR, and their denials to
    /// ACL LOG.
    fn count_script_calls(&mut self, now: Now) {
        let (lua, observer) = (&mut self.strong.lua, &mut self.monitoring.observer);
        for (called, nanos) in lua.take_calls() {
            observer.count(called, None);
            observer.time(called, &[nanos]);
        }
        for denial in lua.end_turn() {
            std::hint::cold_path();
            // The client may be connected to another node, so no client info is recorded.
            observer.deny(now, denial, String::new());
        }
        if rarely(observer.monitors.is_on()) {
            for (db, request) in lua.take_monitored() {
                if let Ok(called) = Spec::of(request.get(0)) {
                    observer.monitors.note(now, (db.into(), "lua"), called, request.get(0));
                }
            }
            self.clients.table.feed_monitors(&mut self.monitoring);
            self.forget_closed();
        }
    }

    pub(crate) fn run_timers(&mut self, now: Now) {
        self.run_link_timers(now);
        self.wall_clock.check(now.mono);
        self.replica.set_clock_refusal(self.wall_clock.refusal());
        self.watch_stalls(now);
        self.clients.close_overdue(now, &mut self.monitoring.stats);
        let is_full = self.is_log_backed_up() || self.holds_clients();
        let monitors = &self.monitoring.observer.monitors;
        self.clients.close_idle(now, self.setup.settings.idle_seconds, is_full, monitors);
        self.forget_closed();
        self.clients.pauses.look(now, is_full, &mut self.clients.table);
        self.maybe_end_wind_down(now);
        if self.stopping.draining.is_some_and(|until| until <= now.mono) {
            self.stopping.overdue = true;
        }
    }

    /// Returns when [`Node::run_timers`] next has work. Called after each turn.
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        self.peers.note_timers(&self.links, &self.replica, &self.setup.timing, &mut due);
        due.rare(self.cluster.poll_timeout());
        due.rare(self.membership.due_at);
        due.rare(self.failover.next_timer());
        due.maybe(self.gc.next_timer());
        due.rare(self.checkpoint.next_timer(self.group_commit.logged()));
        self.clients.note_timers(&mut due);
        due.rare(self.clients.idle_check.next_timer(self.settings().idle_seconds));
        due.rare(self.stopping.draining.filter(|_| !self.stopping.overdue));
        due.rare(self.stopping.wind_down.map(|wind_down| wind_down.next_timer()));
        due.maybe(self.strong.next_timer());
        due.rare(self.dumps.as_ref().and_then(|_| self.next_dump_timer()));
        due.rare(self.shards.as_ref().and_then(|shards| shards.next_timer()));
        due.rare(self.levels.as_ref().and_then(|levels| levels.next_timer()));
        due.rare(self.quorum.next_deadline());
        due.rare(self.capacity.eviction.due_at);
        due.rare(self.capacity.watch.next_at);
        due.rare(self.sentinel.as_ref().and_then(|sentinel| sentinel.next_timer()));
        due.rare(self.cluster_port.as_ref().and_then(|port| port.next_timer()));
        due.get()
    }

    pub(crate) fn tick(&mut self, now: Now) {
        let timeout = self.setup.timing.silence;
        let obstacle = self.cluster.obstacle().filter(|_| !self.is_too_small());
        let obstacle = obstacle.map(|advice| advice.to_string());
        self.monitoring.observer.reach.log_obstacle(now.mono, obstacle, timeout);
        self.maybe_join_repair(now);
        let is_stopping = self.stopping.draining.is_some();
        if self.votes() && !is_stopping && !self.capacity.disk.is_cut_off && !self.is_too_small() {
            self.monitoring.observer.reach.look(now.mono, &self.members, &self.peers, timeout);
        }
        self.with_leaderless(|replica, log, quorum, gc, _| {
            gc.run(now, replica, log, quorum, is_stopping);
            quorum.expire(now, replica, log);
        });
    }
}

/// Clients, and eviction.
impl Node {
    /// Whether a client or a background job can continue immediately.
    pub(crate) fn can_resume_clients(&self) -> bool {
        let table = &self.clients.table;
        let can_resume =
            !table.resumable().is_empty() || self.clients.accounts.scripts.has_waiting();
        let may = || {
            !self.holds_clients()
                || table.resumable().iter().any(|link| self.may_pass_others(*link))
        };
        (rarely(can_resume) && may()) || self.can_run_background()
    }

    /// Resumes the clients that have read enough of their replies.
    pub(crate) fn resume_clients(&mut self, now: Now) {
        self.resume_those(now, |_| true);
    }

    /// Continues the transactions that wait for nothing but the next turn. Returns whether there are any, in which case
    /// [`Node::end_inputs`] must be called again. Part of [`crate::turn::finish_turn`].
    ///
    /// WATCH runs in a batch of its own, and the requests behind it wait for its reply. If each of these steps took a
    /// turn, the replies to a pipeline with a transaction would be sent in several parts.
    #[inline]
    pub(crate) fn continue_transactions(&mut self, now: Now) -> bool {
        let may_have_any =
            !self.clients.table.resumable().is_empty() || self.strong.sessions.has_next_watch();
        if !rarely(may_have_any) {
            return false;
        }
        // A turn that has used up its budget, or has run a slow request, is long enough.
        if self.strong.has_work_left() || self.monitoring.observer.delays.turns.current > 0 {
            return false;
        }
        let now = self.wall_clock.read(now);
        let has_resumed =
            self.resume_those(now, |client| !client.connection.strong.watched.is_empty());
        let continues = has_resumed || self.strong.sessions.has_next_watch();
        if continues {
            // The requests that run next may be slow, so their time is measured like that of a turn.
            self.begin_turn(now);
        }
        continues
    }

    /// Resumes the resumable clients for which `is_wanted` is true. Returns whether it has resumed any.
    fn resume_those(&mut self, now: Now, is_wanted: fn(&Client) -> bool) -> bool {
        let mut has_resumed = false;
        for _ in 0..self.clients.table.resumable().len() {
            let Some(link) = self.clients.table.poll_resumable() else { break };
            // Resuming all of them at once could produce a batch that is too large for the log.
            let is_held = self.holds_clients() && !self.may_pass_others(link);
            if is_held || !self.clients.table.get(link).is_none_or(is_wanted) {
                self.clients.table.wake(link);
            } else {
                self.run_client(now, link, Input::Resume);
                has_resumed = true;
            }
        }
        has_resumed
    }

    pub(crate) fn resume_scripts(&mut self, now: Now) {
        loop {
            let may = !self.strong.lua.is_busy() && !self.holds_clients();
            let Some(link) = self.clients.accounts.scripts.poll_waiting(may) else { break };
            self.run_client(now, link, Input::Resume);
        }
    }

    #[inline]
    fn can_run_background(&self) -> bool {
        let is_durable = |batch| self.group_commit.is_durable(batch);
        rarely(self.clients.background.is_ready(is_durable))
            && !self.is_log_backed_up()
            && !self.is_crowded()
    }

    pub(crate) fn run_background(&mut self, now: Now) {
        if !self.can_run_background() {
            return;
        }
        let mut watch = Stopwatch::start(self.strong.hooks.clock);
        let meter = &self.meter();
        let Clients { background, table, .. } = &mut self.clients;
        let link = background.next_client(|batch| self.group_commit.is_durable(batch));
        if let Some(slice) =
            background.run(now.wall_ms, &self.replica, &self.group_commit, table, meter)
        {
            self.submit_slice(now, slice);
        }
        let observer = &mut self.monitoring.observer;
        if let Some(link) = link
            && let Some((_, nanos)) = observer.unfinished.get_mut(&link)
        {
            *nanos += watch.lap().unwrap_or(0);
            if let Some(client) = self.clients.table.get(link)
                && !self.clients.background.has(link)
            {
                observer.on_finished(now, link, client.for_slow_log());
            }
        }
    }

    /// Evicts keys until the data fits the memory limit, or the eviction budget of this turn is used up.
    pub(crate) fn evict(&mut self, now: Now) {
        if self.capacity.budget.members.is_too_small() || self.awaits_peer_spill() {
            self.capacity.eviction.due_at = None;
            return;
        }
        let databases = Databases::of(&self.replica.store, &self.tables);
        let own = &self.capacity.reclaim.applied_to(self.setup.settings);
        if let Some(limit) = self.capacity.lowest.poll_unsent(now.mono, databases, own)
            && self.raft().leader().is_some_and(|leader| self.follows_policy_reports(leader))
        {
            self.strong.replicator.send_memory_limit(limit, own.policy_in_force());
        }
        if self.clients.client_pause.is_on() {
            self.capacity.eviction.due_at = None;
            return;
        }
        let settings =
            &self.capacity.reclaim.applied_to(self.capacity.lowest.applied_to(now.mono, own));
        if !self.capacity.eviction.begin(now, databases, settings) {
            return;
        }
        while let Some((Candidate { db, strong_db, key, .. }, size)) =
            self.next_victim(now, settings)
        {
            let is_evicted = match db {
                Db::STRONG => {
                    self.with_strong(now, |it, turn| it.writer(turn).evict(strong_db, &key))
                }
                Db::QUORUM => {
                    let key_hash = self.tables.keys.hash(&key);
                    let origin = self.capacity.eviction.expect_answer(key_hash, size, settings);
                    let delete = Op::new(&key, op::Action::Delete);
                    self.with_quorum(|quorum, replica, log| {
                        quorum.submit(now, replica, log, origin, &delete)
                    });
                    false
                }
                _ => self.replica.delete(now, &mut self.group_commit, db, &key).is_some(),
            };
            self.capacity.eviction.evicted += u64::from(is_evicted);
        }
        self.strong.replicator.log.propose(&self.tables);
    }

    fn next_victim(&mut self, now: Now, settings: &Settings) -> Option<(Candidate, u32)> {
        let cache = Cache {
            databases: Databases::of(&self.replica.store, &self.tables),
            settings,
            usage: &self.capacity.usage,
            peers: &self.peers,
            is_clock_wrong: self.wall_clock.is_wrong(),
            quorum: self.members.quorum(),
            is_held_up: self.is_log_full() || self.capacity.disk.is_stalled(),
            takes_strong: self.strong.log().takes_writes()
                && !self.tables.metadata.following().is_on(),
            moving: self.levels.as_ref().and_then(|levels| levels.moving()),
            takes_quorum: self.votes() && !self.is_crowded(),
        };
        self.capacity.eviction.next_victim(now, &cache)
    }

    pub(crate) fn read_changed_users(&mut self, now: Now) {
        let changed = self.replica.take_changed_users();
        if !changed.is_empty() {
            let has_catalog = changed.iter().any(|key| **key == *CATALOG);
            if changed.iter().any(|key| [USERS_KEY, RESET_KEY].contains(&&**key)) {
                let users = self.clients.accounts.logged.read_records(&self.replica.store);
                self.follow_logged_users(now, users);
            }
            let settings = &mut self.setup.settings;
            self.clients.read_changed(now, changed, &self.replica, &self.wall_clock, settings);
            if has_catalog {
                self.read_catalog(now);
            }
            self.read_numbering();
            self.clients.enforce_rules(now, &mut self.strong, &self.monitoring.observer.monitors);
            self.forget_closed();
        }
    }

    pub(crate) fn run_admission(&mut self, now: Now) {
        let (votes, is_first) = (self.votes(), self.configuration().is_first());
        let Clients { accounts, table, .. } = &mut self.clients;
        if rarely(accounts.admission.awaits_acl_file) {
            accounts.admission.awaits_acl_file = accounts.awaits_acl_file(self.members.me());
            if accounts.admission.awaits_acl_file
                && accounts.acl_files.is_replacing(&accounts.logged)
            {
                // However slow the disk is, no user may log in who is about to be deleted.
                accounts.admission.postpone(now.mono);
            }
        }
        let data = accounts.own_data(votes, &self.cluster, is_first);
        let (replica, log) = (&mut self.replica, &mut self.group_commit);
        if rarely(accounts.admit(now, data, replica, log, &mut self.peers, table)) {
            self.read_changed_users(now);
        }
        self.clients.accounts.send_users_report(&mut self.peers);
    }
}

/// The strong databases.
impl Node {
    /// See [`strong::Replicator::set_data_loss`].
    pub(crate) fn set_data_loss(&mut self, now: Now, data_loss: DataLoss) {
        self.with_strong(now, |strong, turn| strong.replicator.set_data_loss(turn, data_loss));
    }

    /// Starts the strong databases, once the cluster is bootstrapped and this node knows whether it has lost data.
    pub(crate) fn start_strong(&mut self, now: Now) {
        let incarnation = self.incarnation();
        self.with_strong(now, |strong, turn| strong.start(turn, incarnation));
    }

    fn end_turn_of_strong(&mut self, now: Now) {
        self.strong.is_new = rarely(!self.strong.log().is_founded())
            && if self.cluster.is_bootstrapped() {
                self.votes() && !self.databases().holds(Db::STRONG)
            } else {
                !self.databases().has_chosen()
            };

        let log = self.strong.log();
        if rarely(log.is_started() && log.incarnation < self.incarnation()) {
            // Peers have made this node switch to a higher incarnation.
            self.start_strong(now);
        }
        self.note_links();
        if rarely(self.strong.imports() && self.votes()) {
            self.run_import(now);
        }
        self.capacity.usage.follow_policy(now.mono, self.setup.settings.policy.order);
        self.capacity.usage.take_unsent(|keys| {
            let in_reach = self.peers.iter().filter(|peer| peer.votes_in_reach());
            in_reach.for_each(|peer| self.strong.replicator.send_used_keys(peer.id, keys));
        });
        if rarely(self.strong.feeds.standbys.are_served(self.strong.log())) {
            self.strong.feeds.standbys.limits = standby_limits(self.settings());
        }
        let limits = if rarely(self.tables.indexes.has_missing() && self.peers.have_indexes()) {
            missing_index_limits(self.databases(), self.settings(), &self.capacity.budget)
        } else {
            index_limits(self.databases(), self.settings())
        };
        self.tables.limit_indexes(now.mono, limits);
        self.run_strong(now);
        if rarely(self.clients.replicas.is_on()) {
            self.run_replicas(now);
        }
        if rarely(self.dumps.is_some()) {
            self.run_dumps(now);
        }
        if planted(Mutant::InvalidatesEarly) {
            self.run_listeners(now);
        }
        self.deliver_strong_replies(now);
        self.clients.unblocks.run(&self.strong.sessions, &mut self.clients.table);
        if rarely(self.clients.listeners.is_on()) {
            self.run_listeners(now);
        }
        self.strong.replicator.post.poll_frames(|to, is_answer, frames| {
            let Some(peer) = self.peers.get_mut(to) else { return };
            let out = if is_answer { peer.links.responses() } else { peer.links.requests() };
            move_bytes(frames, out);
        });
        if rarely(self.failover.is_in_progress()) {
            self.run_failover(now);
        }
        if rarely(self.strong.replicator.needs_checkpoint()) {
            self.checkpoint.want();
        }

        self.maybe_drop_old_records();
        if rarely(self.strong.raft().committed_configuration().epoch > self.configuration().epoch) {
            reached(Hook::ConfigurationChosen);
            self.adopt(now, self.strong.raft().committed_configuration().clone());
        }
    }

    #[inline]
    fn deliver_strong_replies(&mut self, now: Now) {
        let (mut continuation, has_diverged) = (None, self.strong.raft().has_diverged());
        while client::strong::deliver(
            now,
            (&mut self.strong, &mut self.clients.table, &mut self.monitoring),
            || Refusal::of(&self.cluster, if has_diverged { DIVERGED } else { NO_MAJORITY }),
            &mut continuation,
        ) {
            match continuation.take() {
                Some(Continuation::FlushAll(place)) => self.flush_others(now, place),
                Some(Continuation::Users(link, answer)) => self.on_user_reply(now, link, &answer),
                None => {}
            }
        }
    }

    pub(crate) fn with_strong<T>(
        &mut self,
        now: Now,
        work: impl FnOnce(&mut Engine, &mut Turn<'_>) -> T,
    ) -> T {
        let lacks_index = rarely(self.tables.indexes.has_missing()) && self.peers.have_indexes();
        self.tables.indexes.forwards_missing =
            lacks_index && self.raft().leads().is_none() && !planted(Mutant::RefusesSearches);
        let is_reluctant = (self.stopping.draining.is_some()
            && !planted(Mutant::StopsWithoutTransfer))
            || !self.cluster.votes()
            || self.wall_clock.is_wrong()
            || self.trails_in_indexes()
            || (lacks_index && !planted(Mutant::LeadsWithoutIndex))
            || self.capacity.stalls.is_stalled()
            || self.capacity.disk.space.fullness >= Fullness::Full
            || self.capacity.budget.members.is_too_small()
            || (self.strong.raft().leads().is_some() && !self.is_dialed_by_quorum());

        let limits = self.setup.request_limits();
        let Self { setup, members, cluster, monitoring, peers, .. } = self;
        let (clock, incarnation) = (&self.wall_clock, self.replica.incarnation());
        let process = Process { setup, members, cluster, monitoring, clock, incarnation };
        let shards = self.shards.as_deref();
        let info = ScriptInfo { now, process, peers, shards, store: &self.replica.store };
        let usage = self.capacity.usage_view(now.mono, &setup.settings);
        let turn = &mut Turn {
            now,
            is_paused: self.clients.client_pause.is_on(),
            limits,
            clock: self.strong.hooks.clock,
            running: self.strong.hooks.running,
            tables: &mut self.tables,
            rng: &mut self.rng,
            is_reluctant,

            events: setup.settings.events,
            info: Some(&info),
            usage: Some(&usage),
            headroom: None,
        };
        work(&mut self.strong, turn)
    }

    /// Whether this node still builds the search indexes that it had before its start or a snapshot.
    #[inline]
    pub(crate) fn rebuilds_indexes(&self) -> bool {
        rarely(self.monitoring.observer.has_reloaded)
            && self.tables.indexes.is_behind()
            && !planted(Mutant::ReadyBeforeIndexes)
    }

    /// Whether it does so while another member is ready, which should serve the clients meanwhile.
    #[inline]
    pub(crate) fn trails_in_indexes(&self) -> bool {
        self.rebuilds_indexes()
            && self.peers.iter().any(|peer| peer.votes_in_reach() && peer.health.is_healthy())
    }

    /// Whether this node and the members that have dialed it form a quorum. Followers send their requests on links that
    /// they dial, so a leader that they can't dial serves only its own clients.
    fn is_dialed_by_quorum(&self) -> bool {
        let dialers =
            self.peers.iter().filter(|peer| peer.links.accepted().is_some()).map(|peer| peer.id);
        self.peers.quorums.is_met(dialers.chain([self.members.me()]).collect())
    }

    /// Tells the engine which of the links that this node dials have opened or closed. No loss is missed, because a
    /// lost link stays down for at least a round trip.
    pub(crate) fn note_links(&mut self) {
        let (strong, live) = (&mut self.strong, self.peers.in_reach());
        let (connected, ids) = (strong.replicator.connected(), self.peers.ids);
        if rarely(connected != live) {
            self.capacity.spilling.has_met_peer = true;
            let lost = connected.without(live);
            lost.iter(ids).for_each(|id| strong.replicator.handle_disconnected(id));
            live.without(connected).iter(ids).for_each(|id| strong.handle_connected(id));
        }
    }
}
