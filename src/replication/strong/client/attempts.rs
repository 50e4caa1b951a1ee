//! Decides when the attempt to run a batch has succeeded, when it is retried, and when its requests fail (L3 to L8,
//! L14). Only the router of a cluster with shards decides that too, for the attempts that it has been handed.

use super::{
    postponed::ReadLimit,
    reads::{continue_listing, read_at_follower},
    session::{Attempt, Class, Outcome, Session},
    sessions::Sessions,
};
use crate::{
    replication::raft_log::RaftLog,
    turn::{Budget, Turn},
};
use base::{
    buffer::OutBuf,
    probe::{Hook, Mutant, planted, reached},
    proto::{Style, reply::ReplyWriter},
    time::Instant,
};
use data::{lua, tx::Replies};
use raft::{Position, Term};

const SUSPECT: &str = "ERR the leader stopped while it was running this request, so the request was not sent to the \
    next leader; nothing written";

impl Sessions {
    /// Advances each attempt in progress, and fails those that are past their deadline.
    pub(crate) fn advance(&mut self, turn: &mut Turn<'_>, log: &RaftLog, lua: &mut lua::Engine) {
        let (mut budget, mut wants_turn) =
            (Budget::within(log.allowance.unsettled, turn.tables), false);
        self.for_each_attempt(|session| {
            wants_turn |= advance(session, turn, log, lua, &mut budget);
            wants_turn |= matches!(session.attempt, Attempt::Listing(..) | Attempt::Waiting);
        });
        self.wants_turn |= wants_turn;
        if self.check_at.take_if(|at| *at <= turn.now.mono).is_some() {
            self.fail_overdue(turn.now.mono, log);
        }
    }

    /// Flags the attempts whose outcome may never be seen, because entries of the terms up to `last` may be skipped
    /// here. Only attempts of those terms that have already started are affected, since a snapshot is taken before its
    /// first part arrives.
    pub(crate) fn hide_attempts(&mut self, last: Term, now: Instant) {
        self.unblock_all(now);
        self.for_each_attempt(|session| {
            session.is_hidden |= matches!(
                session.attempt,
                Attempt::Logged(Position { term, .. }) | Attempt::Sent { term, .. } if term <= last
            );
            if matches!(session.attempt, Attempt::Asked(_)) {
                session.restart();
            }
        });
    }

    /// Resolves the forwarded attempts before this node takes a higher incarnation, because a clone of it has run. They
    /// must not be resent: under the new incarnation the leader would accept them a second time (L6).
    pub(crate) fn disown_attempts(&mut self, log: &RaftLog) {
        self.hide_attempts(log.raft.term(), log.now);
        self.for_each_attempt(|session| {
            if matches!(session.attempt, Attempt::Sent { .. }) {
                retry(session);
            }
        });
        self.wants_turn = true;
    }

    /// Restarts the deadlines of the requests that need no other node, and have waited only for a long turn of this
    /// one.
    pub(crate) fn on_long_turn(&mut self, now: Instant) {
        self.for_each_queued(|session| {
            let class = session.batches.front().map(|batch| batch.class);
            if matches!(class, Some(Class::Copy | Class::Keyless | Class::KeysOfCopy | Class::Own))
            {
                session.progress_at = now;
            }
        });
    }

    /// Fails the requests that are past their deadline. A node that is its own majority waits for its disk without a
    /// deadline.
    fn fail_overdue(&mut self, now: Instant, log: &RaftLog) {
        let (deadlines, timing) = (self.deadlines, &log.timing);
        if log.raft.is_sole_voter() && log.is_started() && log.is_whole() {
            self.check_at = (self.busy() > 0).then_some(now + timing.request);
            return;
        }
        let check = |session: &mut Session| {
            session.progress_at = session.progress_at.min(now);
            // The log may never reveal the outcome of an attempt that a snapshot hides, so progress does not extend its
            // deadline.
            let is_hidden = session.is_hidden;
            let is_overdue = |since| {
                now >= if is_hidden { since + timing.request } else { deadlines.of(since, timing) }
            };
            if session.waits_since().is_some_and(is_overdue) {
                give_up(session, is_overdue);
            }
        };
        self.for_each_queued(check);
        self.for_each_attempt(check);
        self.wants_turn = true;
        // An old request fails soon after the leader is lost, so it is checked at each heartbeat.
        self.check_at = self.oldest().map(|since| {
            let soon = deadlines.of(since, timing).min(now + timing.heartbeat);
            soon.max(since.min(now) + timing.request)
        });
    }
}

