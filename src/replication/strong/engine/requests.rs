//! The path of a request through the engine: it is submitted, an attempt is started for its batch, the leader runs the
//! batch, a follower finds the replies in the log, and the node collects them.

use smallvec::SmallVec;

use super::state::Engine;
use crate::{
    allowance::Allowance,
    client::{
        export::export,
        reads::{
            confirm_committed, count_subscribers, list_committed, needs_listing, read,
            read_at_follower, read_committed, repeat_reads,
        },
        session::{Attempt, Batch, Class, Confirmation, Moment, Outcome, Session, Unblock},
        submission::Submission,
    },
    format::notes::Note,
    leader::{
        job::{Job, JobId, Source},
        origins::{Due, Response},
        reply_path::{ReplyPath, end_attribution},
    },
    message::{Message, encode_replies},
    replication::raft_log::ENTRY_SIZE_MAX,
    request_id::{RequestId, Sender},
    shard::state::Shard,
    turn::{Budget, Turn},
};
use base::{
    limits::RequestLimits,
    probe::{Hook, Mutant, planted, reached},
    record::Version,
    time::{Instant, Millis},
};
use data::{
    command::search,
    crossings::Crossings,
    store::{
        PREFETCH_MAX,
        strong::{StrongDb, Tables},
    },
    tx::{Excerpt, Mode, Options, Replies, Stop, Tx, Wait},
};
use net::LinkId;
use raft::Round;

/// A leader reuses the buffer of a follower's replies if they had at most this many bytes.
const SPARE_REPLIES_SIZE_MAX: usize = 64 * 1024;
/// A read that a follower repeats may allocate this many bytes, whatever the earlier ones of the turn have taken.
const REPEATED_WORK_MIN: usize = 8 * 1024;

/// This node's clients.
impl Engine {
    /// Adds a request to its client's queue.
    #[inline(always)]
    pub fn submit(&mut self, now: Instant, client: LinkId, request: &Submission<'_>) {
        self.sessions.submit(now, client, request);
    }

    /// Like [`Engine::submit`], for a [`data::tx::UserRequest`].
    #[cold]
    pub fn submit_user_request(&mut self, now: Instant, client: LinkId, request: &Submission<'_>) {
        self.submit(now, client, request);
        if let Some(batch) = self.open_batches(client).last() {
            batch.requests.count_last_as_write();
        }
    }

    /// Notes that the request which was just submitted may write, but probably only reads.
    pub fn expect_last_to_read(&mut self, client: LinkId) {
        if let Some(batch) = self.sessions.open(client).batches.back_mut() {
            batch.likely_reads += 1;
        }
    }

    /// Returns the next batch whose attempt has finished, with its client, replies and outcome.
    /// [`Engine::handle_delivered`] must be called next.
    #[inline]
    pub fn poll_finished(&mut self) -> Option<(LinkId, &Batch, &Replies, Outcome)> {
        self.sessions.poll_finished()
    }

    /// Records that the replies from [`Engine::poll_finished`] were delivered. `is_paused` means that the client must
    /// read its output before it gets more.
    #[inline]
    pub fn handle_delivered(&mut self, now: Instant, client: LinkId, is_paused: bool) {
        self.sessions.on_delivered(now, client, is_paused);
    }

    /// Resumes a paused client that has read enough of its output.
    #[inline]
    pub fn resume(&mut self, client: LinkId) {
        self.sessions.resume(client);
    }

    /// Drops the requests of a client that has disconnected. An attempt in progress may still take effect.
    pub fn forget(&mut self, client: LinkId, tables: &mut Tables) {
        self.wants_turn |= self.is_blocked(client) || self.subscriptions.has_unsent();
        if let Some(leader) = &mut self.leader {
            leader.blocked.remove(JobId::Client(client), tables);
        }
        self.sessions.remove(client, tables);
    }

