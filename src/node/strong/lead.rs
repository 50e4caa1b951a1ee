//! How a leader runs a batch of requests, whether it comes from its own client, a follower or another shard.

use super::{
    engine::{Engine, Turn},
    job::{Job, Source},
    message::{Message, encode_replies},
    reply_path::{ReplyPath, end_attribution},
    request_id::RequestId,
    session::{Attempt, Confirmation},
    settle::Spent,
    shard::{Due, Said},
};
use base::{
    probe::{Flaw, Mutant, flawed, planted},
    record::Version,
    time::Instant,
};
use data::tx::{Options, Replies, Stop, Tx, Wait};
use raft::Round;

/// No more requests are added to an entry once it has this many bytes.
pub(super) const ENTRY_SIZE_MAX: usize = 1024 * 1024;

impl Engine {
    /// Runs a batch for the first time.
    pub(super) fn run_job(&mut self, turn: &mut Turn<'_>, job: Job, spent: &mut Spent) {
        if let Some(wait) = self.run_watched(turn, &job, spent) {
            self.park(job, wait, turn.tables);
        }
        if self.work.changes.len() >= ENTRY_SIZE_MAX {
            self.propose(turn.tables);
        }
    }

    /// Calls [`Engine::run_batch`], and lets the driver know meanwhile if the batch is another node's (L14).
    pub(super) fn run_watched(
        &mut self,
        turn: &mut Turn<'_>,
        job: &Job,
        spent: &mut Spent,
    ) -> Option<Wait> {
        let (Source::Remote { id, .. }, Some(watcher)) = (&job.source, self.hooks.watcher) else {
            return self.run_batch(turn, job, spent);
        };
        watcher(Some(*id));
        let wait = self.run_batch(turn, job, spent);
        watcher(None);
        wait
    }

    /// Runs as many requests of a batch as fit into the entry that is being built, and sends their replies on their
    /// way. Returns what the batch waits for if it blocks.
    fn run_batch(&mut self, turn: &mut Turn<'_>, job: &Job, spent: &mut Spent) -> Option<Wait> {
        let mode = self.leader_mode()?;
        let mut path = ReplyPath::of(job);
        self.work.make_room(job.requests(&self.sessions)?.0.size());
        let begin = path.log_begin(turn.now.wall_ms, &mut self.work.changes);
        let mut replies = self.reply_buffer(job, &path);
        let mut saw = Version::NONE;

        // Each pass runs requests until one of them unblocks a client, which is then served before the next request.
        let (stop, wait) = loop {
            let (requests, first) = job.requests(&self.sessions)?;
            let options = Options {
                audience: Some(&self.subscriptions.audience),
                waiters: Some(&mut self.waits.queues),
                may_block: job.block.as_ref().is_some_and(|block| !block.is_over),
                block_state: job.block.as_ref().and_then(|block| block.memo.as_deref()),
                shortage: self.moves.shortage_for(matches!(path, ReplyPath::Guest { .. })),
                shares_values: matches!(path, ReplyPath::Client(_)),
                whole_size_max: if path.allows_slices() {
                    self.limits.reply_slice()
                } else {
                    usize::MAX
                },
                ..turn.options(mode)
            };
            let version = turn.tables.version();
            let attribution = path.attribute(requests, &mut self.work.changes);
            let mut tx = Tx::new(turn.tables, &mut self.work.changes, turn.rng, options);
            let goes_on = |tx: &mut Tx<'_>, replies: &Replies, at| {
                path.log_reply(requests, at, replies, tx)
                    && replies.size() < self.limits.output_pause
                    && tx.entry().len() < ENTRY_SIZE_MAX
            };
            let next = first + replies.len();
            let stop = requests.run(next, &mut tx, &mut self.lua, &mut replies, goes_on);
            let outcome = tx.finish();
            end_attribution(attribution, &mut self.work.changes);
            saw = saw.max(outcome.saw);
            self.expired += outcome.expired;
            spent.add_work(&outcome);
            if let ReplyPath::Client(client) = path {
                self.news.on_changed(client, (version, outcome.saw));
            }
            if stop != Stop::Ready
                || !(flawed(Flaw::WakesLate) || self.wake(turn, Instant::ZERO, spent))
            {
                break (stop, outcome.wait);
            }
            path.log_unblocked(&mut self.work.changes);
        };

