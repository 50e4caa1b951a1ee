//! Executes requests. Each takes effect completely or not at all: a request that exceeds a limit is undone.

use super::{
    access::{Before, Lookups, Rights, TURN_KEYS, Tx},
    follow, follow_checks, functions,
    judge::Judge,
    metering,
    replies::Replies,
    requests::{Extent, Requests},
    route::{
        CROSS_SLOT, CROSS_SLOT_HINT, NESTED_LIBRARY_CHANGE, NESTED_SEARCH, UNANNOUNCED, Verdict,
    },
    script, sliced_drop,
    timing::Timing,
    users,
};
use crate::{
    command::{
        Spec, Subscribe,
        spec::{Run, Scope},
        types::prefetch::is_by_member,
    },
    lua::Engine,
    store::strong::{Kind, Prefetched},
};
use base::{
    limits::RequestLimits,
    meter::Exceeded,
    probe::{Mutant, planted},
    proto::{Args, Style, reply::ReplyWriter},
    time::Stopwatch,
};

/// A transaction checks its deadline after each command once it has run this many commands, or has done a lot of work.
const UNTIMED_COMMANDS: usize = 16;
/// Maximum size of a likely key that is prefetched. A longer argument is rarely a key, and takes longer to hash than to
/// look up.
const PREFETCHED_SIZE_MAX: usize = 256;
const LEADER_BUILDS_INDEX: &str =
    "LOADING the leader is still building the search index; nothing written. Try again";