    /// Records that a client has given up its requests. From now on its writes fail instead of being started or
    /// retried.
    pub fn abandon(&mut self, client: LinkId) {
        if let Some(session) = self.sessions.get_mut(client) {
            session.is_abandoned = true;
        }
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
        } else if let Some(leader) = self.log.raft.leader() {
            self.sessions.send(client, leader, !self.log.is_whole(), &self.log, &mut self.post);
        }
    }

    /// Notes that a client waits for more followers than a quorum. See [`raft::Raft::await_all`].
    pub fn await_all_followers(&mut self) {
        self.log.raft.await_all();
    }

    /// Returns the next `Excerpt` that belonged to a delivered or dropped reply.
    #[inline]
    pub fn poll_dropped(&mut self) -> Option<Excerpt> {
        self.sessions.dropped.pop()
    }

    /// Returns a client's unanswered batches of requests, oldest first.
    pub fn open_batches(&mut self, client: LinkId) -> impl Iterator<Item = &mut Batch> {
        let session = self.sessions.get_mut(client);
        session.into_iter().flat_map(|session| &mut session.batches).map(Box::as_mut)
    }

    /// Returns the number of clients with requests in progress, and the size of those requests in bytes.
    #[inline]
    pub fn load(&self) -> (usize, usize) {
        (self.sessions.busy(), self.sessions.size())
    }

    /// Whether a write that this node's clients have sent up to `until` is in progress.
    pub fn has_writes_until(&self, until: Instant) -> bool {
        self.sessions.has_writes_until(until)
    }

    /// Returns the error in the accounting of request bytes, which should be 0.
    pub fn miscounted(&self) -> usize {
        self.sessions.miscounted()
    }

    /// Returns the number of clients that are waiting for a leader.
    pub fn waiting_for_leader(&self) -> usize {
        if self.log.is_serving() { 0 } else { self.sessions.queued().len() }
    }

    /// Returns the number of this node's clients that are blocked on a key.
    #[inline]
    pub fn blocked_clients(&self) -> usize {
        self.sessions.blocked_count()
    }

    /// Whether the client is blocked on a key.
    pub fn is_blocked(&self, client: LinkId) -> bool {
        self.sessions.get(client).is_some_and(|session| session.is_blocked)
    }

    /// Whether the client's blocking command was told to end, and has no reply yet.
    pub fn is_unblocking(&self, client: LinkId) -> bool {
        let block = self.sessions.get(client).and_then(|session| session.block.as_ref());
        block.is_some_and(|block| block.is_expired)
    }

    /// Whether one of the client's requests may block on a key, or depends on another shard.
    pub fn may_wait_long(&self, client: LinkId) -> bool {
        self.sessions.get(client).is_some_and(|session| {
            (matches!(session.attempt, Attempt::Routed) && !planted(Mutant::HoldsInvalidation))
                || session.batches.iter().any(|batch| batch.blocks())
        })
    }

    /// Returns the number of keys that this node's clients are blocked on, and how many of those keys would unblock a
    /// client by being deleted.
    pub fn blocking_keys(&self) -> (usize, usize) {
        self.sessions.blocking_keys()
    }

    /// Returns the cross-slot requests: the scripts and transactions that have needed several slots, and the commands
    /// that are still blocked on several.
    pub fn crossings(&self, slots: u32) -> Crossings {
        let mut found = self.lua.crossings.clone();
        for batch in self.sessions.blocking_batches() {
            batch.requests.judge(batch.first, slots, &mut found);
        }
        found
    }

    /// Returns when the client last got a reply, or held up its own requests.
    #[inline]
    pub fn progress_at(&self, client: LinkId) -> Instant {
        self.sessions.get(client).map_or(Instant::ZERO, |session| session.progress_at)
    }

    /// Returns the current point in the history of a client's session.
    pub fn moment(&self, client: LinkId) -> Moment {
        self.sessions.get(client).map_or_else(Moment::default, |session| session.moment)
    }

    /// Whether all of the client's replies since `since`, and all future ones, certainly reflect the locally committed
    /// change with version `change`.
    pub fn shows(&self, client: LinkId, since: Moment, change: Version) -> bool {
        self.sessions.get(client).is_some_and(|session| session.shows(since, change))
    }

    /// Evicts a key. Returns false if this node can't do so at the moment. [`Engine::propose`] must be called
    /// afterwards.
    pub fn evict(&mut self, turn: &mut Turn<'_>, db: StrongDb, key: &[u8]) -> bool {
        self.follow_log(turn);
        let key = turn.tables.keys.key(key);
        let is_served = turn
            .tables
            .metadata
            .shard_state()
            .is_none_or(|shard_state| shard_state.serves(key.slot.0));
        let (Some(leader), Some(mode), true) =
            (&mut self.leader, self.log.writing_mode(), is_served)
        else {
            return false;
        };
        let (waiters, propagates) = (Some(&mut leader.blocked.queues), self.log.propagates());
        let options = Options { waiters, propagates, ..turn.options(mode) };
        let mut tx = Tx::new(turn.tables, &mut self.log.entry, turn.rng, options);
        tx.select(db);
        let existed = tx.evict(key);
        drop(tx);
        // The memory of the search indexes must fall now, or more keys than necessary would be evicted.
        search::index_changes(turn.tables, turn.now.wall_ms, self.log.limits.index_slice());
        existed
    }

    /// Logs the changes of users that `work` makes. Returns `None` if this node can't do so at the moment.
    pub fn change_users<T>(
        &mut self,
        turn: &mut Turn<'_>,
        work: impl FnOnce(&mut Tx<'_>) -> T,
    ) -> Option<T> {
        self.follow_log(turn);
        self.log.writing_mode()?;
        let result = self.log.change_silently(turn, work);
        self.log.propose(turn.tables);
        Some(result)
    }

    /// Whether the users in the tables are committed, as those of a snapshot that is being loaded are.
    pub fn has_committed_users(&self, tables: &Tables) -> bool {
        tables.metadata.users().changed <= self.log.committed_version() || !self.log.is_whole()
    }

    /// Proposes the changes collected so far as one Raft entry.
    pub fn propose(&mut self, tables: &Tables) {
        self.log.propose(tables);
    }
}

