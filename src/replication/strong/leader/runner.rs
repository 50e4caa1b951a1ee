//! Runs batches at the leader, and sends their replies on their way.

use super::{
    job::{Job, JobId},
    origins::{Due, Response},
    reply_path::{ReplyPath, end_attribution},
    slow_commands::SlowCommands,
    state::Leader,
};
use crate::{
    client::{
        session::{Attempt, Confirmation},
        sessions::Sessions,
    },
    feeds::Feeds,
    post::Post,
    replication::raft_log::{ENTRY_SIZE_MAX, RaftLog},
    request_id::RequestId,
    shard::state::Shard,
    turn::{Budget, RequestWatcher, Turn},
};
use base::{
    probe::{Hook, Mutant, planted, reached},
    record::Version,
    time::Instant,
};
use data::{
    lua,
    tx::{Expired, Mode, Options, Replies, Stop, Tx, Wait},
};
use raft::Round;

/// A leader reuses the buffer of a follower's replies if they had at most this many bytes.
const SPARE_REPLIES_SIZE_MAX: usize = 64 * 1024;

/// A leader, with the parts of the engine that its batches use.
pub(crate) struct Runner<'a> {
    pub(crate) leader: &'a mut Leader,
    pub(crate) log: &'a mut RaftLog,
    pub(crate) post: &'a mut Post,
    pub(crate) sessions: &'a mut Sessions,
    pub(crate) feeds: &'a mut Feeds,
    pub(crate) shard: &'a mut Shard,
    pub(crate) lua: &'a mut lua::Engine,
    pub(crate) slow_commands: &'a mut SlowCommands,
    pub(crate) expired: &'a mut Expired,
    pub(crate) wants_turn: &'a mut bool,
    pub(crate) watcher: Option<RequestWatcher>,
}

/// A batch that is running.
struct Run<'a> {
    job: &'a Job,
    mode: Mode,
    path: &'a mut ReplyPath,
    replies: &'a mut Replies,
    /// Whether the replies go into the entry.
    logs_replies: bool,
    /// The newest version that its requests have seen.
    saw: Version,
    wait: Option<Wait>,
}