/// Why the next request was not executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// There is no next request, the caller asked to stop, or the earlier requests were enough work for one turn.
    Done,
    /// This shard does not currently serve the request's slots.
    Elsewhere,
    /// The request needs a search index that is behind the keys, or its search has paused.
    Indexing,
    /// Only the leader can execute the request, and the `Tx` is not in `Mode::Leader`.
    NeedsLeader,
    /// The previous request has changed a key that a blocked client waits for, and that client must be served first.
    Ready,
    /// The request blocks, as `Outcome::wait` describes. It has no reply, but may have made changes.
    Waits,
}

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
        tx.rights = context.user.as_deref().map(|user| user as &dyn Rights);
        users::begin(&context.credentials, tx);
        tx.author = context.author.as_ref();
        tx.db = context.db;
        tx.all_are_strong = context.all_are_strong;
        tx.scope.asked = context.extent.asked();
        tx.scope.speaks_cluster = matches!(context.extent, Extent::Shard);
        tx.scope.is_guarded |= metering::is_large(tx, self.arguments());
        tx.lookups = replies.lookups;
        tx.search = self.search.take(first);

        let may_share = tx.shares_values && context.style != Style::Plain;
        let (keys, mut at) = (&mut Prefetched::new(), first);
        let mut watch = Stopwatch::start(tx.clock);
        let stop = 'requests: loop {
            if at >= end {
                break Stop::Done;
            }
            tx.prefetch((at..end).map(|at| self.likely_key(at)), keys);
            if keys.len() > 1 && (at..at + keys.len()).any(|at| is_by_member(self.called(at))) {
                let all = (at..).zip(keys.iter()).filter(|(at, _)| is_by_member(self.called(*at)));
                tx.prefetch_members(all.map(|(at, key)| (self.called(at), self.args(at), *key)));
            }
            for key in keys.iter() {
                tx.hint = Some(*key);
                tx.may_share = may_share;
                tx.show_command(Some(self.called(at).number));
                if let Err(stop) = self.run_one(at, tx, lua, replies) {
                    break 'requests stop;
                }
                if tx.block_state().is_some() {
                    sliced_drop::mark_in_doubt(self, tx, replies);
                }
                if let Some(nanos) = watch.lap() {
                    replies.timing.push(nanos);
                }
                if !goes_on(tx, replies, at) || tx.has_done_enough() {
                    break 'requests Stop::Done;
                }
                at += 1;
                if tx.has_ready() && at < end {
                    break 'requests Stop::Ready;
                }
            }
        };
        if let Some(ticket) = tx.search.take().filter(|_| stop == Stop::Indexing) {
            self.search.set(at, ticket);
        }
        if tx.search_nanos > 0 {
            replies.timing.add(0, std::mem::take(&mut tx.search_nanos));
        }
        tx.show_command(None);
        replies.lookups = tx.lookups;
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
        if tx.scope.is_guarded && !self.admit(at, tx, replies)? {
            tx.search = None;
            return Ok(());
        }
        let (before, lookups, style) = (tx.savepoint(), tx.lookups, self.context.style);
        let reply = &mut ReplyWriter::new(&mut replies.bytes, style);
        let size = reply.size();
        let outcome = match self.called(at).run {
            Run::Function(function) => {
                reply.limit_memory(tx.meter.size_left());
                tx.call((self.called(at), function), self.args(at), reply)
                    .unwrap_or_else(|error| error.write(reply));
                if tx.wait.is_some() && !tx.needs_leader {
                    tx.lookups = lookups;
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
                if lua.is_busy() {
                    tx.charge(TURN_KEYS + 1, 0);
                }
                let counts = !matches!(outcome, Err(Failure::Stop(_))) && !tx.is_on_copy();
                lua.end_request(counts.then_some(&mut replies.failures));
                if outcome.is_ok() && self.may_write(at) {
                    tx.take_room(before.changes, reply.size() - size);
                }
                outcome
            }
        };
        metering::end_request(tx);
        if let Err(failure) = outcome {
            return self.undo(failure, before, lookups, tx, replies);
        }
        if !tx.excerpts.is_empty() {
            replies.add_excerpts(&mut tx.excerpts);
        }
        replies.end(tx.shared.take());
        Ok(())
    }

    /// Undoes a request, and answers it with an error unless it is to run again.
    #[cold]
    fn undo(
        &self,
        failure: Failure,
        before: Before,
        lookups: Lookups,
        tx: &mut Tx<'_>,
        replies: &mut Replies,
    ) -> Result<(), Stop> {
        if !planted(Mutant::HalfARequest) {
            tx.undo_to(before);
        }
        tx.take_room(before.changes, 0);
        let lack_of_room = tx.lack_of_room.take();

        replies.retract();
        tx.excerpts.clear();
        tx.shared = None;
        let RequestLimits { reply_size_max, changes_size_max, .. } = tx.limits;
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
                (tx.lookups, tx.needs_leader, tx.wait) = (lookups, false, None);
                if !std::mem::take(&mut tx.awaits_index) {
                    return Err(if tx.leads() { stop } else { Stop::NeedsLeader });
                }
                // A follower that has got some replies sends the other requests again, after its own wait.
                if !tx.is_forwarded || !replies.is_empty() {
                    return Err(Stop::Indexing);
                }
                LEADER_BUILDS_INDEX.to_owned()
            }
        };
        // A follower that repeated the request would have no clock to stop it.
        tx.is_unrepeatable = true;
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
        let shard_state = tx.shard_state().filter(|_| tx.scope.is_sharded);
        let verdict = |shard_state| self.verdict(at, shard_state, tx.scope.is_relayed);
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
            Verdict::Elsewhere if planted(Mutant::PassesRefused) && !tx.may_share => {
                replies.end(None);
                Ok(false)
            }
            Verdict::Elsewhere => Err(Stop::Elsewhere),
            Verdict::Here(slot) => {
                tx.scope.slot = slot;
                let denial =
                    tx.scope.has_changed_user.then(|| users::denial(self, at, tx)).flatten();
                let refusal = denial.or_else(|| self.refusal_by_standing(at, tx));
                let shortage = tx.scope.shortage.filter(|_| self.has_flag(at, "denyoom"));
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
        if !tx.refuses_writes() {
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
            tx.is_unrepeatable = true;
            metering::end_request(tx);
            return false;
        }
        true
    }

    /// Whether request `at` has this command flag, or is a transaction with such a command. The commands of a script
    /// are checked when it runs.
    fn has_flag(&self, at: usize, flag: &str) -> bool {
        let commands = self.commands(at).filter_map(|args| Spec::of(args).ok());
        commands.chain([self.called(at)]).any(|called| called.is(flag))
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
        if tx.needs_leader {
            Err(Failure::Stop(Stop::NeedsLeader))
        } else if let Err(exceeded) = tx.meter.result()
            && !planted(Mutant::KeepsExceededRequest)
        {
            Err(Failure::Meter(exceeded))
        } else if reply_size > tx.limits.reply_size_max {
            Err(Failure::Reply)
        } else if !self.may_write(at) {
            Ok(())
        } else if size > tx.limits.changes_size_max {
            Err(Failure::Changes)
        } else {
            let fits = if HAS_ENDED {
                tx.try_take_room(changes, reply_size)
            } else {
                tx.has_room(changes, reply_size)
            };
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
        let may_block = std::mem::take(&mut tx.may_block);
        let whole_size_max = std::mem::replace(&mut tx.whole_size_max, usize::MAX);
        tx.follow_definitions();
        tx.first_own_index = Some(tx.peek_tables().indexes().next_number());

        tx.may_share = false;
        lua.begin_request(tx.limits, tx.meter.deadline());
        let mut judge = Judge::begin(self, at, tx.slots(), tx.scope.is_sharded);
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
        (tx.db, tx.may_block) = (self.context.db, may_block);
        (tx.whole_size_max, tx.subscribed) = (whole_size_max, None);
        tx.first_own_index = None;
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
            tx.select(db);
            // The lookup deletes the key if it has expired.
            let kind = tx.meet(key).map(|header| header.kind());
            let is_changed =
                kind.is_some() != watch.existed || tx.tables().keys.has_changed(db, key, watch);
            // Only the leader knows which changes of a stream or hash were quiet, that is, invisible to WATCH.
            let may_be_quiet = matches!(kind, Some(Some(Kind::Hash | Kind::Stream)));
            tx.needs_leader |= is_changed && may_be_quiet && tx.can_forward();
            is_changed
        });
        tx.select(self.context.db);
        if tx.needs_leader {
            return Err(Failure::Stop(Stop::NeedsLeader));
        }
        if is_changed {
            reply.null_list();
            return Ok(());
        }
        if tx.scope.is_sharded {
            tx.discount(self.subscriptions(at));
        }
        let (changes, size) = (tx.changes.len(), reply.size());

        reply.array(self.commands(at).len());
        let mut watch = Stopwatch::start(tx.clock);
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
            if count >= UNTIMED_COMMANDS || tx.has_done_enough() || lua.has_timed_out() {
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