/// What requests hold in memory, and how they give way when the node is short of it.
impl Engine {
    pub fn set_allowance(&mut self, allowance: Allowance) {
        let (before, limits) = (self.log.allowance, &self.log.limits);
        self.wants_turn |= (before.holds_writes && !allowance.holds_writes)
            || (before.holds_attempts && !allowance.holds_attempts)
            || (self.log.unsettled_size() > before.unsettled
                && self.log.unsettled_size() <= allowance.unsettled);
        self.log.raft.set_kept(
            limits.entries_kept.min(allowance.kept),
            limits.entries_kept_for_snapshot.min(allowance.kept_for_snapshot),
        );
        self.log.allowance = allowance;
    }

    /// Whether this node must read no more from the links that other members have dialed. A follower applies whatever
    /// is committed, so it can keep its keys unchanged only by not reading from its leader. A leader gets no more
    /// requests while those that wait fill their share: each follower has admitted them without knowing of the others.
    /// A leader pauses the links only while it runs requests, because the followers' reads need those links too.
    #[inline]
    pub fn pauses_members(&self) -> bool {
        let Allowance { received, holds_writes, .. } = self.log.allowance;
        match &self.leader {
            Some(leader) => {
                leader.inbox.size() as u64 > received && !holds_writes && self.log.takes_writes()
            }
            None => holds_writes,
        }
    }

    /// Returns the bytes of the messages that have arrived in part.
    pub fn receiving_size(&self) -> usize {
        self.post.begun_size()
    }

    /// Like [`Engine::receiving_size`], with the requests of other nodes that wait to be run.
    pub fn received_size(&self) -> usize {
        self.post.begun_size() + self.leader.as_ref().map_or(0, |leader| leader.inbox.size())
    }

    /// Returns the bytes of the replies that wait for a commit or a confirmation.
    pub fn replies_size(&self) -> usize {
        let for_followers = self.leader.as_ref().map_or(0, |leader| leader.inbox.replies_size());
        self.sessions.replies_size() + for_followers
    }

    /// Returns the bytes of the requests that [`Engine::load`] leaves out, because they wait for their clients.
    pub const fn stalled_size(&self) -> usize {
        self.sessions.stalled_size()
    }

    /// Whether a client is reading a snapshot with SNAPSHOT.
    pub fn is_exporting(&self, client: LinkId) -> bool {
        self.sessions.get(client).is_some_and(|session| session.export.is_some())
    }

    /// Ends the snapshots for members that have acknowledged nothing for `timeout`, and that of a slot move. They are
    /// begun again.
    pub fn drop_stalled_snapshots(&mut self, now: Instant, timeout: Millis) {
        self.snapshots.end_stalled(now, timeout);
        if let Some(leader) = &mut self.leader {
            leader.moves.departures.fail_if_copying();
        }
        self.wants_turn = true;
    }
}

