//! Delivers the replies of the Raft engine to the connections, and counts their requests.

use std::ops::Range;

use super::revocation;
use base::{
    buffer::OutBuf,
    limits::Limits,
    proto::{
        Style,
        lists::{errors_in_list, sizes_in_list},
        reply::{ReplyWriter, error_code},
    },
    record::Db,
    time::{Instant, Now},
};
use clients::{
    audit::Trail,
    connections::{After, Connection, Connections, Note, Ticket, state::Client},
    refusal::Refusal,
};
use data::{
    command::{Spec, abridged::Abridged, op::Answer, repeatable::is_harmless_to_repeat, spec::Run},
    store::strong::Watch,
    tx::{self, Apart, Replies, Watched},
};
use driver::LinkId;
use leaderless::IN_DOUBT;
use monitoring::{
    Monitoring,
    delays::{Needs, Phase, Waited},
    hot_keys::{Cost, HotKeys},
    observer::Observer,
    stats::Stats,
};
use strong::{Batch, Engine, Finished, Outcome};

/// A reply that the node handles itself, and that is not yet the one for the client.
#[derive(Debug)]
pub(crate) enum Continuation {
    /// The strong databases are flushed, and FLUSHALL goes on with the weaker databases.
    FlushAll((LinkId, Ticket)),
    Users(LinkId, Answer<'static>),
}

/// Gives a connection the replies of the next finished attempt to run a batch, or sets `continuation`. Returns false if
/// no attempt has finished.
#[inline]
pub(crate) fn deliver(
    now: Now,
    (strong, table, monitoring): (&mut Engine, &mut Connections, &mut Monitoring),
    refusal: impl FnOnce() -> Refusal,
    continuation: &mut Option<Continuation>,
) -> bool {
    let Some(finished) = strong.sessions.poll_finished() else { return false };
    let Finished { client: link, batch, replies, outcome, .. } = finished;
    let failures = match outcome {
        Outcome::Answered => None,
        Outcome::Failed { end, is_in_doubt } => Some(failures(&refusal(), batch, end, is_in_doubt)),
    };
    let (replies, mut is_backed_up) = (failures.as_ref().unwrap_or(replies), false);
    let mut flush = None;
    if batch.after == After::Users {
        let answer = tx::parse_reply(&mut replies.bytes(0, 1));
        *continuation = Some(Continuation::Users(
            link,
            answer.unwrap_or_else(|| Answer::Error(IN_DOUBT.into())),
        ));
        strong.sessions.on_delivered(now.mono, link, false);
        return true;
    } else if batch.after == After::FlushAll && !is_error(batch, replies, 0) {
        flush = batch.places.front().map(|place| (link, place.ticket));
        *continuation = flush.map(Continuation::FlushAll);
    }
    if monitoring.observer.hot_keys.is_on() {
        sample_keys(now, &mut monitoring.observer.hot_keys, batch, replies);
    }
    let (mut executed, mut has_errors, mut closes) = (0, false, false);
    table.give(link, |client, limits| {
        let counted = count(monitoring, now, client, batch, replies);
        (executed, has_errors) = (counted.nanos, counted.has_errors);
        let connection = &mut client.connection;
        if has_errors {
            closes = judge_errors(connection, &finished, replies);
        } else if batch.can_have_writes() {
            connection.replies.pipeline.on_possible_write();
        }
        if !connection.replies.trail.is_empty() {
            audit(&mut connection.replies.trail, batch, replies, flush);
        }
        if flush.is_none() {
            give(connection, limits, batch, replies, has_errors);
            is_backed_up = connection.is_backed_up(limits);
        }
        flush.is_none()
    });
    // A blocking command waits because its client has asked for that.
    let since = batch.places.front().filter(|_| !batch.blocks()).map(|place| place.since);
    if let Some(since) = since.filter(|at| !monitoring.observer.delays.is_prompt(now.mono, *at)) {
        let needs = replies.timing.holdups.map_or(Needs::Majority, Needs::OtherShard);
        let (called, writes) = (batch.requests.called(batch.first), batch.needs_leader());
        let answered_at = strong.sessions.get(link).map_or(Instant::ZERO, |it| it.progress_at);
        let waited = Waited { since, answered_at, executed, writes, needs };
        monitoring
            .observer
            .on_waited(now, called, waited, || table.get(link).map(Client::for_slow_log));
    }
    strong.sessions.on_delivered(now.mono, link, is_backed_up);
    if has_errors {
        stop_pipeline(link, closes, strong, table);
    }
    if is_backed_up {
        revocation::check_open_requests(link, strong, table);
    }
    true
}

/// Keeps a client's queued requests from running if it is going to repeat them, because it has got LOADING or because
/// its connection `closes` now.
#[cold]
fn stop_pipeline(link: LinkId, closes: bool, strong: &mut Engine, table: &mut Connections) {
    let is_refused = |client: &Client| client.connection.replies.pipeline.is_refused();
    if closes || table.get(link).is_some_and(is_refused) {
        strong.sessions.refuse_queued(link);
    }
    if closes {
        table.close(link);
    }
}

/// Tells the connection whether its pipeline may write, given `replies`, some of which are errors. Returns whether the
/// connection must be closed instead of getting them.
///
/// Writes that are in doubt end with a close, which workers outlive, if the whole pipeline is harmless to repeat.
#[cold]
fn judge_errors(connection: &mut Connection, finished: &Finished<'_>, replies: &Replies) -> bool {
    let (batch, pipeline) = (finished.batch, &mut connection.replies.pipeline);
    if finished.has_unstoppable_write(replies.len()) {
        pipeline.on_possible_write();
    }

    // Look for writes that have run or may still do so.
    let mut has_harmless_doubt = false;
    for at in (0..replies.len()).filter(|at| batch.requests.may_write(batch.first + at)) {
        match error_of(batch, replies, at) {
            Some("NOREPLICAS") if !is_from_script(batch, replies, at) => {}
            Some("INDOUBT") if is_harmless(batch, batch.first + at) => has_harmless_doubt = true,
            Some(_) | None => pipeline.on_possible_write(),
        }
    }

    let closes = has_harmless_doubt && pipeline.may_be_repeated(batch.requests.context.style);
    if has_harmless_doubt {
        pipeline.on_possible_write();
    }
    closes
}

/// Whether it does no harm to repeat the request with the index `at`, which may be a transaction.
fn is_harmless(batch: &Batch, at: usize) -> bool {
    let requests = &batch.requests;
    if requests.called(at).name != "exec" {
        return is_harmless_to_repeat(requests.called(at), requests.args(at));
    }
    // A server command, such as CLIENT KILL, does not count as a write, but may have an effect.
    let is_harmless = |args| Spec::of(args).is_ok_and(|it| is_harmless_to_repeat(it, args));
    batch.after == After::Nothing && requests.commands(at).all(is_harmless)
}

/// Passes the replies to the audited requests of a batch to the audit trail. `flush` is set if the batch is a FLUSHALL
/// that goes on with the weaker databases.
#[cold]
fn audit(trail: &mut Trail, batch: &Batch, replies: &Replies, flush: Option<(LinkId, Ticket)>) {
    if let Some((_, ticket)) = flush {
        return trail.on_continued(ticket);
    }
    let (requests, style) = (&batch.requests, batch.requests.context.style);
    let is_audited = |args| Spec::of(args).is_ok_and(|called| called.is_audited);
    for (index, at) in (batch.first..batch.first + replies.len()).enumerate() {
        let reply = replies.bytes(index, index + 1);
        let is_transaction = requests.commands(at).any(is_audited);
        if is_transaction && is_carried_out(reply, batch) {
            trail.on_executed(reply, style, requests.commands(at).len());
        } else if is_transaction || requests.called(at).is_audited {
            trail.on_answered(reply, style, is_transaction);
        }
    }
}

/// Counts the answered requests of a batch for HOTKEYS.
#[cold]
fn sample_keys(now: Now, hot_keys: &mut HotKeys, batch: &Batch, replies: &Replies) {
    let (requests, mut apart) = (&batch.requests, replies.apart().iter().peekable());
    let db = requests.context.db.number().into();
    for (index, at) in (batch.first..batch.first + replies.len()).enumerate() {
        let apart_size =
            apart.next_if(|(of, _)| *of == index).map_or(0, |(_, apart)| match apart {
                Apart::Excerpts(all) => {
                    all.iter().map(|(_, excerpt)| excerpt.expected_size()).sum()
                }
                Apart::Value(value) => value.bytes().len(),
            });
        let (called, reply) = (requests.called(at), replies.bytes(index, index + 1));
        let nanos = replies.timing.of(index..index + 1).iter().sum();
        let cost = Cost { reply_size: reply.len() + apart_size, nanos };
        if called.name != "exec" {
            hot_keys.on_command(now.mono, db, (called, requests.args(at)), cost);
            continue;
        }
        // Equal shares stand in for what is not known of each command.
        let share = cost.share(requests.commands(at).len());
        let (mut sizes, mut times) = (sizes_in_list(reply), replies.timing.queued(index));
        let costs = std::iter::repeat_with(|| Cost {
            reply_size: sizes.next().unwrap_or(share.reply_size),
            nanos: times.next().unwrap_or(share.nanos),
        });
        hot_keys.on_transaction(now.mono, db, requests.commands(at).zip(costs));
    }
}

/// Returns the error replies for the requests of a batch up to `end`.
#[cold]
fn failures(refusal: &Refusal, batch: &Batch, end: usize, is_in_doubt: bool) -> Replies {
    let mut replies = Replies::default();
    for at in batch.first..end {
        let may_write = batch.requests.may_write(at);
        let (error, mut out) = (
            if may_write && is_in_doubt {
                Answer::Error(IN_DOUBT.into())
            } else {
                refusal.reply(!may_write)
            },
            OutBuf::new(),
        );
        error.write(&mut ReplyWriter::new(&mut out, batch.requests.context.style));
        replies.push_unanswered(out.pending());
    }
    replies
}

/// What [`count`] has found in a batch.
#[derive(Clone, Copy, Debug)]
struct Counted {
    /// The time that the execution of the requests has taken.
    nanos: u64,
    has_errors: bool,
}

/// Records the requests of a batch for INFO and the slow log, and notes those that may have handed out a job.
/// Consecutive similar requests are counted together.
fn count(
    Monitoring { observer, stats }: &mut Monitoring,
    now: Now,
    client: &mut Client,
    batch: &Batch,
    replies: &Replies,
) -> Counted {
    let requests = &batch.requests;
    stats.traffic.on_lookups(replies.lookups);
    replies.failures.iter().for_each(|call| observer.count_failed(call));
    let (mut at, end) = (batch.first, batch.first + replies.len());
    let (answered_at, mut executed) = (now.mono.plus_nanos(observer.delays.turns.current), 0);
    let mut has_errors = false;
    for place in &batch.places {
        while at < place.end.min(end) {
            let (called, failed) =
                (requests.called(at), error_of(batch, replies, at - batch.first));
            let alike = if failed.is_some() || requests.context.style == Style::Plain {
                1
            } else {
                requests.alike(at..place.end.min(end))
            };
            let times =
                1 + replies.before_resp_error(at - batch.first + 1, at - batch.first + alike);
            let mut note = Note::new(called, times as u32, place.since, Some(Db::STRONG));
            note.failed = failed;
            has_errors |= failed.is_some();
            if called.may_take_job() {
                client.jobs.on_answered(now.mono, called);
                // A pop that was withdrawn has an empty reply.
                client.jobs.is_held |= batch.blocks() && replies.bytes(0, 1).is_empty();
            }
            observer.count_many(called, failed, note.times);
            let first = at - batch.first;
            executed += observer.time(called, replies.timing.of(first..first + times));
            count_commands((observer, stats), answered_at, &note, (batch, replies, at..at + times));
            at += times;
        }
    }
    observer.delays.add(Phase::Execution, executed);
    let least = observer.slow_from();
    if executed >= least {
        replies.timing.show_slow(requests, batch.first..end, least, |called, args, nanos| {
            observer.on_slow(now, Abridged::of(called, args), nanos, client.for_slow_log());
        });
    }
    Counted { nanos: executed, has_errors }
}

/// Counts requests in the load statistics of the strong databases. Also counts the commands inside transactions, and
/// other requests that span several slots.
fn count_commands(
    (observer, stats): (&mut Observer, &mut Stats),
    now: Instant,
    note: &Note,
    (batch, replies, some): (&Batch, &Replies, Range<usize>),
) {
    let mut times = note.times;
    let is_compound = note.called.is_compound;
    for at in some.take_while(|_| is_compound) {
        if !matches!(note.called.run, Run::Never) {
            if note.failed != Some("CROSSSLOT") {
                batch.requests.judge(at, stats.cross_slot.slots, &mut stats.cross_slot.found);
            }
            continue;
        }
        let (reply, commands) =
            (replies.bytes(at - batch.first, at - batch.first + 1), batch.requests.commands(at));
        if !is_carried_out(reply, batch) {
            continue;
        }
        let (errors, mut operations) =
            (errors_in_list(reply, commands.len(), batch.requests.context.style), 0_u32);
        let mut took = replies.timing.queued(at - batch.first);
        for (called, failed) in commands.map(Spec::of).zip(errors) {
            let (Ok(called), nanos) = (called, took.next()) else { continue };
            observer.count(called, failed);
            // A server command is timed when this node runs it.
            if !matches!(called.run, Run::Never) {
                observer.time(called, nanos.as_slice());
            }
            operations += u32::from(!matches!(called.run, Run::Inside(_)));
        }
        // The transaction's commands count in place of EXEC.
        times += operations.saturating_sub(1);
    }
    stats.load.on_begun(Db::STRONG, times);
    if note.since == now {
        stats.load.on_instant(now, Db::STRONG, times);
    } else {
        stats.load.on_ended(now, (note.since, Db::STRONG), times);
    }
}

#[inline]
fn error_of(batch: &Batch, replies: &Replies, at: usize) -> Option<&'static str> {
    error_code(replies.bytes(at, at + 1), batch.requests.context.style)
}

