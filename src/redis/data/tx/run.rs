//! Executes requests. Each takes effect completely or not at all: a request that exceeds a limit is undone.

use super::{
    access::{Before, Caller, Lookups, Mode, Nesting, RequestState, Stop, Tx, spilling},
    follow, follow_checks, functions,
    headroom::{Demand, EXCESS_IS_USED},
    judge::Judge,
    metering,
    replies::Replies,
    requests::Requests,
    route::{
        CROSS_SLOT, CROSS_SLOT_HINT, NESTED_LIBRARY_CHANGE, NESTED_SEARCH, UNANNOUNCED, Verdict,
    },
    script, sliced_drop,
    timing::Timing,
    users,
};
use crate::{
    command::{
        Spec, Subscribe, draining,
        spec::{Run, Scope},
        types::prefetch::{self, is_by_member},
    },
    lua::Engine,
    store::strong::{Kind, Prefetched},
};
use base::{
    limits::RequestLimits,
    meter::Exceeded,
    probe::{Mutant, planted},
    proto::{Args, reply::ReplyWriter},
    time::Stopwatch,
};

/// A transaction checks its deadline after each command once it has run this many commands, or has done a lot of work.
const UNTIMED_COMMANDS: usize = 16;
/// Maximum size of a likely key that is prefetched. A longer argument is rarely a key, and takes longer to hash than to
/// look up.
const PREFETCHED_SIZE_MAX: usize = 256;
const LEADER_BUILDS_INDEX: &str =
    "LOADING the leader is still building the search index; nothing written. Try again";

/// Why a request is undone.
pub(super) enum Failure {
    /// The changes exceed their limit, or the headroom.
    Changes,
    Meter(Exceeded),
    Reply,
    Stop(Stop),
}

impl Requests {
    /// Executes the requests from `first` on, and adds a reply for each. After each request, `goes_on` is called with
    /// its index and returns whether to continue.
    #[inline]
    pub fn run<'a>(
        &'a self,
        first: usize,
        tx: &mut Tx<'a>,
        lua: &mut Engine,
        replies: &mut Replies,
        goes_on: impl FnMut(&mut Tx<'a>, &Replies, usize) -> bool,
    ) -> Stop {
        self.run_range(first..self.len(), tx, lua, replies, goes_on)
    }

