//! Runs the first batch of a session on this node's tables, without making changes.

use super::session::{Attempt, Class, Confirmation, Outcome, Session};
use crate::{
    replication::raft_log::RaftLog,
    turn::{Budget, Turn},
};
use base::{
    limits::Limits,
    record::Version,
    time::{Deadline, Stopwatch},
};
use data::{
    lua,
    messages::Audience,
    store::strong::Tables,
    tx::{Listing, Mode, Options, Replies, Stop, Tx},
};
use raft::{Round, Term};

/// Runs the batch in `mode`. If this node `leads` a term, the replies then wait for the commit of what they have read.
pub(crate) fn read<'s>(
    session: &'s mut Session,
    turn: &mut Turn<'_>,
    mode: Mode,
    leads: Option<Term>,
    lua: &mut lua::Engine,
    limits: &Limits,
) -> &'s Replies {
    let batch = session.batches.front_mut().expect("it has an attempt");
    if batch.class == Class::Keys && turn.tables.sharded().is_none() {
        let listing = Listing::new(turn.tables.begin_snapshot(), turn.now.wall_ms);
        session.attempt = Attempt::Listing(Box::new(listing));
        return &session.replies;
    }
    let options = Options {
        block_state: session.block.as_ref().and_then(|block| block.saved.as_deref()),
        usage: turn.usage,
        shares_values: true,
        whole_size_max: limits.reply_slice(),
        ..turn.options(mode)
    };
    let changes = &mut Vec::new();
    let mut tx = Tx::new(turn.tables, changes, turn.rng, options);
    let stop =
        batch.requests.run(batch.first, &mut tx, lua, &mut session.replies, |_, replies, _| {
            replies.size() < limits.output_pause
        });
    let saw = tx.finish().saw;
    session.attempt = match leads.filter(|_| mode != Mode::Keyless) {
        _ if session.replies.is_empty() => Attempt::Waiting,
        Some(term) => Attempt::Confirming(Confirmation { term, round: Round(0), saw }),
        None => Attempt::Over(Outcome::Answered),
    };
    match stop {
        _ if !session.replies.is_empty() => {}
        Stop::Done => {}
        Stop::Elsewhere => session.is_routed = true,
        Stop::NeedsLeader | Stop::Ready | Stop::Waits => batch.class = Class::Write,
    }
    &session.replies
}

/// Runs the batch on a leader's committed keys, so that it does not wait for writes that lack a majority.
pub(crate) fn read_committed(
    session: &mut Session,
    turn: &mut Turn<'_>,
    log: &mut RaftLog,
    lua: &mut lua::Engine,
    budget: &mut Budget,
) {
    log.propose(turn.tables);
    let limits = log.limits;
    log.with_committed(turn.tables, |tables| {
        let turn = &mut Turn { tables, rng: turn.rng, ..*turn };
        budget.add(read(session, turn, Mode::Copy, None, lua, &limits), 0);
    });
}

/// Makes a batch wait until a leader's committed keys include every write that has been acknowledged by now: a majority
/// must confirm the leader (L4), and the leader must commit what its followers have committed (L16).
pub(crate) fn confirm_committed(session: &mut Session, log: &mut RaftLog, tables: &Tables) {
    let saw = if log.raft.may_trail_followers() { tables.version() } else { Version::NONE };
    let (term, round) = (log.raft.term(), log.raft.confirm());
    session.attempt = Attempt::Confirming(Confirmation { term, round, saw });
}

/// Starts KEYS on a leader's committed keys.
pub(crate) fn list_committed(session: &mut Session, turn: &mut Turn<'_>, log: &mut RaftLog) {
    log.propose(turn.tables);
    let snapshot = log.with_committed(turn.tables, Tables::begin_snapshot);
    let listing = Listing::new(snapshot, turn.now.wall_ms);
    session.attempt = Attempt::Listing(Box::new(listing));
}

/// Runs one step of KEYS.
pub(super) fn continue_listing(session: &mut Session, turn: &mut Turn<'_>) {
    let (Attempt::Listing(listing), Some(batch)) = (&mut session.attempt, session.batches.front())
    else {
        return;
    };
    let limits = (Deadline::after(turn.clock, turn.limits.time_max), turn.limits.reply_size_max);
    let mut watch = Stopwatch::start(turn.clock);
    let is_done = listing.step(turn.tables, &batch.requests, &mut session.replies, limits);
    if let Some(nanos) = watch.lap() {
        session.replies.timing.add(0, nanos);
    }
    if is_done {
        turn.tables.end_snapshot(listing.snapshot);
        session.attempt = Attempt::Over(Outcome::Answered);
    }
}

/// Answers a batch of PUBSUB commands from `own`, the subscriptions of this node's clients. Cluster clients sum the
/// replies of all nodes.
pub(crate) fn count_subscribers<'s>(
    session: &'s mut Session,
    turn: &mut Turn<'_>,
    own: &Audience,
    lua: &mut lua::Engine,
    limits: &Limits,
) -> &'s Replies {
    let batch = session.batches.front().expect("it has an attempt");
    let options = Options::new(Mode::Keyless, turn.now.wall_ms);
    let options = Options { audience: Some(own), clock: turn.clock, ..options };
    let changes = &mut Vec::new();
    let tx = &mut Tx::new(turn.tables, changes, turn.rng, options);
    batch.requests.run(batch.first, tx, lua, &mut session.replies, |_, replies, _| {
        replies.size() < limits.output_pause
    });
    session.attempt = Attempt::Over(Outcome::Answered);
    &session.replies
}