/// Advances one attempt. Returns true if it could have run, but the turn's budget is spent.
#[inline]
fn advance(
    session: &mut Session,
    turn: &mut Turn<'_>,
    log: &RaftLog,
    lua: &mut lua::Engine,
    budget: &mut Budget,
) -> bool {
    let raft = &log.raft;
    let is_export =
        |of: &Session| of.batches.front().is_some_and(|batch| batch.class == Class::Export);
    match session.attempt {
        Attempt::Asked(_) if raft.leads().is_some() || !log.is_whole() => session.restart(),
        Attempt::Asked(question)
            if question > raft.readable() && !planted(Mutant::ReadsWithoutIndex) =>
        {
            // Restart a read, so that it is forwarded to the leader instead. A backup reads this node's own data, so it
            // must wait.
            if log.is_held_by_disk() && !is_export(session) {
                session.restart();
            }
        }
        Attempt::Asked(_) if is_export(session) => session.on_confirmed(),
        Attempt::Asked(_) | Attempt::Listing(..) if budget.is_spent(lua, turn.tables) => {
            return true;
        }
        Attempt::Asked(_) if log.allowance.read_work_max.is_some() => {
            read_with_limit(session, turn, log, lua, budget)
        }
        Attempt::Asked(_) => {
            reached(Hook::FollowerRead);
            read_at_follower(session, turn, None, lua, &log.limits);
            budget.add(&session.replies, 0);
        }
        Attempt::Confirming(needed) if raft.leads() != Some(needed.term) => {
            if session.replies.timing.was_stopped {
                refuse_suspect(session);
            } else {
                session.restart();
            }
        }
        Attempt::Confirming(needed) => {
            let is_committed =
                needed.saw <= log.committed_version() || planted(Mutant::ShowsUncommitted);
            if needed.round <= raft.confirmed() && is_committed {
                session.on_confirmed();
            }
        }
        Attempt::Listing(..) => {
            budget.add_listing_step();
            continue_listing(session, turn);
            return true;
        }
        Attempt::Logged(at) if is_committed(at, log) => {
            reached(Hook::Committed);
            session.attempt = Attempt::Over(Outcome::Answered);
        }
        Attempt::Logged(Position { term, .. }) | Attempt::Sent { term, .. } => {
            let is_hasty = planted(Mutant::RetriesUncommitted);
            let later = if is_hasty { raft.term() } else { log.committed().term };
            if term < later && log.is_whole() {
                retry(session);
            }
        }
        Attempt::Blocked | Attempt::Over(_) | Attempt::Routed | Attempt::Waiting => {}
    }
    false
}

/// Reads at a follower while reads have a limit of their own.
#[cold]
fn read_with_limit(
    session: &mut Session,
    turn: &mut Turn<'_>,
    log: &RaftLog,
    lua: &mut lua::Engine,
    budget: &mut Budget,
) {
    let limit = ReadLimit::of(session, turn.now.mono, log);
    if matches!(limit, ReadLimit::Wait) {
        session.restart();
    }
    limit.apply(turn, |turn| _ = read_at_follower(session, turn, None, lua, &log.limits));
    budget.add(&session.replies, 0);
    limit.maybe_postpone(session, turn.now.mono);
}

/// Whether the whole proposal that starts at exactly this entry is committed, as far as the entries in memory show.
fn is_committed(at: Position, log: &RaftLog) -> bool {
    let committed = log.committed().index;
    at.index <= committed && log.raft.end_of_proposal(at).is_some_and(|end| end <= committed)
}

/// Retries an attempt, or fails it if that is not safe. No entry was seen to contain the attempt, and no later one
/// will, because an entry of a later term is committed (L7), or its leader has said so (L6).
pub(super) fn retry(session: &mut Session) {
    let Some(batch) = session.batches.front() else { return };
    // On a retry, a subscription would take effect at the notes of the first attempt, while the client would get the
    // reads of the second.
    let has_effect = batch.may_write() || (batch.subscribes() && !planted(Mutant::SubscribesAgain));
    if session.is_hidden && has_effect && !planted(Mutant::RetriesHidden) {
        session.attempt =
            Attempt::Over(Outcome::Failed { end: batch.requests.len(), is_in_doubt: true });
    } else if (session.is_suspect || session.replies.timing.was_stopped)
        && !planted(Mutant::RetriesSuspect)
    {
        refuse_suspect(session);
    } else {
        if batch.writes_in_slices() {
            // The leader's message that the command has begun may have been lost.
            session.save_block_state(&[]);
        }
        reached(Hook::RunAgain);
        session.restart();
    }
}

/// Fails a batch that has had no effect, because it would hold up the next leader too (L14).
#[cold]
fn refuse_suspect(session: &mut Session) {
    let Some(batch) = session.batches.front() else { return };
    let (count, style) = (batch.requests.len() - batch.first, batch.requests.context.style);
    session.restart();
    session.replies = suspect_replies(count, style);
    session.attempt = Attempt::Over(Outcome::Answered);
}

/// Fails the overdue requests at the front of a session. `is_overdue` decides from a request's arrival time.
fn give_up(session: &mut Session, is_overdue: impl Fn(Instant) -> bool) {
    let Some(batch) = session.batches.front() else { return };
    let (end, is_in_doubt) = match session.attempt {
        Attempt::Logged(_) if batch.may_write() => (batch.first + session.replies.len(), true),
        Attempt::Sent { .. } if batch.may_write() => {
            (batch.requests.len(), !(batch.blocks && planted(Mutant::WaitEndedAlone)))
        }
        _ if batch.writes_in_slices()
            && session.block.as_ref().is_some_and(|it| it.saved.is_some()) =>
        {
            (batch.requests.len(), true)
        }
        _ => {
            let overdue = batch.places.iter().take_while(|place| is_overdue(place.since));
            (overdue.last().map_or(batch.requests.len(), |place| place.end), false)
        }
    };
    reached(if is_in_doubt { Hook::InDoubt } else { Hook::NotWritten });
    session.attempt = Attempt::Over(Outcome::Failed { end, is_in_doubt });
}

/// Returns the error replies to `count` requests that are not retried, because they may be what stopped their leader
/// (L14).
pub fn suspect_replies(count: usize, style: Style) -> Replies {
    let (mut replies, mut error) = (Replies::default(), OutBuf::new());
    ReplyWriter::new(&mut error, style).error(SUSPECT);
    (0..count).for_each(|_| replies.push(error.pending()));
    replies
}