    /// Like [`Requests::run`], but neither executes nor prefetches the requests from `end` on.
    pub fn run_range<'a>(
        &'a self,
        std::ops::Range { start: first, end }: std::ops::Range<usize>,
        tx: &mut Tx<'a>,
        lua: &mut Engine,
        replies: &mut Replies,
        mut goes_on: impl FnMut(&mut Tx<'a>, &Replies, usize) -> bool,
    ) -> Stop {
        let context = &self.context;
        let review =
            context.credentials.review(|stamp| tx.peek_tables().metadata.users_after(stamp));
        tx.caller = Caller::new(context, review, tx.options.shares_values);
        if tx.caller.has_changed_user {
            tx.see_users();
        }
        tx.is_guarded |= tx.caller.has_changed_user || metering::is_large(tx, self.arguments());
        tx.db = context.db;
        tx.outcome.lookups = replies.lookups;
        tx.request.search = self.search.take(first);

        let (keys, mut at) = (&mut Prefetched::new(), first);
        let mut watch = Stopwatch::start(tx.options.clock);
        let stop = 'requests: loop {
            if at >= end {
                break Stop::Done;
            }
            tx.peek_tables().keys.prefetch_in(tx.db, (at..end).map(|at| self.likely_key(at)), keys);
            if keys.len() > 1 && (at..at + keys.len()).any(|at| is_by_member(self.called(at))) {
                let all = (at..).zip(keys.iter()).filter(|(at, _)| is_by_member(self.called(*at)));
                let requests = all.map(|(at, key)| (self.called(at), self.args(at), *key));
                prefetch::members(tx.peek_tables(), tx.db, requests);
            }
            if keys.len() > 1 && tx.peek_tables().keys.cold_memory() > 0 {
                hint_reads(self, at, keys, tx);
            }
            for key in keys.iter() {
                tx.request.hint = Some(*key);
                tx.options.show_command(Some(self.called(at).number));
                if let Err(stop) = self.run_one(at, tx, lua, replies) {
                    break 'requests stop;
                }
                if tx.options.block_state.is_some() {
                    sliced_drop::mark_in_doubt(self, tx, replies);
                }
                if let Some(nanos) = watch.lap() {
                    replies.timing.push(nanos);
                }
                if !goes_on(tx, replies, at) || tx.outcome.has_done_enough() {
                    break 'requests Stop::Done;
                }
                at += 1;
                if tx.options.waiters.as_ref().is_some_and(|it| it.has_ready()) && at < end {
                    break 'requests Stop::Ready;
                }
            }
        };
        if tx.outcome.search_nanos > 0 {
            replies.timing.add(0, std::mem::take(&mut tx.outcome.search_nanos));
        }
        tx.options.show_command(None);
        replies.lookups = tx.outcome.lookups;
        stop
    }

    /// Guesses the key of request `at`, for prefetching. A wrong guess only costs time.
    #[inline(always)]
    #[must_use]
    pub fn likely_key(&self, at: usize) -> &[u8] {
        let place = if matches!(self.called(at).run, Run::Script) { 3 } else { 1 };
        self.args(at).get(place).filter(|key| key.len() <= PREFETCHED_SIZE_MAX).unwrap_or_default()
    }

    #[inline(always)]
    fn run_one(
        &self,
        at: usize,
        tx: &mut Tx<'_>,
        lua: &mut Engine,
        replies: &mut Replies,
    ) -> Result<(), Stop> {
        if tx.is_guarded && !self.admit(at, tx, replies)? {
            tx.request.search = None;
            return Ok(());
        }
        let (before, lookups, style) = (tx.savepoint(), tx.outcome.lookups, self.context.style);
        let reply = &mut ReplyWriter::new(&mut replies.bytes, style);
        let size = reply.size();
        let outcome = match self.called(at).run {
            Run::Function(function) => {
                reply.limit_memory(tx.meter.size_left());
                tx.call((self.called(at), function), self.args(at), reply)
                    .unwrap_or_else(|error| error.write(reply));
                if tx.outcome.wait.is_some() && tx.request.stop_reason().is_none() {
                    tx.outcome.lookups = lookups;
                    metering::end_request(tx);
                    return Err(Stop::Waits);
                }
                if reply.is_cut() {
                    tx.meter.exceed(tx.meter.too_large());
                }
                self.check_with::<true>(at, tx, before.changes, reply.size() - size)
            }
            _ => {
                let outcome = self.run_several(at, tx, lua, (reply, &mut replies.timing));
                let is_overdue =
                    matches!(tx.meter.result(), Err(Exceeded::Killed | Exceeded::Time(_)));
                replies.timing.was_stopped |= is_overdue || lua.has_timed_out();
                spilling::end_request(tx);
                if lua.is_busy() {
                    tx.outcome.end_turn();
                }
                let counts =
                    !matches!(outcome, Err(Failure::Stop(_))) && tx.options.mode != Mode::Copy;
                lua.end_request(counts.then_some(&mut replies.failures));
                if outcome.is_ok() && self.may_write(at) {
                    tx.take_room(tx.demand(before.changes, reply.size() - size));
                }
                outcome
            }
        };
        metering::end_request(tx);
        if let Err(failure) = outcome {
            return self.undo(at, failure, (before, lookups), tx, replies);
        }
        if !tx.request.excerpts.is_empty() {
            replies.add_excerpts(&mut tx.request.excerpts);
        }
        replies.end(tx.request.shared.take());
        Ok(())
    }

    /// Undoes a request, and answers it with an error unless it is to run again.
    #[cold]
    fn undo(
        &self,
        at: usize,
        failure: Failure,
        (before, lookups): (Before, Lookups),
        tx: &mut Tx<'_>,
        replies: &mut Replies,
    ) -> Result<(), Stop> {
        if !planted(Mutant::HalfARequest) {
            tx.undo_to(before);
        }
        tx.take_room(tx.demand(before.changes, 0));
        let RequestState { lack_of_room, search, .. } = std::mem::take(&mut tx.request);
        replies.retract();
        let RequestLimits { reply_size_max, changes_size_max, .. } = tx.options.limits;
        let exceeded = |limit| format!("ERR an atomic request can {limit}; nothing written");
        let error = match failure {
            Failure::Changes => exceeded(format!(
                "write at most {changes_size_max} bytes (twice client-query-buffer-limit)"
            )),
            Failure::Reply => {
                exceeded(format!("return at most {reply_size_max} bytes (max-reply-size)"))
            }
            Failure::Meter(exceeded) => exceeded.to_string(),
            Failure::Stop(stop) => {
                (tx.outcome.lookups, tx.outcome.wait) = (lookups, None);
                // A follower that has got some replies sends the other requests again, after its own wait.
                if stop != Stop::Indexing || !tx.options.is_forwarded || !replies.is_empty() {
                    if let Some(ticket) = search {
                        self.search.set(at, ticket);
                    }
                    return Err(stop);
                }
                LEADER_BUILDS_INDEX.to_owned()
            }
        };
        // A follower that repeated the request would have no clock to stop it.
        tx.outcome.is_unrepeatable = true;
        let reply = &mut ReplyWriter::new(&mut replies.bytes, self.context.style);
        reply.error(lack_of_room.unwrap_or(&error));
        replies.end(None);
        Ok(())
    }

    /// Checks that this shard serves the slots of request `at`, that its changed user still may make it, that it adds
    /// no data while the shard is out of memory or disk space, and that it does not write while the shard follows a
    /// source. Also charges for its arguments. Called only if one of these can apply. Returns false if it has answered
    /// the request with an error.
    #[inline(never)]
    fn admit(&self, at: usize, tx: &mut Tx<'_>, replies: &mut Replies) -> Result<bool, Stop> {
        let shard_state = tx.peek_tables().metadata.shard_state().filter(|_| tx.is_sharded);
        let verdict = |shard_state| self.verdict(at, shard_state, tx.options.is_relayed);
        match shard_state.map_or(Verdict::Here(None), verdict) {
            Verdict::CrossSlot => {
                let reply = &mut ReplyWriter::new(&mut replies.bytes, self.context.style);
                let mut commands = self.commands(at).filter_map(|args| Spec::of(args).ok());
                if self
                    .commands(at)
                    .any(|args| Spec::of(args).is_ok_and(|it| it.scope() == Scope::Indexed))
                {
                    reply.error(NESTED_SEARCH);
                } else if commands.any(Spec::changes_libraries) {
                    reply.error(NESTED_LIBRARY_CHANGE);
                } else if self.is_unannounced(at) {
                    reply.error(UNANNOUNCED);
                } else {
                    reply.error_with_hint(CROSS_SLOT, CROSS_SLOT_HINT);
                }
                replies.end(None);
                Ok(false)
            }
            Verdict::Elsewhere if planted(Mutant::PassesRefused) && !tx.caller.may_share => {
                replies.end(None);
                Ok(false)
            }
            Verdict::Elsewhere => Err(Stop::Elsewhere),
            Verdict::Here(slot) => {
                tx.request.slot = slot;
                let denial =
                    tx.caller.has_changed_user.then(|| users::denial(self, at, tx)).flatten();
                let refusal = denial.or_else(|| self.refusal_by_standing(at, tx));
                let shortage = tx.options.shortage.filter(|error| self.lacks_room(at, error, tx));
                let Some(error) = refusal.as_deref().or(shortage) else {
                    return Ok(self.admit_arguments(at, tx, replies));
                };
                let is_transaction = self.called(at).name == "exec";
                let head = if is_transaction {
                    "EXECABORT Transaction discarded because of: "
                } else {
                    ""
                };
                ReplyWriter::new(&mut replies.bytes, self.context.style)
                    .error(format_args!("{head}{error}"));
                replies.end(None);
                Ok(false)
            }
        }
    }

    fn refusal_by_standing(&self, at: usize, tx: &mut Tx<'_>) -> Option<String> {
        if !follow_checks::refuses_writes(tx) {
            return None;
        }
        let commands = self.commands(at).filter_map(|args| Spec::of(args).ok());
        commands.chain([self.called(at)]).find_map(|called| follow_checks::refusal(tx, called))
    }

    /// Charges for the arguments of a single command. Returns false if it has answered the request with an error.
    fn admit_arguments(&self, at: usize, tx: &mut Tx<'_>, replies: &mut Replies) -> bool {
        if matches!(self.called(at).run, Run::Function(_))
            && let Err(exceeded) = metering::charge_arguments(tx, self.called(at), self.args(at))
        {
            ReplyWriter::new(&mut replies.bytes, self.context.style).error(exceeded);
            replies.end(None);
            tx.outcome.is_unrepeatable = true;
            metering::end_request(tx);
            return false;
        }
        true
    }

    /// Whether request `at` gets the error `shortage`, or is a transaction with a command that does. Also notes whether
    /// it uses the excess. The commands of a script are checked when it runs.
    fn lacks_room(&self, at: usize, shortage: &str, tx: &mut Tx<'_>) -> bool {
        let queued = self.commands(at).filter_map(|args| Some((Spec::of(args).ok()?, args)));
        tx.request.uses_excess = false;
        queued.chain([(self.called(at), self.args(at))]).any(|(called, args)| {
            tx.request.uses_excess |= draining::uses_excess(shortage, called);
            draining::is_refused(shortage, called, args)
        })
    }

    /// Checks after one of its commands whether a request may continue, or must be undone. Its changes start at byte
    /// `changes` of the log entry.
    #[inline(always)]
    fn check(
        &self,
        at: usize,
        tx: &mut Tx<'_>,
        changes: usize,
        reply_size: usize,
    ) -> Result<(), Failure> {
        self.check_with::<false>(at, tx, changes, reply_size)
    }

    /// Like `check`. If the request `HAS_ENDED` and passes, it is also subtracted from the headroom.
    #[inline(always)]
    fn check_with<const HAS_ENDED: bool>(
        &self,
        at: usize,
        tx: &mut Tx<'_>,
        changes: usize,
        reply_size: usize,
    ) -> Result<(), Failure> {
        // The reply to a write may be logged with its changes.
        let size = tx.changes.len() - changes + reply_size;
        if let Some(stop) = tx.request.stop_reason() {
            Err(Failure::Stop(stop))
        } else if let Err(exceeded) = tx.meter.result()
            && !planted(Mutant::KeepsExceededRequest)
        {
            Err(Failure::Meter(exceeded))
        } else if reply_size > tx.options.limits.reply_size_max {
            Err(Failure::Reply)
        } else if !self.may_write(at) {
            Ok(())
        } else if size > tx.options.limits.changes_size_max {
            Err(Failure::Changes)
        } else {
            let demand = tx.demand(changes, reply_size);
            let fits =
                tx.has_room(demand) && (!tx.request.uses_excess || is_within_excess(tx, demand));
            if fits && HAS_ENDED {
                tx.take_room(demand);
            }
            if fits { Ok(()) } else { Err(Failure::Changes) }
        }
    }

    /// Runs a script, a subcommand of FUNCTION, a transaction, FOLLOW APPLY or a change of users.
    #[inline(never)]
    fn run_several(
        &self,
        at: usize,
        tx: &mut Tx<'_>,
        lua: &mut Engine,
        (reply, timing): (&mut ReplyWriter<'_>, &mut Timing),
    ) -> Result<(), Failure> {
        let (changes, size) = (tx.changes.len(), reply.size());
        tx.follow_definitions();
        tx.request.nesting = Some(Nesting::new(tx.peek_tables().indexes.next_number()));
        lua.begin_request(tx.options.limits, tx.meter.deadline());
        let mut judge = Judge::begin(self, at, tx.peek_tables().keys.slots(), tx.is_sharded);
        let outcome = match self.called(at) {
            called if matches!(called.run, Run::Libraries | Run::Script) => self
                .step((called, self.args(at)), (changes, &mut judge), tx, lua, reply)
                .and_then(|()| self.check(at, tx, changes, reply.size() - size)),
            called if matches!(called.run, Run::Batch) => {
                follow::apply((self, self.args(at)), (tx, &mut judge), lua, reply);
                self.check(at, tx, changes, reply.size() - size)
            }
            called if called.changes_users() => {
                users::change(self.args(at), tx, reply);
                self.check(at, tx, changes, reply.size() - size)
            }
            _ => self.run_transaction((at, &mut judge), tx, lua, (reply, timing)),
        };
        if !matches!(outcome, Err(Failure::Stop(_))) {
            judge.end(self, at, &mut lua.crossings);
        }
        (tx.db, tx.request.nesting) = (self.context.db, None);
        outcome
    }

    fn run_transaction(
        &self,
        (at, judge): (usize, &mut Judge),
        tx: &mut Tx<'_>,
        lua: &mut Engine,
        (reply, timing): (&mut ReplyWriter<'_>, &mut Timing),
    ) -> Result<(), Failure> {
        let is_changed = self.watched(at).any(|watched| {
            let Some((db, key, watch)) = watched else { return true };
            let key = tx.key(key);
            tx.db = db;
            // The lookup deletes the key if it has expired.
            let kind = tx.meet(key).map(|header| header.kind());
            let is_changed =
                kind.is_some() != watch.existed || tx.tables().keys.has_changed(db, key, watch);
            // Only the leader knows which changes of a stream or hash were quiet, that is, invisible to WATCH.
            let may_be_quiet = matches!(kind, Some(Some(Kind::Hash | Kind::Stream)));
            if is_changed && may_be_quiet && tx.options.mode == Mode::Follower {
                tx.stop();
            }
            is_changed
        });
        tx.db = self.context.db;
        if let Some(stop) = tx.request.stop_reason() {
            return Err(Failure::Stop(stop));
        }
        if is_changed {
            reply.null_list();
            return Ok(());
        }
        if let Some(nesting) = tx.request.nesting.as_mut().filter(|_| tx.is_sharded) {
            self.subscriptions(at).for_each(|wish| nesting.discount(wish));
        }
        let (changes, size) = (tx.changes.len(), reply.size());

        reply.array(self.commands(at).len());
        let mut watch = Stopwatch::start(tx.options.clock);
        for (count, args) in self.commands(at).enumerate() {
            let start = reply.size();
            match Spec::of(args) {
                Ok(called) => self.step((called, args), (changes, judge), tx, lua, reply)?,
                Err(error) => error.write(reply),
            }
            metering::charge_reply(tx, reply.size() - start);
            if let Some(nanos) = watch.lap() {
                timing.push_queued(nanos);
            }
            if count >= UNTIMED_COMMANDS || tx.outcome.has_done_enough() || lua.has_timed_out() {
                tx.meter.on_lap(watch);
            }
            self.check(at, tx, changes, reply.size() - size)?;
        }
        Ok(())
    }

    /// Runs a script, or one command of a transaction. The request's changes start at byte `changes` of the log entry.
    fn step(
        &self,
        (called, args): (&'static Spec, Args<'_>),
        (changes, judge): (usize, &mut Judge),
        tx: &mut Tx<'_>,
        lua: &mut Engine,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), Failure> {
        match called.run {
            Run::Function(function) | Run::Inside(function) if called.is_nestable() => {
                if called.is_compound {
                    judge.on_call((called, args));
                }
                metering::call_nested(tx, (called, function), args, reply)
                    .unwrap_or_else(|error| error.write(reply));
            }
            Run::Script => {
                if script::run(self, (called, args), (tx, changes, judge), lua, reply) {
                    return Err(Failure::Changes);
                }
            }
            Run::Libraries => functions::run((called, args), tx, lua, reply),
            Run::Never => leave_to_node((called, args), tx, reply),
            _ => reply.error("ERR Command not allowed inside a transaction"),
        }
        Ok(())
    }
}

/// Starts to read the cold values of the reads from `at` on, whose likely keys are `keys`.
#[cold]
fn hint_reads(requests: &Requests, at: usize, keys: &Prefetched<'_>, tx: &Tx<'_>) {
    let reads = (at..).zip(keys).filter(|(at, _)| !requests.called(*at).may_write);
    tx.peek_tables().keys.hint(reads.map(|(_, key)| (tx.db, *key)));
}

/// Like [`Tx::has_room`], for a request that may have added data although the memory is full.
#[cold]
fn is_within_excess(tx: &mut Tx<'_>, demand: Option<Demand>) -> bool {
    let (Some(demand), Some(headroom)) = (demand, &tx.options.headroom) else { return true };
    if !headroom.has_excess_for(demand.growth) {
        tx.request.lack_of_room = Some(EXCESS_IS_USED);
    }
    tx.request.lack_of_room.is_none()
}

/// Handles a command inside a transaction that concerns the connection or the node. Writes `QUEUED`, which the client's
/// node replaces with the real reply.
#[cold]
fn leave_to_node(
    (called, args): (&'static Spec, Args<'_>),
    tx: &mut Tx<'_>,
    reply: &mut ReplyWriter<'_>,
) {
    if called.changes_subscriptions() {
        match Subscribe::parse(called, args) {
            Ok(change) => tx.subscribe(change),
            Err(error) => return error.write(reply),
        }
    }
    reply.simple("QUEUED");
}