#[inline]
fn is_error(batch: &Batch, replies: &Replies, at: usize) -> bool {
    error_of(batch, replies, at).is_some()
}

/// Gives a connection the replies to a batch, each at the position of its request.
fn give(
    connection: &mut Connection,
    limits: &Limits,
    batch: &Batch,
    replies: &Replies,
    has_errors: bool,
) {
    match batch.after {
        After::Finish => {
            let reply = replies.bytes(0, 1);
            let style = batch.requests.context.style;
            let renamed = connection.replies.pipeline.renamed_refusal(reply, style);
            let is_carried_out = is_carried_out(reply, batch);
            return connection.on_executed(
                renamed.as_deref().unwrap_or(reply),
                is_carried_out,
                limits,
            );
        }
        After::Select(db) if is_carried_out(replies.bytes(0, 1), batch) => {
            connection.select_strong(db)
        }
        After::Watch => return give_watch(connection, limits, batch, replies.bytes(0, 1)),
        After::FlushAll | After::Nothing | After::Select(_) | After::Users => {}
    }
    let (mut given, mut apart) = (0, replies.apart().iter().peekable());
    for place in &batch.places {
        let end = replies.len().min(place.end - batch.first);
        while let Some((at, apart)) = apart.next_if(|(at, _)| *at < end) {
            give_range(connection, batch, replies, given..*at, has_errors);
            match apart {
                Apart::Excerpts(all) => connection.give_long(replies.bytes(*at, at + 1), all),
                Apart::Value(value) => connection.give_value(value),
            }
            given = at + 1;
        }
        give_range(connection, batch, replies, given..end, has_errors);
        given = end;
        connection.end_place(batch.first + end == place.end && !place.goes_on, limits);
        if given == replies.len() {
            break;
        }
    }
}