/// Starting attempts.
impl Engine {
    /// Starts the attempts of the queued batches, as far as the turn's budget allows. A leader alternates between the
    /// batches of other nodes and those of its own clients, and then does its background work.
    pub(super) fn serve(&mut self, turn: &mut Turn<'_>) {
        let budget = &mut Budget::within(self.log.allowance.unsettled);
        if let Some(headroom) = &mut turn.headroom {
            // Entries may have been applied since the turn began.
            headroom.take(turn.tables.memory() as i64, 0);
        }
        if let Some(leader) = &mut self.leader {
            leader.inbox.follow_searches(turn.tables);
        }
        let queued = self.sessions.queued().len();
        let has_requests = queued > 0 || self.has_remote_jobs();
        if has_requests && !self.log.allowance.holds_attempts {
            self.snapshots.on_requests(turn.now.mono);
        }
        let mut own = if self.log.allowance.holds_attempts { 0 } else { queued };
        while self.serve_due_blocked(turn, budget) {
            let runs_remote = self.has_remote_jobs()
                && self.log.takes_writes()
                && self.log.has_room_for_requests()
                && !self.log.allowance.holds_attempts
                && !Shard::is_unverified(&self.log, turn.tables);
            if own == 0 && !runs_remote {
                break;
            } else if budget.is_spent(&self.lua) || budget.is_spent_for_indexes(turn.tables) {
                self.wants_turn = true;
                break;
            }
            if runs_remote
                && let Some(job) = self.leader.as_mut().and_then(|leader| leader.inbox.pop())
            {
                self.run_job(turn, job, budget);
                if !self.serve_due_blocked(turn, budget) {
                    break;
                }
            }
            if own > 1 && (queued - own).is_multiple_of(PREFETCH_MAX) {
                // Clients without pipelines have one request each, so their keys are loaded together.
                let batches = self.sessions.queued_batches();
                turn.tables.keys.prefetch(
                    batches.map(|of| (of.requests.context.db, of.requests.likely_key(of.first))),
                );
            }
            if own > 0
                && let Some(client) = self.sessions.pop_queued()
            {
                turn.set_client(Some(client));
                self.begin_attempt(turn, client, budget);
                self.sessions.update(client);
            }
            own = own.saturating_sub(1);
        }
        if let Some(leader) = &mut self.leader {
            self.expired += leader.expiry.run(turn, &mut self.log, &mut leader.blocked.queues);
            leader.origins.answer_inquiries(&self.log, &self.shard.logged_replies);
            self.wants_turn |=
                leader.move_slots(turn, &mut self.log, &mut self.shard, has_requests);
        }
        self.log.propose(turn.tables);
    }

