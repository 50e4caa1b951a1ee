//! Decides when the attempt to run a batch of requests has finished, and when it is retried (L3 to L8).

use smallvec::SmallVec;

use super::{
    applied::Unreadable,
    engine::{Engine, Turn},
    notes::Note,
    request_id::{RequestId, Sender},
    session::{Attempt, Batch, Class, Confirmation, Outcome, Session},
    suspect::suspect_replies,
    upgrade::OLD_NOTICE,
};
use crate::LinkId;
use base::probe::{Hook, reached};
use base::{
    limits::Limits,
    probe::{Flaw, Mutant, flawed, planted},
    record::NodeId,
    time::{Deadline, Instant, Millis},
};
use data::{
    lua,
    tx::{self, Listing, Mode, Options, Replies, Requests, Stop, Tx},
};
use raft::{Position, Raft, Term};

/// The budget of one turn, in requests and in bytes of replies: a few milliseconds of work.
const REQUESTS_PER_TURN: usize = 16 * 1024;
const SIZE_PER_TURN: usize = 8 * 1024 * 1024;

/// The work that a turn has done so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Spent {
    requests: usize,
    size: usize,
}

impl Spent {
    pub(super) fn add(&mut self, replies: &Replies, changes: usize) {
        (self.requests, self.size) =
            (self.requests + replies.len(), self.size + replies.size() + changes);
    }

    /// Exhausts the turn's budget if the requests of a `Tx` have done a turn's worth of work.
    #[inline]
    pub(super) const fn add_work(&mut self, outcome: &tx::Outcome) {
        if outcome.has_done_enough {
            self.size += SIZE_PER_TURN;
        }
    }

    pub(super) const fn add_request(&mut self) {
        self.requests += 1;
    }

    pub(super) const fn is_enough(self, lua: &lua::Engine) -> bool {
        self.requests >= REQUESTS_PER_TURN || self.size >= SIZE_PER_TURN || lua.is_busy()
    }
}

impl Engine {
    /// Applies entries, and extracts the replies to this node's forwarded requests from them.
    pub(super) fn apply_with_notes(&mut self, turn: &mut Turn<'_>) -> Result<(), Unreadable> {
        let Self {
            applied,
            raft,
            sessions,
            lua,
            me,
            incarnation,
            digests,
            limits,
            news,
            guests,
            ..
        } = self;
        let (audience, mut version) = (&self.subscriptions.audience, turn.tables.version());
        // `begun` is a stack of the batches whose notes have started, with None for those of other nodes. The notes of
        // an unblocked command may be nested in those of another batch.
        let (mut begun, now) = (SmallVec::<[Option<(LinkId, u64)>; 2]>::new(), turn.now.mono);
        applied.follow(raft, turn.tables, |tables, at, note| {
            let before = std::mem::replace(&mut version, tables.version());
            guests.receipts.on_note((now, at.index), &note);
            if let Note::Digest(digest) = note {
                return digests.check(at, digest, tables);
            } else if let Note::Begin { id, wall_ms } = note {
                let is_own = id.sender
                    == Sender::Follower { member: *me, incarnation: *incarnation }
                    || (id.follower() == Some(*me) && planted(Mutant::TakesEarlierReplies));
                let link = is_own.then(|| sessions.sent.remove(&id.number)).flatten();
                link.into_iter().for_each(|link| sessions.unpark(link, now));
                begun.push(link.map(|link| (link, wall_ms)));
            }
            let found =
                if matches!(note, Note::End(_)) { begun.pop() } else { begun.last().copied() };
            let Some((link, wall_ms)) = found.flatten() else { return };
            let Some(Session { batches, replies, attempt, is_fenced, patience, .. }) =
                sessions.get_mut(link)
            else {
                return;
            };
            let Some(batch) = batches.front() else { return };
            let next =
                Some(batch.first + replies.len()).filter(|next| *next < batch.requests.len());
            match (note, next) {
                (Note::Reply(reply), Some(_)) => {
                    replies.push(reply);
                    news.on_changed(link, (before, version));
                }
                (Note::Read, Some(next)) => {
                    // The leader has finished the request, so no clock limits it here.
                    let options = Options {
                        limits: turn.limits,
                        audience: Some(audience),
                        may_block: false,
                        block_state: patience
                            .as_ref()
                            .and_then(|patience| patience.memo.as_deref()),
                        shares_values: true,
                        whole_size_max: limits.reply_slice(),
                        ..Options::new(Mode::Copy, wall_ms)
                    };
                    let changes = &mut Vec::new();
                    let tx = &mut Tx::new(tables, changes, turn.rng, options);
                    batch.requests.run(next, tx, lua, replies, |_, _, _| false);
                }
                (Note::Failed(call), _) => replies.failures.push(call),
                (Note::End(lookups), _) if !replies.is_empty() => {
                    (replies.lookups, *attempt, *is_fenced) = (lookups, Attempt::Logged(at), false);
                }
                (Note::End(_), _) => {
                    sessions.get_mut(link).into_iter().for_each(Session::on_refused);
                    sessions.update(link);
                }
                _ => {}
            }
        })
    }

