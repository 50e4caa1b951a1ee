//! Runs clients' requests at the leader, and arranges for their replies to be sent once that is safe.
//!
//! This is where a SET is executed. The leader does not wait for Raft first. It immediately changes its *tables*, the
//! keys in memory, and appends the change to the log entry that it is building (`log.entry`). That entry is proposed
//! when it is full, or at the end of the *turn*, which is one iteration of the node's event loop. The reply is held
//! back until the entry is committed (L3).
//!
//! Requests run in *batches*, each of which has consecutive requests of one client. A [`Job`] is a batch together with
//! its source. The source decides the [`ReplyPath`], the way in which the replies get back to the client:
//!
//! | the client is connected to | the replies |
//! |---|---|
//! | this node | wait in the client's *session*, its queue of unanswered requests |
//! | a follower | are written into the log entry, where the follower finds them when it applies the entry |
//! | an *origin*, a node that relays requests to this shard | are sent to that node in a message |
//!
//! Records in an entry that change no key, such as these replies, are called *notes*. The notes of one batch stand
//! between a `Begin` note and an `End` note. The replies to an origin's writes are logged too, so that a later leader
//! can still tell the origin what happened.
//!
//! A request can stop without a reply in three ways:
//!
//! - It *blocks*, like BLPOP on an empty list, and runs again when its key changes or its timeout passes.
//! - It waits for a *search index*, which commands such as FT.SEARCH use. Either the index is behind the keys, or the
//!   search is a *long search*, which continues in the background over several turns.
//! - It is *refused*, which means that the client's node must send it again. Usually another shard owns its keys. An
//!   origin's request is also refused if its search index is behind.
//!
//! Labels such as L3 name rules in `docs/internals`. `reached(..)` and `planted(..)` do nothing in production: the
//! first tells the simulator that a case has occurred, and the second lets tests switch on a bug that they must find.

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
    hint::rarely,
    probe::{Hook, Mutant, planted, reached},
    record::Version,
    time::Instant,
};
use data::{
    lua,
    tx::{Expired, Mode, Options, Replies, Stop, Tx, Wait},
};
use raft::Round;

/// The buffer of a follower's replies is kept for the next job only if the replies had at most this many bytes.
const SPARE_REPLIES_SIZE_MAX: usize = 64 * 1024;

/// Borrows what a leader needs to run requests from the *engine*, the part of the node that runs the databases which
/// Raft replicates. It has no state of its own.
///
/// At the end of each turn, the engine creates a `Runner` for each queued job and calls [`Runner::run_job`]. Between
/// two jobs it calls [`Runner::serve_blocked`] if a blocked command is due. Both add their work to the turn's
/// [`Budget`], which keeps the turn down to a few milliseconds.
pub(crate) struct Runner<'a> {
    /// The state that exists only while this node leads, such as the blocked commands.
    pub(crate) leader: &'a mut Leader,
    /// Raft, and the entry that is being built.
    pub(crate) log: &'a mut RaftLog,
    /// The outgoing messages to other members.
    pub(crate) post: &'a mut Post,
    /// The unanswered requests of this node's own clients.
    pub(crate) sessions: &'a mut Sessions,
    /// What is known of the readers of committed entries: Pub/Sub subscribers, and clients that cache keys.
    pub(crate) feeds: &'a mut Feeds,
    /// The state that this member needs if its cluster is one shard of several.
    pub(crate) shard: &'a mut Shard,
    pub(crate) lua: &'a mut lua::Engine,
    /// Collects the slow commands of other nodes' clients, for this node's SLOWLOG.
    pub(crate) slow_commands: &'a mut SlowCommands,
    /// Counts the keys and hash fields that have expired.
    pub(crate) expired: &'a mut Expired,
    /// Set to true to get another turn at once, for work that is left over.
    pub(crate) wants_turn: &'a mut bool,
    /// A callback that is told which job of another node is running. See [`Runner::run_watched`].
    pub(crate) watcher: Option<RequestWatcher>,
}