    fn has_remote_jobs(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| !leader.inbox.is_empty())
    }

    /// Decides where a client's first batch runs, and starts that. If it can't run yet, it stays queued.
    fn begin_attempt(&mut self, turn: &mut Turn<'_>, client: LinkId, budget: &mut Budget) {
        let Some(session) = self.sessions.get_mut(client) else { return };
        let Some(class) = session.begin_attempt(turn.now.mono) else { return };
        if turn.tables.indexes().has_work() && session.awaits_index(turn.tables) {
            session.progress_at = turn.now.mono;
            return;
        }
        let (log, lua, leads) = (&mut self.log, &mut self.lua, self.leader.is_some());
        if class == Class::Own {
            let own = self.subscriptions.own();
            return budget.add(count_subscribers(session, turn, own, lua, &log.limits), 0);
        }
        if session.is_routed || turn.tables.metadata.shard_state().is_some() {
            let is_unverified = Shard::is_unverified(log, turn.tables);
            if self.sessions.route(client, leads, is_unverified, turn.tables) {
                return;
            }
        }
        let exports = if class == Class::Export { self.sessions.exports() } else { 0 };
        let Some(session) = self.sessions.get_mut(client) else { return };
        let (is_serving, has_all_keys) = (log.is_serving(), log.has_all_keys());
        let has_majority = || log.raft.leader().is_some() || log.raft.reaches_quorum();
        let is_listing = matches!(class, Class::Keys | Class::Scan);
        let is_local =
            class == Class::Copy || (is_listing && (!has_majority() || session.has_waited));
        match class {
            Class::Copy | Class::Keyless if log.holds_local_reads().is_some() => return,
            Class::Keyless => {
                budget.add(read(session, turn, Mode::Keyless, None, lua, &log.limits), 0)
            }
            Class::Export => return export(session, exports, log, turn.tables),
            Class::Keys
                if leads
                    && has_all_keys
                    && (is_local || is_serving)
                    && (session.batches.front())
                        .is_some_and(|batch| needs_listing(batch, turn.tables, &log.limits)) =>
            {
                if is_local || session.is_confirmed {
                    list_committed(session, turn, log);
                } else {
                    confirm_committed(session, log, turn.tables);
                }
                return;
            }
            _ if is_listing && leads && has_all_keys && session.has_waited => {
                read_committed(session, turn, log, lua, budget);
            }
            _ if is_local && (has_all_keys || (self.is_new && log.is_whole())) => {
                budget.add(read(session, turn, Mode::Copy, log.raft.leads(), lua, &log.limits), 0);
            }
            _ if !is_serving
                || (leads && class == Class::Write && !log.has_room_for_requests()) =>
            {
                return;
            }
            _ if leads => {
                let job = Job::new(Source::Client(client), session.block.clone());
                return self.run_job(turn, job, budget);
            }
            _ => return self.begin_at_follower(turn, client, class, budget),
        }
        // A local read may have started KEYS, or found that it needs another kind of attempt.
        self.wants_turn |= matches!(session.attempt, Attempt::Listing(..) | Attempt::Waiting);
    }

    /// Runs a read at once if this follower holds a lease, and no unapplied entry affects it (L26). Returns whether it
    /// has done so.
    fn read_leased(
        &mut self,
        turn: &mut Turn<'_>,
        client: LinkId,
        class: Class,
        budget: &mut Budget,
    ) -> bool {
        let (session, log) = (self.sessions.open(client), &mut self.log);
        let is_read = session.may_read_at_follower() && !session.is_fenced;
        if !(is_read && log.raft.use_follower_lease(turn.now.mono) && log.has_all_keys()) {
            return false;
        }
        let Some(in_flight) = self.leased.in_flight(&log.raft, log.committed().index, turn.tables)
        else {
            return false;
        };
        let in_flight = Some(in_flight).filter(|changes| !changes.is_empty(turn.tables));
        let reads_all = matches!(class, Class::Keys | Class::Scan | Class::Search);
        if (reads_all && in_flight.is_some())
            || !read_at_follower(session, turn, in_flight, &mut self.lua, &log.limits)
        {
            return false;
        }
        reached(Hook::LeasedRead);
        budget.add(&session.replies, 0);
        self.leased.answered += session.replies.len() as u64;
        self.wants_turn |= matches!(session.attempt, Attempt::Listing(..) | Attempt::Waiting);
        true
    }

    /// Reads under a lease, asks for a read index, or forwards the batch to the leader.
    #[inline]
    fn begin_at_follower(
        &mut self,
        turn: &mut Turn<'_>,
        client: LinkId,
        class: Class,
        budget: &mut Budget,
    ) {
        if self.log.timing.has_follower_leases && self.read_leased(turn, client, class, budget) {
            return;
        }
        let (session, log) = (self.sessions.open(client), &mut self.log);
        // A follower that is behind can't wait for its own log to deliver the replies.
        let is_behind = !log.has_all_keys()
            || log.raft.leader_commit() > log.raft.commit()
            || log.is_held_by_disk();
        // A search waits anyway if it can, because its cursor must be at this node.
        let waits = class == Class::Search && log.has_all_keys() && !log.is_held_by_disk();
        if session.may_read_at_follower() && (waits || !is_behind) && !session.is_fenced {
            session.attempt = Attempt::Asked(log.raft.ask());
            return;
        }
        let is_behind = is_behind || log.is_disk_stuck_for(log.timing.silence);
        self.sessions.forward(client, is_behind, log, &mut self.post);
    }
}

/// Running batches, at the leader.
impl Engine {
    /// Runs a batch for the first time.
    fn run_job(&mut self, turn: &mut Turn<'_>, job: Job, budget: &mut Budget) {
        // A flush begins an entry, so that the state before its position has all earlier writes of other clients.
        if job.requests(&self.sessions).is_some_and(|(requests, _)| requests.has_flush()) {
            self.log.propose(turn.tables);
        }
        match (self.run_watched(turn, &job, budget), &mut self.leader) {
            (Some(wait), Some(leader)) => {
                leader.block(job, wait, &mut self.sessions, &mut self.post, turn);
            }
            (None, Some(leader)) => leader.inbox.keep_if_searching(job, turn.tables),
            (_, None) => {}
        }
        if self.log.is_entry_full() {
            self.log.propose(turn.tables);
        }
    }

