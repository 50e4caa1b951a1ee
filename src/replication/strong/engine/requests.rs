//! Starts the attempts of the queued batches, and ends those of clients that are gone.

use super::state::Engine;
use crate::{
    allowance::Allowance,
    client::{
        export::export,
        plan::Plan,
        postponed::ReadLimit,
        reads::{confirm_committed, count_subscribers, list_committed, read},
        session::{Attempt, Class, Unblock},
        sessions::Sessions,
    },
    leader::job::{Job, JobId, Source},
    replication::replicator::Replicator,
    shard::state::Shard,
    turn::{Budget, Turn},
};
use base::time::{Instant, Millis};
use data::{
    store::{
        PREFETCH_MAX,
        strong::{Keys, Tables},
    },
    tx::Mode,
};
use net::LinkId;

/// Starting attempts.
impl Engine {
    /// Starts the attempts of the queued batches, as far as the turn's budget allows. A leader alternates between the
    /// batches of other nodes and those of its own clients, and then does its background work.
    pub(super) fn serve(&mut self, turn: &mut Turn<'_>) {
        let budget = &mut Budget::within(self.log().allowance.unsettled, turn.tables);
        if let Some(headroom) = &mut turn.headroom {
            // Entries may have been applied since the turn began.
            headroom.take(turn.tables.memory() as i64, 0);
        }
        if let Some(leader) = &mut self.leader {
            leader.inbox.follow_searches(turn.tables);
        }
        let queued = self.sessions.queued_count();
        let has_requests = queued > 0 || self.has_remote_jobs();
        if has_requests && !self.log().allowance.holds_attempts {
            self.replicator.snapshots.on_requests(turn.now.mono);
        }
        let holds_attempts = self.log().allowance.holds_attempts || self.shard.is_forgotten;
        let mut own = if holds_attempts { 0 } else { queued };
        while self.serve_due_blocked(turn, budget) {
            let runs_remote = self.has_remote_jobs()
                && self.log().takes_writes()
                && self.log().has_room_for_requests()
                && !holds_attempts
                && !Shard::is_unverified(self.log(), turn.tables);
            if own == 0 && !runs_remote {
                break;
            } else if budget.is_spent(&self.lua, turn.tables)
                || budget.is_spent_for_indexes(turn.tables)
            {
                self.wants_turn = true;
                break;
            }
            if runs_remote
                && let Some(mut runner) = self.runner()
                && let Some(job) = runner.leader.inbox.pop()
            {
                runner.run_job(turn, job, budget);
                if !self.serve_due_blocked(turn, budget) {
                    break;
                }
            }
            if own > 1 && (queued - own).is_multiple_of(PREFETCH_MAX) {
                prefetch_queued(&self.sessions, &turn.tables.keys);
            }
            if own > 0
                && let Some(client) = self.sessions.pop_queued()
            {
                turn.set_client(Some(client));
                if self.log().allowance.read_work_max.is_none() {
                    self.begin_attempt(turn, client, budget);
                } else {
                    begin_limited_attempt(self, turn, client, budget);
                }
                self.sessions.update(client);
            }
            own = own.saturating_sub(1);
        }
        let log = &mut self.replicator.log;
        if let Some(leader) = &mut self.leader {
            self.expired += leader.expiry.run(turn, log, &mut leader.blocked.queues);
            leader.reply_messages.maybe_log(log);
            leader.origins.answer_inquiries(log, &self.shard.logged_replies);
            self.wants_turn |= leader.move_slots(turn, log, &mut self.shard, has_requests);
        }
        log.propose(turn.tables);
    }

    fn has_remote_jobs(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| !leader.inbox.is_empty())
    }

    /// Serves the blocked clients that are due. They come first: no other request may see a changed key before the
    /// clients blocked on it are served. Returns false if some are left for the next turn.
    #[inline(always)]
    fn serve_due_blocked(&mut self, turn: &mut Turn<'_>, budget: &mut Budget) -> bool {
        let due_at = self.leader.as_ref().and_then(|leader| leader.blocked.next_timer());
        let is_done = due_at.is_none_or(|at| at > turn.now.mono)
            || !self.log().takes_writes()
            || self.runner().is_none_or(|mut it| it.serve_blocked(turn, turn.now.mono, budget));
        self.wants_turn |= !is_done;
        is_done
    }

    /// Starts the attempt of a client's first batch. If that can't run yet, it stays queued.
    #[inline(always)]
    fn begin_attempt(&mut self, turn: &mut Turn<'_>, client: LinkId, budget: &mut Budget) {
        let Some(session) = self.sessions.get_mut(client) else { return };
        let Some(class) = session.begin_attempt(turn.now.mono) else { return };
        let (Replicator { log, post, .. }, lua) = (&mut self.replicator, &mut self.lua);
        if turn.tables.indexes.has_work() && session.awaits_index(turn.tables) {
            session.progress_at = turn.now.mono;
            return;
        }
        if class == Class::Own {
            let own = self.feeds.subscriptions.own();
            count_subscribers(session, turn, own, lua, &log.limits);
            return budget.add(&session.replies, 0);
        }
        let leads = self.leader.is_some();
        if (session.is_routed || turn.tables.metadata.shard_state().is_some())
            && self.sessions.route(client, leads, log, turn.tables)
        {
            return;
        }
        let exports = if class == Class::Export { self.sessions.exports() } else { 0 };
        let Some(session) = self.sessions.get_mut(client) else { return };
        match Plan::of(class, session, log, turn.tables, self.is_new) {
            Plan::AtLeader => {
                let job = Job::new(Source::Client(client), session.block.clone());
                if let Some(mut runner) = self.runner() {
                    runner.run_job(turn, job, budget);
                }
                return;
            }
            Plan::AtFollower
                if log.timing.has_follower_leases
                    && self.follower_reads.read_leased(turn, session, class, log, lua) =>
            {
                budget.add(&session.replies, 0);
            }
            Plan::AtFollower => return self.sessions.ask_leader(client, class, log, post),
            Plan::Confirm => return confirm_committed(session, log, turn.tables),
            Plan::Export => return export(session, exports, log, turn.tables),
            Plan::Keyless => {
                read(session, turn, (Mode::Keyless, None), None, lua, &log.limits);
                budget.add(&session.replies, 0);
            }
            Plan::ListCommitted => return list_committed(session, turn, log),
            Plan::ReadCopy => {
                read(session, turn, (Mode::Copy, log.raft.leads()), None, lua, &log.limits);
                budget.add(&session.replies, 0);
            }
            Plan::Wait => return,
        }
        // A local read may have started KEYS, or found that it needs another kind of attempt.
        self.wants_turn |= matches!(session.attempt, Attempt::Listing(..) | Attempt::Waiting);
    }
}

