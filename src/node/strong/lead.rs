//! How a leader runs requests: those of its own clients, and those that followers have forwarded.

use super::{
    engine::{Engine, Turn},
    hooks::RequestId,
    inbox::{Forwarded, Job},
    message::{Message, encode_replies},
    notes::{Note, READ_REPLY_SIZE_MAX, Tag},
    session::{Attempt, Confirmation, Patience, Session},
    settle::Spent,
    shard::GUEST,
};
use crate::LinkId;
use base::{
    probe::{Flaw, Mutant, flawed, planted},
    record::Version,
    time::Instant,
};
use data::{
    messages::Audience,
    tx::{Mode, Options, Replies, Stop, Tx, Wait, Waiters},
};
use raft::{Position, Round};

/// No more requests are added to an entry once it has this many bytes.
pub(super) const ENTRY_SIZE_MAX: usize = 1024 * 1024;

/// A reply to a forwarded read is never logged if it is longer than this. The follower recomputes it.
const LOGGED_REPLY_SIZE_MAX: usize = 24 * 1024 * 1024;

/// The outcome of the first request of a job.
#[derive(Debug)]
pub(super) enum Ran {
    /// The request has its reply. Later requests of the job may have theirs too.
    Done,
    /// This shard does not serve the request. The client's node will be informed.
    Elsewhere,

    Waits(Wait),
}

impl Ran {
    /// Returns the outcome of a request that stopped without a reply.
    pub(super) fn without_reply(stop: Stop, wait: Option<Wait>) -> Self {
        match wait {
            Some(wait) => Self::Waits(wait),

            None if stop == Stop::Elsewhere => Self::Elsewhere,
            None => Self::Done,
        }
    }
}

/// Returns the options for a batch at the leader.
#[inline]
pub(super) fn options<'a>(
    turn: &Turn<'_>,
    mode: Mode,
    waiters: &'a mut Waiters,
    audience: &'a Audience,
    patience: Option<&'a Patience>,
) -> Options<'a> {
    Options {
        audience: Some(audience),
        waiters: Some(waiters),
        may_block: patience.is_some_and(|patience| !patience.is_over),
        block_state: patience.and_then(|patience| patience.memo.as_deref()),
        ..turn.options(mode)
    }
}

impl Engine {
    pub(super) fn run_job(&mut self, turn: &mut Turn<'_>, job: Job, spent: &mut Spent) {
        match self.run_requests(turn, &job, spent) {
            Ran::Done => {}
            Ran::Elsewhere => self.work.is_left = true,

            Ran::Waits(wait) => self.park(job, wait, turn.tables),
        }
        if self.work.changes.len() >= ENTRY_SIZE_MAX {
            self.propose(turn.tables);
        }
    }

    /// Runs the requests of a job. All their changes go into the entry that is being built.
    pub(super) fn run_requests(
        &mut self,
        turn: &mut Turn<'_>,
        job: &Job,
        spent: &mut Spent,
    ) -> Ran {
        let Some(mode) = self.leader_mode() else { return Ran::Done };
        let at = Position { term: self.raft.term(), index: self.raft.last().index.next() };
        let forwarded = match job {
            Job::Forwarded(forwarded) => forwarded,
            Job::Own(link) => return self.run_own(turn, *link, (mode, at), spent),
        };
        let Tag { member, incarnation, number } = forwarded.tag;
        let watcher = self.hooks.watcher.unwrap_or(|_| {});
        watcher(Some(RequestId { member, origin: incarnation, number }));
        let ran = if member == GUEST {
            self.run_relayed(turn, forwarded, (mode, at), spent)
        } else {
            self.run_forwarded(turn, forwarded, (mode, at), spent)
        };
        watcher(None);
        ran
    }

    /// Serves the clients blocked on a key that a request has made ready. Returns whether all were served, so that the
    /// following requests can run.
    pub(super) fn serves_waits(&mut self, turn: &mut Turn<'_>, spent: &mut Spent) -> bool {
        flawed(Flaw::WakesLate) || self.wake(turn, Instant::ZERO, spent)
    }