    /// Calls [`Engine::run_batch`], and lets the driver know meanwhile if the batch is another node's (L14).
    fn run_watched(&mut self, turn: &mut Turn<'_>, job: &Job, budget: &mut Budget) -> Option<Wait> {
        let (JobId::Remote(id), Some(watcher)) = (job.id(), self.hooks.watcher) else {
            return self.run_batch(turn, job, budget);
        };
        watcher(Some(id));
        let wait = self.run_batch(turn, job, budget);
        watcher(None);
        wait
    }

    /// Runs as many requests of a batch as fit into the entry that is being built, and sends their replies on their
    /// way. Returns what the batch waits for if it blocks.
    fn run_batch(&mut self, turn: &mut Turn<'_>, job: &Job, budget: &mut Budget) -> Option<Wait> {
        let mode = self.log.leader_mode()?;
        let mut path = ReplyPath::of(job);
        let is_relayed = matches!(path, ReplyPath::Origin { .. });
        let (leader, (requests, _)) = (self.leader.as_mut()?, job.requests(&self.sessions)?);
        if is_relayed {
            leader.origins.record_use(requests);
        }
        self.log.reserve(requests.size());
        let begin = path.log_begin(turn.now.wall_ms, &mut self.log.entry);
        let mut replies = job.reply_buffer(&mut self.sessions, &mut leader.spare_replies);
        let (mut saw, replies_size_max) = (Version::NONE, turn.replies_size_max(&self.log.limits));
        // Each pass runs requests until one of them unblocks a client, which is then served before the next request.
        let (stop, wait) = loop {
            turn.set_client(job.client());
            let (requests, first) = job.requests(&self.sessions)?;
            let (common, version) = (turn.options(mode), turn.tables.version());
            let options = Options {
                audience: Some(&self.subscriptions.audience),
                info: turn.info,
                usage: turn.usage,
                waiters: Some(&mut self.leader.as_mut()?.blocked.queues),
                may_block: job.block.as_ref().is_some_and(|block| !block.is_expired),
                block_state: job.block.as_ref().and_then(|block| block.saved.as_deref()),
                shortage: self.shard.shortage_for(is_relayed, turn.headroom.as_ref()),
                headroom: turn.headroom.as_mut(),
                logs_replies: !begin.is_empty(),
                propagates: self.log.propagates(),
                ..path.options(&self.log.limits, requests, common)
            };
            let attribution = path.attribute(requests, &mut self.log.entry);
            let mut tx = Tx::new(turn.tables, &mut self.log.entry, turn.rng, options);
            let goes_on = |tx: &mut Tx<'_>, replies: &Replies, at| {
                path.log_reply(requests, at, replies, tx)
                    && replies.size() < replies_size_max
                    && tx.entry().len() < ENTRY_SIZE_MAX
            };
            let next = first + replies.len();
            let stop = requests.run(next, &mut tx, &mut self.lua, &mut replies, goes_on);
            let outcome = tx.finish();
            end_attribution(attribution, &mut self.log.entry);
            saw = saw.max(outcome.saw);
            self.expired += outcome.expired;
            self.log.has_flush |= outcome.has_signed;
            budget.add_outcome(&outcome);
            if let ReplyPath::Client(client) = path {
                self.events.on_changed(client, version, outcome.saw);
            }
            if stop != Stop::Ready || !self.serve_unblocked(turn, budget) {
                break (stop, outcome.wait);
            }
            path.log_unblocked(&mut self.log.entry);
        };