/// The state of a job while it runs. A job is interrupted whenever one of its requests unblocks another client, and
/// this state lasts across those interruptions.
struct Run<'a> {
    job: &'a Job,
    /// Always [`Mode::Leader`], which allows changes and has the version after which this leader numbers them.
    mode: Mode,
    path: &'a mut ReplyPath,
    /// The replies so far.
    replies: &'a mut Replies,
    /// True if replies are written into the entry, and so need room in the log too.
    logs_replies: bool,
    /// The version of the newest change that the requests have made or seen. Versions number the changes in order.
    saw: Version,
    /// What the last request waits for, if it has blocked.
    wait: Option<Wait>,
}

/// What must happen before the replies to a batch may be sent.
#[derive(Clone, Copy)]
enum Release {
    /// The batch has added to the entry that is being built. That entry must be committed.
    AfterCommit,
    /// The batch has logged nothing. A majority must confirm that this node still leads (L4), and the newest change
    /// that the batch has seen, with the version `saw`, must be committed (L3).
    AfterConfirmation { saw: Version },
}

impl Runner<'_> {
    /// Runs a job that comes from the queue. If its command blocks, [`Runner::serve_blocked`] runs it again later.
    pub(crate) fn run_job(&mut self, turn: &mut Turn<'_>, job: Job, budget: &mut Budget) {
        // An operator can undo a flush by restoring the state before its entry. That should keep all the writes that
        // other clients made before the flush. So a batch with FLUSHALL, FLUSHDB or SWAPDB begins a new entry: the
        // changes so far are proposed first.
        let has_flush =
            job.requests(self.sessions).is_some_and(|(requests, _)| requests.has_flush());
        if rarely(has_flush) {
            self.log.propose(turn.tables);
        }

        match self.run_watched(turn, &job, budget) {
            // The command has blocked. The leader keeps the job until a key is ready or the timeout has passed.
            Some(wait) => self.leader.block(job, wait, self.sessions, self.post, turn),
            // The job is dropped, unless it comes from another node and has started a long search. The inbox, which
            // queues the jobs of other nodes, then keeps it until that search has ended.
            None => self.leader.inbox.keep_if_searching(job, turn.tables),
        }

        if self.log.entry.len() >= ENTRY_SIZE_MAX {
            self.log.propose(turn.tables);
        }
    }

    /// Runs the blocked commands, such as BLPOP, whose keys have changed or whose timeouts have passed by `now`.
    /// Returns false if it had to stop early, because the entry is full or the turn's budget is spent.
    pub(crate) fn serve_blocked(
        &mut self,
        turn: &mut Turn<'_>,
        now: Instant,
        budget: &mut Budget,
    ) -> bool {
        while self.log.entry.len() < ENTRY_SIZE_MAX && !budget.is_spent(self.lua, turn.tables) {
            let Some(job) = self.leader.blocked.poll(now, turn.tables) else { return true };
            budget.add_request();

            // The command may block again, for example if the key does not have what the command waits for.
            if let Some(wait) = self.run_watched(turn, &job, budget) {
                self.leader.blocked.put_back(job, &wait, turn.now.mono);
                continue;
            }

            // The command has stopped blocking. A blocked command has no deadline, but its reply may now wait for a
            // commit, and that wait has one. `watch_deadlines` makes sure that a check of the deadlines is scheduled.
            reached(Hook::WaitEnded);
            self.leader.blocked.remove(job.id(), turn.tables);
            if let JobId::Client(client) = job.id() {
                self.sessions.unblock(client, turn.now.mono);
            }
            self.sessions.watch_deadlines(turn.now.mono);
        }
        false
    }

    /// Calls [`Runner::run_batch`]. If the job comes from another node, the `watcher` callback gets the job's id before
    /// the job runs, and `None` afterwards.
    ///
    /// Should the job hang or panic, a separate thread reports that id to the other nodes. The job's sender then does
    /// not retry it, so that it can't stop the next leader too (L14).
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

    /// Runs as many requests of a job as fit into the entry and the turn, and arranges for their replies to be sent.
    /// The client's node keeps the remaining requests, and has them run later.
    ///
    /// If the job is a command that blocks, returns what the command waits for. Otherwise returns `None`.
    fn run_batch(&mut self, turn: &mut Turn<'_>, job: &Job, budget: &mut Budget) -> Option<Wait> {
        // Nothing runs if this node is not ready to lead, or if the client no longer waits. `leader_mode` returns
        // `None` in the first case, and `job.requests` in the second.
        let mode = self.log.leader_mode()?;
        let mut path = ReplyPath::of(job);
        let (requests, _) = job.requests(self.sessions)?;

        // Eviction prefers to keep the keys that are in use. If it needs that information, record which keys the
        // origin's batch uses.
        if matches!(path, ReplyPath::Origin { .. }) {
            self.leader.origins.record_use(requests);
        }

        // Make room in the entry's buffer, and write the `Begin` note. `begin_note` is its range of bytes in the entry.
        // The range is empty if no replies are logged: for this node's clients, and for an origin's batch that only
        // reads.
        self.log.reserve(requests.size());
        let begin_note = path.log_begin(turn.now.wall_ms, &mut self.log.entry);
        // Take an empty buffer for the replies. A client of this node lends the one in its session, and a job of
        // another node takes the leader's spare one.
        let mut replies = job.reply_buffer(self.sessions, &mut self.leader.spare_replies);
        let mut run = Run {
            job,
            mode,
            path: &mut path,
            replies: &mut replies,
            logs_replies: !begin_note.is_empty(),
            saw: Version::NONE,
            wait: None,
        };

        // Run the requests. `Stop::Ready` means that one of them has changed a key on which a client is blocked. As in
        // Redis, that client is served before the next request.
        let stop = loop {
            let stop = self.run_requests(turn, &mut run, budget)?;
            if stop != Stop::Ready {
                break stop;
            }
            // Pass the time zero, so that no command times out here. Only those with a changed key are served.
            let has_served_all =
                planted(Mutant::WakesLate) || self.serve_blocked(turn, Instant::ZERO, budget);
            if !has_served_all {
                break stop;
            }
            // Tell a follower that the changes since the last reply are those of the unblocked commands. It would
            // otherwise attribute them to the next request of this batch. That matters to a client that caches keys,
            // and has asked not to be told of its own changes (CLIENT TRACKING NOLOOP).
            run.path.log_unblocked(&mut self.log.entry);
        };
        let Run { saw, wait, .. } = run;

        // If not even the first request has a reply, take the `Begin` note out of the entry again. The exception is a
        // follower's batch that is refused. The follower learns of that from the log, by finding `Begin` and `End` with
        // no reply between them.
        let is_refused = job.is_refused(stop, turn.tables);
        let refuses_follower = is_refused && matches!(path, ReplyPath::Follower { .. });
        if rarely(replies.is_empty() && !refuses_follower) {
            self.log.entry.drain(begin_note);
            self.return_nothing(turn, &path, replies, stop, is_refused);
            return wait;
        }
        let logged_size = self.log.entry.len() - begin_note.start;
        budget.add(&replies, logged_size);

        // A follower's writes may have changed nothing, such as SETNX on an existing key. If the entry has nothing but
        // their replies, it is not worth replicating. `unlogged` returns the id of the batch in that case. Drop the
        // entry then, and let `reply_messages` send the replies to the follower in a message.
        if let Some(id) = path.unlogged(job, &replies, self.log, begin_note) {
            self.log.entry.clear();
            self.slow_commands.note(job, &replies);
            replies.timing.ran_at = turn.now.mono;
            let is_blocking = job.block.is_some();
            self.leader.reply_messages.add_unlogged(id, is_blocking, &replies, &mut self.log.raft);
            return None;
        }

        // `logged_size` counts both changes and notes. So it is never 0 for a follower's batch, which has a `Begin`
        // note even if it only reads.
        let release = if logged_size == 0 {
            Release::AfterConfirmation { saw }
        } else {
            Release::AfterCommit
        };
        self.return_replies(turn, job, path, replies, release);
        None
    }

    /// Executes the next requests of a job in one [`Tx`], which applies their changes to the tables and appends them to
    /// the entry. Returns why it has stopped, or `None` if the client no longer waits for the requests.
    #[inline(always)]
    fn run_requests(
        &mut self,
        turn: &mut Turn<'_>,
        run: &mut Run<'_>,
        budget: &mut Budget,
    ) -> Option<Stop> {
        let Run { job, mode, ref mut path, ref mut replies, logs_replies, .. } = *run;
        turn.set_client(job.client());
        let (requests, first_unanswered) = job.requests(self.sessions)?;

        // Collect the conditions under which the requests run:
        //
        // - `audience` is the cluster's Pub/Sub subscribers.
        // - `info` serves scripts that call INFO, and `usage` serves OBJECT FREQ and OBJECT IDLETIME.
        // - `waiters` has the keys on which clients are blocked, so that a write notices when it changes one of them.
        // - `may_block` is true for a blocking command, unless that has timed out or was told to end.
        // - `block_state` is what that command saved when it blocked before, if it has.
        // - `shortage` is the error for writes that add data while memory or disk space is short. `is_relayed` matters
        //   because no member of this shard has checked an origin's requests against the free space yet.
        // - `headroom` says how much the data may still grow.
        // - `propagates` says whether edits of collections are also logged as commands, for Redis replicas.
        //
        // `path.options` adds the limits that depend on where the replies go, and keeps the other options of the turn.
        let mut turn_options = turn.options(mode);
        turn_options.limits.work_size_max =
            self.log.allowance.work_max_for(requests.size(), turn.limits.work_size_max);
        let version_before = turn.tables.version();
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
            ..path.options(&self.log.limits, requests, turn_options)
        };

        // If an origin's client caches keys (CLIENT TRACKING), a note in the entry names it as the author of the
        // changes that follow. With the option NOLOOP, it gets no invalidations for those. `end_attribution` below
        // marks where its changes end.
        let author_note = path.attribute(requests, &mut self.log.entry);

        // Execute the requests. After each one, log its reply if the path needs that, and stop if the replies or the
        // entry have grown too large.
        let mut tx = Tx::new(turn.tables, &mut self.log.entry, turn.rng, options);
        let after_request = |tx: &mut Tx<'_>, replies: &Replies, index| {
            let may_continue = path.log_reply(requests, index, replies, tx);
            may_continue && replies.size() < replies_size_max && tx.changes.len() < ENTRY_SIZE_MAX
        };
        // After an interruption, continue behind the requests that have their replies already.
        let next = first_unanswered + replies.len();
        let stop = requests.run(next, &mut tx, self.lua, replies, after_request);
        let outcome = tx.finish();
        end_attribution(author_note, &mut self.log.entry);

        // Record what the requests have done. A flush writes a note that says who has flushed, for the audit trail.
        // `has_signed` means that the entry may now have such a note, and `has_flush` tells the log to look for it.
        *self.expired += outcome.expired;
        self.log.has_flush |= outcome.has_signed;
        if let ReplyPath::Client(client) = **path {
            // With CLIENT TRACKING NOLOOP, a client gets no invalidations for its own changes. So record which changes
            // are this client's: those after `version_before`, up to `outcome.saw`.
            self.feeds.events.on_changed(client, version_before, outcome.saw);
        }
        budget.add_outcome(&outcome);
        run.saw = run.saw.max(outcome.saw);
        run.wait = outcome.wait;
        Some(stop)
    }

    /// Handles a job that has produced no reply, so that `replies` is an empty buffer. Its first request has blocked,
    /// waits for a search index, or was refused. A refused request must be sent again, usually to another shard.
    fn return_nothing(
        &mut self,
        turn: &Turn<'_>,
        path: &ReplyPath,
        replies: Replies,
        stop: Stop,
        is_refused: bool,
    ) {
        // A refusal is passed on in a turn, so ask for one.
        *self.wants_turn |= is_refused;
        match *path {
            // The session gets back the buffer that it has lent. A refused batch goes to the node's router next, which
            // sends it to the right shard.
            ReplyPath::Client(client) => {
                let session = self.sessions.open(client);
                if stop == Stop::Indexing {
                    // The session must not try again until a search index has caught up.
                    session.on_stopped_by_index(turn.tables);
                }
                session.replies = replies;
                session.is_routed |= is_refused;
            }
            // A response without replies tells an origin that its batch was refused.
            ReplyPath::Origin { origin, number, .. } if is_refused => {
                let response = Response::Replies(replies);
                self.leader.origins.respond(Due::Now, origin, number, response);
            }
            // The job has blocked or waits for a search, and the other node keeps waiting. A follower's refused batch
            // does not get here, because its refusal is logged.
            ReplyPath::Follower { .. } | ReplyPath::Origin { .. } => {}
        }
    }

    /// Writes the job's `End` note if it has notes, and stores its replies where they wait for their `release`.
    #[inline(always)]
    fn return_replies(
        &mut self,
        turn: &Turn<'_>,
        job: &Job,
        path: ReplyPath,
        mut replies: Replies,
        release: Release,
    ) {
        self.slow_commands.note(job, &replies);
        if !matches!(path, ReplyPath::Client(_)) {
            // The client is at another node, so note when its batch has run here.
            replies.timing.ran_at = turn.now.mono;
        }
        path.log_end(&replies, &mut self.log.entry);

        // The entry that is being built will have this position in the Raft log.
        let at = self.log.next_position();
        match path {
            // The replies wait in the client's session. The session's `Attempt` records what they wait for.
            ReplyPath::Client(client) => {
                let session = self.sessions.open(client);
                session.replies = replies;
                let attempt = match release {
                    Release::AfterCommit => Attempt::Logged(at),
                    Release::AfterConfirmation { saw } => {
                        // `confirm` asks for a round of heartbeats, and returns the number of that round. Its argument
                        // would name the follower that has forwarded the read, and there is none. Round 0 always counts
                        // as confirmed.
                        let is_skipped = planted(Mutant::LeaderUnconfirmed);
                        let round = if is_skipped { Round(0) } else { self.log.raft.confirm(None) };
                        Attempt::Confirming(Confirmation { term: at.term, round, saw })
                    }
                };
                session.on_leader_replied(attempt);
                // Put the session into the list of those whose attempt is in progress.
                self.sessions.update(client);
            }

            // The replies are in the entry already, and the follower releases them when that is committed. So `release`
            // is not needed here. `awaiting` is the set of followers that are told of the commit without delay.
            // `is_behind` means that this follower lags, and has asked not to depend on its own log for the replies.
            ReplyPath::Follower { id, member, is_behind, .. } => {
                self.log.awaiting.add(member);
                if is_behind {
                    // This follower would take long to reach the entry, so it also gets the replies in a message.
                    self.leader.reply_messages.add_logged(id, &replies, at.index);
                } else {
                    // This follower has no other way to get the replies. The members in `reading_replies` are sent the
                    // committed entry even if their disk hangs, so that they acknowledge nothing.
                    self.log.reading_replies.add(member);
                }
                if replies.size() <= SPARE_REPLIES_SIZE_MAX {
                    replies.clear();
                    self.leader.spare_replies = replies;
                }
            }

            // The replies go into a response for the origin. `due` says what must happen before that response is sent.
            ReplyPath::Origin { origin, number, last_write, logged } => {
                let due = match release {
                    Release::AfterCommit => Due::Committed(at.index),
                    Release::AfterConfirmation { saw } => {
                        let is_skipped = planted(Mutant::RelaysUnconfirmed);
                        let round = if is_skipped { Round(0) } else { self.log.raft.confirm(None) };
                        Due::Confirmed(round, saw)
                    }
                };
                self.leader.origins.respond(due, origin, number, Response::Replies(replies));

                // `last_write` is the index of the last request that may write. If there is one, the replies up to it
                // were written into the entry, and `logged` is a copy of them. Keep that copy, because the origin asks
                // for it if the response is lost.
                if last_write.is_some() {
                    let id = RequestId::of_origin(origin, number);
                    self.shard.logged_replies.add(self.log.now, at.index, id, logged);
                }
            }
        }
    }
}