    fn run_own(
        &mut self,
        turn: &mut Turn<'_>,
        link: LinkId,
        (mode, at): (Mode, Position),
        spent: &mut Spent,
    ) -> Ran {
        let (before, size_max) = (self.work.changes.len(), self.limits.output_pause);
        let mut saw = Version::NONE;
        let batch = self.sessions.get(link).and_then(|session| session.batches.front());
        self.work.make_room(batch.map_or(0, |batch| batch.requests.size()));
        loop {
            let Some(Session {
                attempt: Attempt::Parked | Attempt::Waiting,
                batches,
                replies,
                is_routed,
                patience,
                ..
            }) = self.sessions.get_mut(link)
            else {
                return Ran::Done;
            };
            let Some(batch) = batches.front() else { return Ran::Done };
            let version = turn.tables.version();
            let options = Options {
                shortage: self.moves.shortage_for_members(),
                shares_values: true,
                whole_size_max: self.limits.reply_slice(),
                ..options(
                    turn,
                    mode,
                    &mut self.waits.queues,
                    &self.subscriptions.audience,
                    patience.as_ref(),
                )
            };
            let mut tx = Tx::new(turn.tables, &mut self.work.changes, turn.rng, options);
            let goes_on = |tx: &mut Tx<'_>, replies: &Replies, _| {
                replies.size() < size_max && tx.entry().len() < ENTRY_SIZE_MAX
            };
            let stop = batch.requests.run(
                batch.first + replies.len(),
                &mut tx,
                &mut self.lua,
                replies,
                goes_on,
            );
            let outcome = tx.finish();
            saw = saw.max(outcome.saw);
            self.expired += outcome.expired;
            spent.add_work(&outcome);
            self.news.on_changed(link, (version, outcome.saw));
            if replies.is_empty() {
                *is_routed |= stop == Stop::Elsewhere;
                return Ran::without_reply(stop, outcome.wait);
            } else if stop != Stop::Ready || !self.serves_waits(turn, spent) {
                break;
            }
        }
        let Some(session) = self.sessions.get_mut(link) else { return Ran::Done };
        spent.add(&session.replies, self.work.changes.len() - before);
        session.is_fenced = false;
        session.attempt = if self.work.changes.len() > before {
            Attempt::Logged(at)
        } else {
            let round =
                if planted(Mutant::LeaderUnconfirmed) { Round(0) } else { self.raft.confirm() };
            Attempt::Confirming(Confirmation { term: at.term, round, saw })
        };
        self.sessions.update(link);
        Ran::Done
    }

    /// Runs a follower's requests. They are logged even if they change nothing (L6).
    fn run_forwarded(
        &mut self,
        turn: &mut Turn<'_>,
        forwarded: &Forwarded,
        (mode, at): (Mode, Position),
        spent: &mut Spent,
    ) -> Ran {
        let (Forwarded { tag, is_behind, requests, patience, .. }, replies) =
            (forwarded, &mut Replies::default());
        let (before, size_max) = (self.work.changes.len(), self.limits.output_pause);
        self.work.make_room(requests.size());
        Note::Begin { tag: *tag, wall_ms: turn.now.wall_ms }.encode(&mut self.work.changes);
        let note = before..self.work.changes.len();

        loop {
            // A follower recomputes a reply above the size of a slice, so the leader never builds it.
            let whole_size_max = if *is_behind { usize::MAX } else { self.limits.reply_slice() };
            let options = Options {
                shortage: self.moves.shortage_for_members(),
                whole_size_max,
                ..options(
                    turn,
                    mode,
                    &mut self.waits.queues,
                    &self.subscriptions.audience,
                    patience.as_ref(),
                )
            };
            let mut tx = Tx::new(turn.tables, &mut self.work.changes, turn.rng, options);
            let stop =
                requests.run(replies.len(), &mut tx, &mut self.lua, replies, |tx, replies, at| {
                    let reply = replies.bytes(at, at + 1);
                    let is_leaders = tx.take_has_seen_audience();
                    // Log a longer reply if the follower would compute a different one, or would be stalled for as long
                    // as the leader was.
                    let is_worth_it = is_leaders || patience.is_some() || tx.has_done_enough();
                    let logged_max =
                        if is_worth_it { LOGGED_REPLY_SIZE_MAX } else { READ_REPLY_SIZE_MAX };
                    let is_left_out = (reply.len() > logged_max && !requests.may_write(at))
                        || replies.apart().last().is_some_and(|(last, _)| *last == at);
                    if is_left_out { Note::Read } else { Note::Reply(reply) }.encode(tx.entry());
                    replies.size() < size_max && tx.entry().len() < ENTRY_SIZE_MAX
                });
            let outcome = tx.finish();
            self.expired += outcome.expired;
            spent.add_work(&outcome);
            // Notes without a reply tell the follower that this shard does not serve the request.
            if replies.is_empty() && stop != Stop::Elsewhere {
                self.work.changes.drain(note);
                return Ran::without_reply(stop, outcome.wait);
            } else if stop != Stop::Ready || !self.serves_waits(turn, spent) {
                break;
            }
            // Without this note the follower would attribute the changes of the unblocked commands to the next request,
            // and NOLOOP would hide them.
            if replies.len() < requests.len() {
                Note::Served.encode(&mut self.work.changes);
            }
        }
        spent.add(replies, self.work.changes.len() - before);
        replies.failures.iter().for_each(|call| Note::Failed(*call).encode(&mut self.work.changes));
        Note::End(replies.lookups).encode(&mut self.work.changes);
        self.work.awaiting.add(tag.member);
        if *is_behind {
            self.inbox.reply_after(at.index, tag.member, replies_message(*tag, replies));
        }
        Ran::Done
    }
}

/// Encodes the message that carries the replies to a follower that can't read them from its log.
fn replies_message(Tag { incarnation, number, .. }: Tag, replies: &Replies) -> Vec<u8> {
    let mut message = Vec::new();
    Message::Replies { incarnation, number, replies: &[] }.encode(&mut message);
    encode_replies(replies, &mut message);
    message
}