        // A follower learns from notes without a reply that this shard does not serve its first request.
        let is_refused = job.is_refused(stop, turn.tables);
        if let (Stop::Indexing, ReplyPath::Client(client), true) = (stop, &path, replies.is_empty())
        {
            self.sessions.open(*client).on_stopped_by_index(turn.tables);
        }
        if replies.is_empty() && !(is_refused && matches!(path, ReplyPath::Follower { .. })) {
            self.log.entry.drain(begin);
            self.return_nothing(&path, replies, is_refused);
            return wait;
        }
        let logged_size = self.log.entry.len() - begin.start;
        budget.add(&replies, logged_size);
        self.return_replies(turn, job, path, replies, (logged_size == 0).then_some(saw));
        None
    }

    /// Handles a batch whose first request has blocked or, if `is_refused`, belongs to another shard.
    fn return_nothing(&mut self, path: &ReplyPath, replies: Replies, is_refused: bool) {
        self.wants_turn |= is_refused;
        match (path, &mut self.leader) {
            (ReplyPath::Client(client), _) => {
                let session = self.sessions.open(*client);
                session.replies = replies;
                session.is_routed |= is_refused;
            }
            (ReplyPath::Origin { origin, number, .. }, Some(leader)) if is_refused => {
                leader.origins.respond(Due::Now, *origin, *number, Response::Replies(replies));
            }
            (ReplyPath::Follower { .. } | ReplyPath::Origin { .. }, _) => {}
        }
    }

    /// Ends a batch's notes, and holds its replies until the next entry is committed. If the batch has logged nothing,
    /// `only_saw` is the newest version that it has seen: the replies then wait for the commit of that, and for a
    /// confirmation (L3, L4).
    fn return_replies(
        &mut self,
        turn: &Turn<'_>,
        job: &Job,
        path: ReplyPath,
        mut replies: Replies,
        only_saw: Option<Version>,
    ) {
        self.slow_commands.note(job, &replies);
        path.prepare_timing(&mut replies, turn);
        path.log_end(&replies, &mut self.log.entry);
        let Some(leader) = &mut self.leader else { return };
        let at = self.log.next_position();
        match path {
            ReplyPath::Client(client) => {
                let session = self.sessions.open(client);
                session.replies = replies;
                session.on_leader_replied(only_saw.map_or(Attempt::Logged(at), |saw| {
                    let is_skipped = planted(Mutant::LeaderUnconfirmed);
                    let round = if is_skipped { Round(0) } else { self.log.raft.confirm() };
                    Attempt::Confirming(Confirmation { term: at.term, round, saw })
                }));
                self.sessions.update(client);
            }
            ReplyPath::Follower { id, member, is_behind, .. } => {
                self.log.awaiting.add(member);
                if is_behind {
                    let (_, incarnation, number) = id.to_fields();
                    let mut message = Vec::new();
                    Message::Replies { incarnation, number, replies: &[] }.encode(&mut message);
                    encode_replies(&replies, &mut message);
                    leader.inbox.reply_after(at.index, member, message);
                } else {
                    self.log.reading_replies.add(member);
                }
                if replies.size() <= SPARE_REPLIES_SIZE_MAX {
                    replies.clear();
                    leader.spare_replies = replies;
                }
            }
            ReplyPath::Origin { origin, number, last_write, logged } => {
                let due = only_saw.map_or(Due::Committed(at.index), |saw| {
                    let round = if planted(Mutant::RelaysUnconfirmed) {
                        Round(0)
                    } else {
                        self.log.raft.confirm()
                    };
                    Due::Confirmed(round, saw)
                });
                leader.origins.respond(due, origin, number, Response::Replies(replies));
                if last_write.is_some() {
                    let id = RequestId::of_origin(origin, number);
                    self.shard.logged_replies.add(self.log.now, at.index, id, logged);
                }
            }
        }
    }

    /// Serves the blocked clients that are due. They come first: no other request may see a changed key before the
    /// clients blocked on it are served. Returns false if some are left for the next turn.
    #[inline]
    fn serve_due_blocked(&mut self, turn: &mut Turn<'_>, budget: &mut Budget) -> bool {
        let due_at = self.leader.as_ref().and_then(|leader| leader.blocked.next_timer());
        let is_done = due_at.is_none_or(|at| at > turn.now.mono)
            || !self.log.takes_writes()
            || self.serve_blocked(turn, turn.now.mono, budget);
        self.wants_turn |= !is_done;
        is_done
    }

    /// Serves the clients that the last request has unblocked. Returns false if some are left.
    fn serve_unblocked(&mut self, turn: &mut Turn<'_>, budget: &mut Budget) -> bool {
        planted(Mutant::WakesLate) || self.serve_blocked(turn, Instant::ZERO, budget)
    }

    /// Runs the blocked commands whose keys have changed, and those that have timed out at `now`. Returns false if some
    /// are left, because the entry is full or the turn's budget is spent.
    fn serve_blocked(&mut self, turn: &mut Turn<'_>, now: Instant, budget: &mut Budget) -> bool {
        while !self.log.is_entry_full() && !budget.is_spent(&self.lua) {
            let job = self.leader.as_mut().and_then(|leader| leader.blocked.poll(now, turn.tables));
            let Some(job) = job else { return true };
            budget.add_request();
            let wait = self.run_watched(turn, &job, budget);
            let Some(leader) = &mut self.leader else { return true };
            if let Some(wait) = wait {
                leader.blocked.put_back(job, &wait, turn.now.mono);
                continue;
            }
            reached(Hook::WaitEnded);
            leader.blocked.remove(job.id(), turn.tables);
            if let JobId::Client(client) = job.id() {
                self.sessions.unblock(client, turn.now.mono);
            }
            self.sessions.watch_deadlines(turn.now.mono);
        }
        false
    }
}