/// Like [`Engine::begin_attempt`], while reads have a limit of their own.
#[cold]
fn begin_limited_attempt(
    engine: &mut Engine,
    turn: &mut Turn<'_>,
    client: LinkId,
    budget: &mut Budget,
) {
    let Some(session) = engine.sessions.get_mut(client) else { return };
    let limit = ReadLimit::of(session, turn.now.mono, &engine.replicator.log);
    limit.apply(turn, |turn| engine.begin_attempt(turn, client, budget));
    limit.maybe_postpone(engine.sessions.open(client), turn.now.mono);
}

/// Clients that stop waiting.
impl Engine {
    /// Drops the requests of a client that has disconnected. An attempt in progress may still take effect.
    pub fn forget(&mut self, client: LinkId, tables: &mut Tables) {
        self.wants_turn |=
            self.sessions.is_blocked(client) || self.feeds.subscriptions.has_unsent();
        if let Some(leader) = &mut self.leader {
            leader.blocked.remove(JobId::Client(client), tables);
        }
        self.sessions.remove(client, tables);
    }

    /// Asks the leader to unblock a client, unless it has already served that client.
    pub fn end_block(&mut self, client: LinkId, ending: Unblock, tables: &Tables) {
        let session = self.sessions.open(client);
        if !session.end_block(ending) {
            return;
        }
        self.wants_turn = true;
        if matches!(session.attempt, Attempt::Routed) {
            self.sessions.routed.push_back(client);
        } else if let Some(leader) = &mut self.leader
            && let Some(job) = leader.blocked.renew(JobId::Client(client), true, tables)
        {
            job.expire();
        } else if let Some(leader) = self.raft().leader() {
            let Replicator { log, post, .. } = &mut self.replicator;
            self.sessions.send(client, leader, !log.is_whole(), log, post);
        }
    }
}

/// What requests hold in memory, and how they give way when the node is short of it.
impl Engine {
    pub fn set_allowance(&mut self, allowance: Allowance) {
        self.wants_turn |= self.replicator.log.set_allowance(allowance);
    }

    /// Whether this node must read no more from the links that other members have dialed. A follower applies whatever
    /// is committed, so it can keep its keys unchanged only by not reading from its leader. A leader gets no more
    /// requests while those that wait fill their share: each follower has admitted them without knowing of the others.
    /// A leader pauses the links only while it runs requests, because the followers' reads need those links too.
    #[inline]
    pub fn pauses_members(&self) -> bool {
        let Allowance { received, holds_writes, .. } = self.log().allowance;
        match &self.leader {
            Some(leader) => {
                leader.inbox.size() as u64 > received && !holds_writes && self.log().takes_writes()
            }
            None => holds_writes,
        }
    }

    /// Returns the bytes of the messages that have arrived in part, and of the requests of other nodes that wait.
    pub fn received_size(&self) -> usize {
        self.replicator.post.begun_size()
            + self.leader.as_ref().map_or(0, |leader| leader.inbox.size())
    }

    /// Returns the bytes of the replies that wait for a commit or a confirmation.
    pub fn replies_size(&self) -> usize {
        let for_followers = self.leader.as_ref().map_or(0, |leader| leader.reply_messages.size());
        self.sessions.replies_size() + for_followers
    }

    /// Ends the snapshots for members that have acknowledged nothing for `timeout`, and that of a slot move. They are
    /// begun again.
    pub fn drop_stalled_snapshots(&mut self, now: Instant, timeout: Millis) {
        self.replicator.snapshots.end_stalled(now, timeout);
        if let Some(leader) = &mut self.leader {
            leader.moves.departures.fail_if_copying();
        }
        self.wants_turn = true;
    }
}

/// Loads the keys of the next batches together, because clients without pipelines have one request each.
fn prefetch_queued(sessions: &Sessions, keys: &Keys) {
    let batches = || sessions.queued_batches();
    let hashed = keys
        .prefetch(batches().map(|of| (of.requests.context.db, of.requests.likely_key(of.first))));
    if keys.cold_memory() > 0 {
        let reads = batches().zip(hashed).filter(|(of, _)| !of.requests.called(of.first).may_write);
        keys.hint(reads.map(|(of, key)| (of.requests.context.db, key)));
    }
}