/// Gives a connection a range of replies that have no parts outside the reply buffer.
#[inline(always)]
fn give_range(
    connection: &mut Connection,
    batch: &Batch,
    replies: &Replies,
    range: Range<usize>,
    has_errors: bool,
) {
    let mut given = range.start;
    if has_errors {
        for at in range.clone() {
            let (reply, style) = (replies.bytes(at, at + 1), batch.requests.context.style);
            if !is_from_script(batch, replies, at)
                && let Some(renamed) = connection.replies.pipeline.renamed_refusal(reply, style)
            {
                connection.give(replies.bytes(given, at));
                connection.give(&renamed);
                given = at + 1;
            }
        }
    }
    connection.give(replies.bytes(given, range.end));
}

/// Whether a script has returned reply `at` itself. The script may have written, so its client must not retry it.
fn is_from_script(batch: &Batch, replies: &Replies, at: usize) -> bool {
    batch.requests.called(batch.first + at).runs_script() && !replies.is_unanswered(at)
}

/// Whether a transaction ran, which is so if the reply to EXEC is a list.
fn is_carried_out(reply: &[u8], batch: &Batch) -> bool {
    match batch.requests.context.style {
        Style::Plain => reply.ends_with(b"END\n"),
        Style::Resp | Style::Resp3 => reply.starts_with(b"*") && !reply.starts_with(b"*-"),
    }
}

/// Handles the reply to WATCH: the connection stores the state that it reports for each key, and the client gets OK.
fn give_watch(connection: &mut Connection, limits: &Limits, batch: &Batch, mut reply: &[u8]) {
    let answer = tx::parse_reply(&mut reply).unwrap_or(Answer::Nil);
    let watched = |(key, answer): (&[u8], &Answer<'_>)| {
        let Answer::Bulk(watch) = answer else { return None };
        Some(Watched {
            db: batch.requests.context.db,
            key: key.into(),
            watch: Watch::from_bytes(watch)?,
        })
    };
    let (keys, Answer::List(all)) = (batch.requests.args(0).from(1), &answer) else {
        connection.watch_strong(None);
        return batch.places.iter().for_each(|place| {
            connection.reply(place.ticket, limits, |reply| answer.write(reply));
        });
    };
    connection.watch_strong(keys.iter().zip(all).map(watched).collect());
    batch
        .places
        .iter()
        .for_each(|place| _ = connection.reply(place.ticket, limits, |reply| reply.ok()));
}