/// Returns the limits for a read that a follower repeats after others with replies of `size` bytes. They share the
/// memory of one request, because a follower that catches up applies many entries in one turn, and can't delay a read.
fn limits_after(limits: RequestLimits, size: usize) -> RequestLimits {
    // The buffer of a reply doubles.
    let left = limits.work_size_max.saturating_sub(2 * size);
    RequestLimits { work_size_max: left.max(REPEATED_WORK_MIN.min(limits.work_size_max)), ..limits }
}

/// Finding replies in the log, at a follower.
impl Engine {
    /// Applies entries, and extracts the replies to this node's forwarded requests from them.
    pub(super) fn apply_entries(&mut self, turn: &mut Turn<'_>) {
        let (me, now) = (self.log.me, turn.now.mono);
        let own = Sender::Follower { member: me, incarnation: self.log.incarnation };
        let whole_size_max = self.log.limits.reply_slice();
        let mut version = turn.tables.version();
        // A stack of the batches whose notes have started: the client and the leader's time, or `None` for those of
        // other nodes. The notes of an unblocked command may be nested in those of another batch.
        let mut begun = SmallVec::<[Option<(LinkId, u64)>; 2]>::new();
        self.log.apply(turn.tables, |tables, at, note| {
            let before = std::mem::replace(&mut version, tables.version());
            self.shard.logged_replies.on_note(now, at.index, &note);
            if let Note::Begin { id, wall_ms } = note {
                let is_own = id.sender == own
                    || (id.follower() == Some(me) && planted(Mutant::TakesEarlierReplies));
                let client = is_own.then(|| self.sessions.on_found_in_log(id.number, now));
                return begun.push(client.flatten().map(|client| (client, wall_ms)));
            }
            let found =
                if matches!(note, Note::End(_)) { begun.pop() } else { begun.last().copied() };
            let Some((client, wall_ms)) = found.flatten() else { return };
            let Some(session) = self.sessions.get_mut(client) else { return };
            let Session { batches, replies, block, .. } = session;
            let Some(batch) = batches.front() else { return };
            let next = batch.first + replies.len();
            match note {
                Note::Reply(reply) if next < batch.requests.len() => {
                    replies.push(reply);
                    self.events.on_changed(client, before, version);
                }
                Note::Reads(count) if next < batch.requests.len() => {
                    // The leader has finished the request, so no clock limits it here.
                    let options = Options {
                        limits: limits_after(turn.limits, self.repeated_size),
                        audience: Some(&self.subscriptions.audience),
                        info: turn.info,
                        may_block: false,
                        block_state: block.as_ref().and_then(|block| block.saved.as_deref()),
                        shares_values: true,
                        whole_size_max,
                        ..Options::new(Mode::Copy, wall_ms)
                    };
                    let changes = &mut Vec::new();
                    let tx = &mut Tx::new(tables, changes, turn.rng, options);
                    let size = replies.bytes(0, replies.len()).len();
                    repeat_reads(batch, count, tx, &mut self.lua, replies);
                    self.repeated_size += replies.bytes(0, replies.len()).len() - size;
                }
                Note::Timing(times) => replies.timing.decode(times),
                Note::Failed(call) => replies.failures.push(call),
                Note::End(lookups) => {
                    replies.lookups = lookups;
                    session.on_leader_replied(Attempt::Logged(at));
                    if session.replies.is_empty() {
                        self.sessions.update(client);
                    }
                }
                _ => {}
            }
        });
    }
}