impl Runner<'_> {
    /// Runs a batch for the first time.
    pub(crate) fn run_job(&mut self, turn: &mut Turn<'_>, job: Job, budget: &mut Budget) {
        // A flush begins an entry, so that the state before its position has all earlier writes of other clients.
        if job.requests(self.sessions).is_some_and(|(requests, _)| requests.has_flush()) {
            self.log.propose(turn.tables);
        }
        match self.run_watched(turn, &job, budget) {
            Some(wait) => self.leader.block(job, wait, self.sessions, self.post, turn),
            None => self.leader.inbox.keep_if_searching(job, turn.tables),
        }
        if self.log.entry.len() >= ENTRY_SIZE_MAX {
            self.log.propose(turn.tables);
        }
    }

    /// Runs the blocked commands whose keys have changed, and those that have timed out at `now`. Returns false if some
    /// are left, because the entry is full or the turn's budget is spent.
    pub(crate) fn serve_blocked(
        &mut self,
        turn: &mut Turn<'_>,
        now: Instant,
        budget: &mut Budget,
    ) -> bool {
        while self.log.entry.len() < ENTRY_SIZE_MAX && !budget.is_spent(self.lua, turn.tables) {
            let Some(job) = self.leader.blocked.poll(now, turn.tables) else { return true };
            budget.add_request();
            if let Some(wait) = self.run_watched(turn, &job, budget) {
                self.leader.blocked.put_back(job, &wait, turn.now.mono);
                continue;
            }
            reached(Hook::WaitEnded);
            self.leader.blocked.remove(job.id(), turn.tables);
            if let JobId::Client(client) = job.id() {
                self.sessions.unblock(client, turn.now.mono);
            }
            self.sessions.watch_deadlines(turn.now.mono);
        }
        false
    }

    /// Calls [`Runner::run_batch`], and lets the driver know meanwhile if the batch is another node's (L14).
    #[inline(always)]
    fn run_watched(&mut self, turn: &mut Turn<'_>, job: &Job, budget: &mut Budget) -> Option<Wait> {
        let (JobId::Remote(id), Some(watcher)) = (job.id(), self.watcher) else {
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
        let (mode, mut path) = (self.log.leader_mode()?, ReplyPath::of(job));
        let (requests, _) = job.requests(self.sessions)?;
        if matches!(path, ReplyPath::Origin { .. }) {
            self.leader.origins.record_use(requests);
        }
        self.log.reserve(requests.size());
        let begin = path.log_begin(turn.now.wall_ms, &mut self.log.entry);
        let mut replies = job.reply_buffer(self.sessions, &mut self.leader.spare_replies);
        let mut run = Run {
            job,
            mode,
            path: &mut path,
            replies: &mut replies,
            logs_replies: !begin.is_empty(),
            saw: Version::NONE,
            wait: None,
        };
        // A client that a request unblocks is served before the next request.
        let stop = loop {
            let stop = self.run_requests(turn, &mut run, budget)?;
            if stop != Stop::Ready
                || !(planted(Mutant::WakesLate) || self.serve_blocked(turn, Instant::ZERO, budget))
            {
                break stop;
            }
            run.path.log_unblocked(&mut self.log.entry);
        };
        let Run { saw, wait, .. } = run;

        // A follower learns from notes without a reply that this shard does not serve its first request.
        let is_refused = job.is_refused(stop, turn.tables);
        let tells_follower = is_refused && matches!(path, ReplyPath::Follower { .. });
        if replies.is_empty() && !tells_follower {
            self.log.entry.drain(begin);
            self.return_nothing(turn, &path, replies, stop, is_refused);
            return wait;
        }
        let logged_size = self.log.entry.len() - begin.start;
        budget.add(&replies, logged_size);
        if let Some(id) = path.unlogged(job, &replies, self.log, begin) {
            self.log.entry.clear();
            self.slow_commands.note(job, &replies);
            replies.timing.ran_at = turn.now.mono;
            let (blocks, raft) = (job.block.is_some(), &mut self.log.raft);
            self.leader.reply_messages.add_unlogged(id, blocks, &replies, raft);
            return None;
        }
        self.return_replies(turn, job, path, replies, (logged_size == 0).then_some(saw));
        None
    }

    /// Runs the next requests in one `Tx`, until the batch ends, the entry is full or a client is unblocked. Returns
    /// `None` if the client no longer waits for them.
    #[inline(always)]
    fn run_requests(
        &mut self,
        turn: &mut Turn<'_>,
        run: &mut Run<'_>,
        budget: &mut Budget,
    ) -> Option<Stop> {
        let Run { job, mode, ref mut path, ref mut replies, logs_replies, .. } = *run;
        turn.set_client(job.client());
        let (requests, first) = job.requests(self.sessions)?;
        let (common, version) = (turn.options(mode), turn.tables.version());
        let replies_size_max = turn.replies_size_max(&self.log.limits);
        let is_relayed = matches!(path, ReplyPath::Origin { .. });
        let options = Options {
            audience: Some(&self.feeds.subscriptions.audience),
            info: turn.info,
            usage: turn.usage,
            waiters: Some(&mut self.leader.blocked.queues),
            may_block: job.block.as_ref().is_some_and(|block| !block.is_expired),
            block_state: job.block.as_ref().and_then(|block| block.saved.as_deref()),
            shortage: self.shard.shortage_for(is_relayed, turn.headroom.as_ref()),
            headroom: turn.headroom.as_mut(),
            logs_replies,
            propagates: self.log.propagates(),
            ..path.options(&self.log.limits, requests, common)
        };
        let attribution = path.attribute(requests, &mut self.log.entry);
        let mut tx = Tx::new(turn.tables, &mut self.log.entry, turn.rng, options);
        let goes_on = |tx: &mut Tx<'_>, replies: &Replies, at| {
            path.log_reply(requests, at, replies, tx)
                && replies.size() < replies_size_max
                && tx.changes.len() < ENTRY_SIZE_MAX
        };
        let stop = requests.run(first + replies.len(), &mut tx, self.lua, replies, goes_on);
        let outcome = tx.finish();
        end_attribution(attribution, &mut self.log.entry);
        *self.expired += outcome.expired;
        self.log.has_flush |= outcome.has_signed;
        if let ReplyPath::Client(client) = **path {
            self.feeds.events.on_changed(client, version, outcome.saw);
        }
        budget.add_outcome(&outcome);
        (run.saw, run.wait) = (run.saw.max(outcome.saw), outcome.wait);
        Some(stop)
    }

    /// Handles a batch whose first request has blocked, waits for an index or, if `is_refused`, must be sent again.
    fn return_nothing(
        &mut self,
        turn: &Turn<'_>,
        path: &ReplyPath,
        replies: Replies,
        stop: Stop,
        is_refused: bool,
    ) {
        *self.wants_turn |= is_refused;
        match *path {
            ReplyPath::Client(client) => {
                let session = self.sessions.open(client);
                if stop == Stop::Indexing {
                    session.on_stopped_by_index(turn.tables);
                }
                session.replies = replies;
                session.is_routed |= is_refused;
            }
            ReplyPath::Origin { origin, number, .. } if is_refused => {
                let response = Response::Replies(replies);
                self.leader.origins.respond(Due::Now, origin, number, response);
            }
            ReplyPath::Follower { .. } | ReplyPath::Origin { .. } => {}
        }
    }

    /// Ends a batch's notes, and holds its replies until the next entry is committed. If the batch has logged nothing,
    /// `only_saw` is the newest version that it has seen: the replies then wait for the commit of that, and for a
    /// confirmation (L3, L4).
    #[inline(always)]
    fn return_replies(
        &mut self,
        turn: &Turn<'_>,
        job: &Job,
        path: ReplyPath,
        mut replies: Replies,
        only_saw: Option<Version>,
    ) {
        self.slow_commands.note(job, &replies);
        if !matches!(path, ReplyPath::Client(_)) {
            replies.timing.ran_at = turn.now.mono;
        }
        path.log_end(&replies, &mut self.log.entry);
        let at = self.log.next_position();
        match path {
            ReplyPath::Client(client) => {
                let session = self.sessions.open(client);
                session.replies = replies;
                session.on_leader_replied(only_saw.map_or(Attempt::Logged(at), |saw| {
                    let is_skipped = planted(Mutant::LeaderUnconfirmed);
                    let round = if is_skipped { Round(0) } else { self.log.raft.confirm(None) };
                    Attempt::Confirming(Confirmation { term: at.term, round, saw })
                }));
                self.sessions.update(client);
            }
            ReplyPath::Follower { id, member, is_behind, .. } => {
                self.log.awaiting.add(member);
                if is_behind {
                    self.leader.reply_messages.add_logged(id, &replies, at.index);
                } else {
                    self.log.reading_replies.add(member);
                }
                if replies.size() <= SPARE_REPLIES_SIZE_MAX {
                    replies.clear();
                    self.leader.spare_replies = replies;
                }
            }
            ReplyPath::Origin { origin, number, last_write, logged } => {
                let due = only_saw.map_or(Due::Committed(at.index), |saw| {
                    let is_skipped = planted(Mutant::RelaysUnconfirmed);
                    let round = if is_skipped { Round(0) } else { self.log.raft.confirm(None) };
                    Due::Confirmed(round, saw)
                });
                self.leader.origins.respond(due, origin, number, Response::Replies(replies));
                if last_write.is_some() {
                    let id = RequestId::of_origin(origin, number);
                    self.shard.logged_replies.add(self.log.now, at.index, id, logged);
                }
            }
        }
    }
}