    /// Advances each attempt in progress, and fails those that are past their deadline.
    pub(super) fn end_attempts(&mut self, turn: &mut Turn<'_>) {
        let is_held_by_disk = self.is_held_by_disk();
        let Self { sessions, raft, applied, content, lua, limits, work, .. } = self;
        let (committed, version, mut spent) =
            (applied.committed(), applied.committed_version(), Spent::default());
        sessions.look_at_attempts(|_, session| {
            match &mut session.attempt {
                Attempt::Asked(_) if raft.leads().is_some() || !content.is_whole() => {
                    session.restart()
                }
                Attempt::Asked(question)
                    if *question > raft.readable() && !planted(Mutant::ReadsWithoutIndex) =>
                {
                    // Restart a read, so that it is forwarded to the leader instead. A backup reads this node's own
                    // data, so it must wait.
                    if is_held_by_disk && !session.batches.front().is_some_and(is_export) {
                        session.restart();
                    }
                }
                Attempt::Asked(_) if session.batches.front().is_some_and(is_export) => {
                    session.on_confirmed()
                }
                Attempt::Asked(_) if spent.is_enough(lua) => work.is_left = true,
                Attempt::Asked(_) => {
                    reached(Hook::FollowerRead);
                    spent.add(read(turn, session, (Mode::Follower, None), lua, limits), 0);
                    session.last_read = Some((session.moment, turn.tables.version()))
                        .filter(|_| matches!(session.attempt, Attempt::Over(_)));
                }
                Attempt::Confirming(wait) if raft.leads() != Some(wait.term) => session.restart(),
                Attempt::Confirming(wait) => {
                    if wait.round <= raft.confirmed()
                        && (wait.saw <= version || planted(Mutant::ShowsUncommitted))
                    {
                        if session.replies.is_empty() {
                            session.on_confirmed()
                        } else {
                            session.attempt = Attempt::Over(Outcome::Answered)
                        }
                    }
                }
                Attempt::Listing(..) if spent.is_enough(lua) => {}
                Attempt::Listing(..) => {
                    spent.size += SIZE_PER_TURN / 4;
                    list(turn, session);
                    work.is_left = true;
                }
                Attempt::Logged(at) if is_committed(raft, *at, committed) => {
                    reached(Hook::Committed);
                    session.attempt = Attempt::Over(Outcome::Answered)
                }
                Attempt::Logged(Position { term, .. }) | Attempt::Sent { term, .. } => {
                    let over = if planted(Mutant::RetriesUncommitted) {
                        raft.term()
                    } else {
                        committed.term
                    };
                    if *term < over && content.is_whole() {
                        on_term_over(session);
                    }
                }
                Attempt::Over(_) | Attempt::Parked | Attempt::Routed | Attempt::Waiting => {}
            }
            work.is_left |= matches!(session.attempt, Attempt::Listing(..) | Attempt::Waiting);
        });
        if self.work.deadline.take_if(|deadline| *deadline <= turn.now.mono).is_some() {
            self.end_overdue(turn.now.mono);
        }
    }