        // A follower learns from notes without a reply that this shard does not serve its first request.
        let is_refused = stop == Stop::Elsewhere;
        if replies.is_empty() && !(is_refused && matches!(path, ReplyPath::Follower { .. })) {
            self.work.changes.drain(begin);
            self.return_nothing(&path, replies, is_refused);
            return wait;
        }
        let logged_size = self.work.changes.len() - begin.start;
        spent.add(&replies, logged_size);
        path.log_end(&replies, &mut self.work.changes);
        self.return_replies(turn.now.mono, path, replies, (logged_size == 0).then_some(saw));
        None
    }

    /// Returns an empty buffer for the replies to a batch. A client of this node reuses that of its session.
    fn reply_buffer(&mut self, job: &Job, path: &ReplyPath) -> Replies {
        match (path, job.remote_requests()) {
            (ReplyPath::Client(client), _) => {
                if let Some(session) = self.sessions.get_mut(*client) {
                    return std::mem::take(&mut session.replies);
                }
            }
            (ReplyPath::Guest { .. }, Some(requests)) => self.guests.note_use(requests),
            _ => {}
        }
        Replies::default()
    }

    /// Handles a batch whose first request has blocked or, if `is_refused`, belongs to another shard.
    fn return_nothing(&mut self, path: &ReplyPath, replies: Replies, is_refused: bool) {
        self.work.is_left |= is_refused;
        match *path {
            ReplyPath::Client(client) => {
                if let Some(session) = self.sessions.get_mut(client) {
                    session.replies = replies;
                    session.is_routed |= is_refused;
                }
            }
            ReplyPath::Guest { guest, number, .. } if is_refused => {
                self.guests.owe(Due::Now, guest, number, Said::Replies(replies));
            }
            ReplyPath::Follower { .. } | ReplyPath::Guest { .. } => {}
        }
    }

    /// Holds the replies until the next entry is committed. If the batch has logged nothing, `only_saw` is the newest
    /// version that it has seen: the replies then wait for the commit of that, and for a confirmation (L3, L4).
    fn return_replies(
        &mut self,
        now: Instant,
        path: ReplyPath,
        replies: Replies,
        only_saw: Option<Version>,
    ) {
        let (term, index) = (self.raft.term(), self.raft.last().index.next());
        let mut confirm = |is_skipped| if is_skipped { Round(0) } else { self.raft.confirm() };
        match path {
            ReplyPath::Client(client) => {
                let Some(session) = self.sessions.get_mut(client) else { return };
                session.replies = replies;
                session.is_fenced = false;
                session.attempt = match only_saw {
                    None => Attempt::Logged(raft::Position { term, index }),
                    Some(saw) => {
                        let round = confirm(planted(Mutant::LeaderUnconfirmed));
                        Attempt::Confirming(Confirmation { term, round, saw })
                    }
                };
                self.sessions.update(client);
            }
            ReplyPath::Follower { id, member, is_behind, .. } => {
                self.work.awaiting.add(member);
                if is_behind {
                    self.inbox.reply_after(index, member, replies_message(id, &replies));
                }
            }
            ReplyPath::Guest { guest, number, last_write, logged } => {
                if last_write.is_some() {
                    self.guests.receipts.add(
                        (now, index),
                        RequestId::of_guest(guest, number),
                        logged,
                    );
                }
                let due = match only_saw {
                    None => Due::Committed(index),
                    Some(saw) => Due::Confirmed(confirm(flawed(Flaw::RelaysUnconfirmed)), saw),
                };
                self.guests.owe(due, guest, number, Said::Replies(replies));
            }
        }
    }
}

/// Encodes the message that carries the replies to a follower that can't read them from its log.
fn replies_message(id: RequestId, replies: &Replies) -> Vec<u8> {
    let (_, incarnation, number) = id.to_fields();
    let mut message = Vec::new();
    Message::Replies { incarnation, number, replies: &[] }.encode(&mut message);
    encode_replies(replies, &mut message);
    message
}