    /// Flags the attempts whose outcome may never be seen, because entries of the terms up to `last` may be skipped
    /// here. Only attempts of those terms that have already started are affected, since a snapshot is taken before its
    /// first part arrives.
    pub(super) fn hide_attempts(&mut self, last: Term) {
        self.unpark_all();
        self.sessions.look_at_attempts(|_, session| {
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
    pub(super) fn disown_attempts(&mut self) {
        self.hide_attempts(self.raft.term());
        self.sessions.look_at_attempts(|_, session| {
            if matches!(session.attempt, Attempt::Sent { .. }) {
                on_term_over(session);
            }
        });
        self.work.is_left = true;
    }

    /// Fails the requests that are past their deadline. A node that is its own majority waits for its disk without a
    /// deadline.
    fn end_overdue(&mut self, now: Instant) {
        let (deadlines, timing, patience) = (self.deadlines, self.timing, self.timing.request);
        let end = |session: &mut Session| {
            session.progress_at = session.progress_at.min(now);
            // The log may never reveal the outcome of an attempt that a snapshot hides, so progress does not extend its
            // deadline.
            let is_hidden = session.is_hidden;
            let is_overdue = |since| {
                now >= if is_hidden { since + patience } else { deadlines.of(since, &timing) }
            };
            if session.waits_since().is_some_and(is_overdue) {
                give_up(session, is_overdue);
            }
        };
        if self.raft.is_sole_voter() && self.is_started() && self.content.is_whole() {
            self.work.deadline = (self.sessions.busy() > 0).then_some(now + patience);
            return;
        }
        self.sessions.look_at_queued(end);
        self.sessions.look_at_attempts(|_, session| end(session));
        self.work.is_left = true;
        // An old request fails soon after the leader is lost, so it is checked at each heartbeat.
        self.work.deadline = self.sessions.oldest().map(|since| {
            let soon = deadlines.of(since, &timing).min(now + timing.heartbeat);
            soon.max(since.min(now) + patience)
        });
    }

    /// Whether the cluster is making progress, so that whatever waits for the log should go on waiting.
    pub(crate) fn is_progressing(&self, now: Instant) -> bool {
        self.deadlines.is_progressing(now, &self.timing)
    }

    /// Whether a large request is being replicated to a majority, and has made progress recently.
    pub(crate) fn replicates_pieces(&self) -> bool {
        self.raft.has_open_pieces() && self.is_progressing(self.now)
    }

    /// Restarts the deadlines and retention times, because this node, or one that it may be waiting for, has been busy
    /// until now.
    pub(crate) fn postpone(&mut self, now: Instant) {
        self.deadlines.postpone(now);
        self.guests.receipts.postpone(now);
        self.guests.backlog.postpone(now);
    }

    /// Handles the end of a long turn on this node. Returns the time until which the other members may be silent.
    pub(crate) fn on_long_turn(&mut self, turn: &mut Turn<'_>) -> Instant {
        // The disk could not report completions during the turn.
        self.unwritten_since = None;
        // A follower of the previous release is silent while it applies what took this leader so long.
        let is_awaited = turn.is_mixed && self.raft.leads().is_some();
        let until = turn.now.mono + if is_awaited { OLD_NOTICE } else { Millis(0) };
        self.raft.on_long_turn(until, turn.rng);
        until
    }

    /// Handles a `Busy` frame: `member` is in a long turn, in which it is running `request`, if any.
    pub(crate) fn on_busy(
        &mut self,
        turn: &mut Turn<'_>,
        member: NodeId,
        request: Option<RequestId>,
    ) {
        self.raft.on_sign_of_life(turn.now.mono, member, turn.rng);
        if let Some(request) = request
            && request == RequestId::of_follower(self.me, self.incarnation, request.number)
            && let Some(link) = self.sessions.sent.get(&request.number).copied()
            && let Some(session) = self.sessions.get_mut(link)
        {
            session.is_suspect = true;
        }
    }
}

/// Runs the first batch without making changes. On a leader, the replies then wait for the confirmation `leads`, and
/// for the commit of what they have read.
pub(super) fn read<'s>(
    turn: &mut Turn<'_>,
    session: &'s mut Session,
    (mode, leads): (Mode, Option<Confirmation>),
    lua: &mut lua::Engine,
    limits: &Limits,
) -> &'s Replies {
    let batch = session.batches.front_mut().expect("it has an attempt");
    if batch.class == Class::Keys && turn.tables.sharded().is_none() {
        session.attempt = Attempt::Listing(
            Box::new(Listing::new(turn.tables.begin_image(), turn.now.wall_ms)),
            None,
        );
        return &session.replies;
    }
    let (changes, requests): (_, &Requests) = (&mut Vec::new(), &batch.requests);
    let options = Options {
        block_state: session.patience.as_ref().and_then(|patience| patience.memo.as_deref()),
        shares_values: true,
        whole_size_max: limits.reply_slice(),
        ..turn.options(mode)
    };
    let mut tx = Tx::new(turn.tables, changes, turn.rng, options);
    let stop = requests.run(batch.first, &mut tx, lua, &mut session.replies, |_, replies, _| {
        replies.size() < limits.output_pause
    });
    let saw = tx.finish().saw;
    session.attempt = match leads.filter(|_| mode != Mode::Keyless) {
        _ if session.replies.is_empty() => Attempt::Waiting,
        Some(wait) => Attempt::Confirming(Confirmation { saw, ..wait }),
        None => Attempt::Over(Outcome::Answered),
    };
    match stop {
        _ if !session.replies.is_empty() => {}
        Stop::Done => {}
        Stop::Elsewhere => session.is_routed = true,
        _ => batch.class = Class::Write,
    }
    &session.replies
}

/// Runs one step of KEYS.
fn list(turn: &mut Turn<'_>, session: &mut Session) {
    let (Attempt::Listing(listing, wait), Some(batch)) =
        (&mut session.attempt, session.batches.front())
    else {
        return;
    };
    let limits = (Deadline::after(turn.clock, turn.limits.time_max), turn.limits.reply_size_max);
    if listing.step(turn.tables, &batch.requests, &mut session.replies, limits) {
        turn.tables.end_image(listing.image);
        session.attempt = wait.map_or(Attempt::Over(Outcome::Answered), Attempt::Confirming);
    }
}

/// Whether the whole proposal that starts at exactly this entry is committed, as far as the entries in memory show.
fn is_committed(raft: &Raft, at: Position, committed: Position) -> bool {
    at.index <= committed.index
        && raft.end_of_proposal(at).is_some_and(|end| end <= committed.index)
}

/// Retries or fails an attempt whose term has ended. An entry of a later term is committed and no earlier entry was
/// seen to contain the attempt, so no later one will (L7).
fn on_term_over(session: &mut Session) {
    let Some(batch) = session.batches.front() else { return };
    // On a retry, a subscription would take effect at the notes of the first attempt, while the client would get the
    // reads of the second.
    let has_effect = batch.may_write() || (batch.subscribes() && !flawed(Flaw::SubscribesAgain));
    if session.is_hidden && has_effect && !planted(Mutant::RetriesHidden) {
        session.attempt =
            Attempt::Over(Outcome::Failed { end: batch.requests.len(), is_in_doubt: true });
    } else if session.is_suspect && !flawed(Flaw::RetriesSuspect) {
        let (count, style) = (batch.requests.len() - batch.first, batch.requests.context.style);
        session.restart();
        session.replies = suspect_replies(count, style);
        session.attempt = Attempt::Over(Outcome::Answered);
    } else {
        reached(Hook::RunAgain);
        session.restart();
    }
}

/// Fails the overdue requests at the front of a session. `is_overdue` decides from a request's arrival time.
fn give_up(session: &mut Session, is_overdue: impl Fn(Instant) -> bool) {
    let Some(batch) = session.batches.front() else { return };
    let (end, is_in_doubt) = match session.attempt {
        Attempt::Logged(_) if batch.may_write() => (batch.first + session.replies.len(), true),
        Attempt::Sent { .. } if batch.may_write() => {
            (batch.requests.len(), !(batch.blocks && planted(Mutant::WaitEndedAlone)))
        }
        _ if matches!(batch.class, Class::Keys | Class::Scan) && !session.has_waited => {
            // Answer from this node's local data instead.
            session.restart();
            (session.has_waited, session.progress_at) = (true, Instant::FAR);
            return;
        }
        _ => (
            batch
                .places
                .iter()
                .take_while(|place| is_overdue(place.since))
                .map(|place| place.end)
                .last()
                .unwrap_or(batch.requests.len()),
            false,
        ),
    };
    reached(if is_in_doubt { Hook::InDoubt } else { Hook::NotWritten });
    session.attempt = Attempt::Over(Outcome::Failed { end, is_in_doubt });
}

fn is_export(batch: &Batch) -> bool {
    batch.class == Class::Export
}
