//! Carries out requests. Each takes effect whole or not at all: one that passes a limit is undone.

use super::{
    access::{CHANGES_SIZE_MAX, LONG_KEYS_MAX, Rights, SHORT_KEYS_MAX, Tx},
    judge::Judge,
    replies::Replies,
    requests::Requests,
    route::{CROSS_SLOT, CROSS_SLOT_HINT, Verdict},
    script,
};
use crate::{
    command::{Command, Spec, spec::Run},
    lua::Engine,
    store::strong::Prefetched,
};
use base::{
    probe::{Flaw, flawed},
    proto::{Args, Style, reply::ReplyWriter},
};

/// Bytes of the reply of a request that may write. It may have to travel in the log.
pub const REPLY_SIZE_MAX: usize = 24 * 1024 * 1024;
/// Bytes of values that a transaction may go through: some dozen milliseconds of work.
const WORK_SIZE_MAX: usize = 256 * 1024 * 1024;
/// No more requests begin once those before have gone through so many keys, or bytes. A few bytes of a request can ask
/// for megabytes of work, so neither replies nor changes show it.
const ENOUGH: (usize, usize) = (SHORT_KEYS_MAX / 4, WORK_SIZE_MAX / 8);
const TOO_MANY_CHANGES: Failure = Failure::Limit("write", CHANGES_SIZE_MAX, "bytes");
/// A longer first argument is seldom a key, and takes longer to hash than to find.
const PREFETCHED_SIZE_MAX: usize = 256;

/// Why the next request was not carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// There is none, the caller had enough, or those before it were enough work for a turn.
    Done,
    /// This shard does not serve its slots now.
    Elsewhere,
    /// It takes long, and was undone. It is to be run again after [`Engine::set_long`]. If it has left
    /// [`Tx::staged`], that is to be built first.
    Long,
    /// It can't be carried out in this mode.
    NeedsLeader,
    /// The one before it has changed a key that somebody waits for, who must be served first.
    Ready,
    /// It waits, as `Tx::wait` says. It has no reply, but may have made changes.
    Waits,
}

/// Why a request is undone.
pub(super) enum Failure {
    /// What it did too much, the most, and of what.
    Limit(&'static str, usize, &'static str),
    Stop(Stop),
}

impl Requests {
    /// Carries out the requests from `first` on, and adds a reply for each. After each, `goes_on` is told its number
    /// and decides about the next. `may_share` lets a large value stand for a reply.
    pub fn run<'a>(
        &'a self,
        (first, may_share): (usize, bool),
        (tx, lua): (&mut Tx<'a>, &mut Engine),
        replies: &mut Replies,
        mut goes_on: impl FnMut(&mut Tx<'a>, &Replies, usize) -> bool,
    ) -> Stop {
        let context = &self.context;
        tx.rights = context.user.as_deref().map(|user| user as &dyn Rights);
        (tx.db, tx.all_are_strong, tx.is_long) =
            (context.db, context.all_are_strong, lua.is_long());
        tx.scope.asked = context.extent.asked();
        if let Some(staged) = tx.staged.take() {
            staged.finish(tx, (self.called(first), self.args(first)));
            replies.push(&staged.reply);
            goes_on(tx, replies, first);
            return Stop::Done;
        }
        let may_share = may_share && context.style != Style::Plain;
        let (keys, mut at) = (&mut Prefetched::new(), first);
        while at < self.len() {
            tx.prefetch((at..self.len()).map(|at| self.likely_key(at)), keys);
            for key in keys.iter() {
                (tx.hint, tx.may_share) = (Some(*key), may_share);
                if let Err(stop) = self.run_one(at, tx, lua, replies) {
                    return stop;
                }
                let is_enough = tx.work.0 > ENOUGH.0 || tx.work.1 > ENOUGH.1;
                let has_run_scripts = || !self.called(at).is_plain && lua.is_busy();
                if !goes_on(tx, replies, at) || is_enough || has_run_scripts() {
                    return Stop::Done;
                }
                at += 1;
                if tx.has_ready() && at < self.len() {
                    return Stop::Ready;
                }
            }
        }
        Stop::Done
    }

    /// A wrong guess costs only time.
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
            return Ok(());
        }
        let (before, lookups, style) = (tx.savepoint(), tx.lookups, self.context.style);
        let reply = &mut ReplyWriter::new(&mut replies.bytes, style);
        let outcome = match self.called(at).run {
            Run::Function(function) => {
                let size = reply.size();
                tx.call((self.called(at), function), self.args(at), reply)
                    .unwrap_or_else(|error| error.write(reply));
                if tx.wait.is_some() && !tx.needs_leader {
                    tx.lookups = lookups;
                    return Err(Stop::Waits);
                } else if reply.size() - size > REPLY_SIZE_MAX
                    && reply.size() - size > self.reply_size_max(at)
                {
                    Err(Failure::Limit("return", self.reply_size_max(at), "bytes"))
                } else {
                    check(tx, before.changes)
                }
            }
            _ => {
                let outcome = self.run_several(at, tx, lua, reply);
                let counts = !matches!(outcome, Err(Failure::Stop(_))) && !tx.is_on_copy();
                lua.end_request(counts.then_some(&mut replies.failures));
                outcome
            }
        };
        let Err(failure) = outcome else {
            if !tx.excerpts.is_empty() {
                replies.add_excerpts(&mut tx.excerpts);
            }
            replies.end(tx.shared.take());
            return Ok(());
        };
        if let Some(staged) = &mut tx.staged {
            // It has only deleted keys that were over, and its result depends on that (L9).
            (staged.reply, staged.lookups) = (replies.unfinished().to_vec(), tx.lookups);
        } else if !flawed(Flaw::HalfARequest) {
            tx.undo_to(before);
        }
        replies.retract();
        tx.excerpts.clear();
        match failure {
            Failure::Limit(what, most, unit) => {
                let error = format_args!(
                    "ERR an atomic request can {what} at most {most} {unit}; nothing written"
                );
                ReplyWriter::new(&mut replies.bytes, style).error(error);
                replies.end(None);
                Ok(())
            }
            Failure::Stop(stop) => {
                (tx.lookups, tx.needs_leader, tx.needs_time, tx.shared, tx.wait) =
                    (lookups, false, false, None, None);
                Err(if tx.leads() { stop } else { Stop::NeedsLeader })
            }
        }
    }

    /// For a shard that is one of several, or has guests. Returns false if it has answered the request with an error.
    #[inline(never)]
    fn admit(&self, at: usize, tx: &mut Tx<'_>, replies: &mut Replies) -> Result<bool, Stop> {
        let layout = tx.layout().filter(|_| tx.scope.is_sharded);
        match layout.map_or(Verdict::Here(None), |layout| self.verdict(at, layout)) {
            Verdict::CrossSlot => {
                let reply = &mut ReplyWriter::new(&mut replies.bytes, self.context.style);
                reply.error_with_hint(CROSS_SLOT, CROSS_SLOT_HINT);
                replies.end(None);
                Ok(false)
            }
            Verdict::Elsewhere if flawed(Flaw::PassesRefused) && !tx.may_share => {
                replies.end(None);
                Ok(false)
            }
            Verdict::Elsewhere => Err(Stop::Elsewhere),
            Verdict::Here(slot) => {
                tx.scope.slot = slot;
                let Some(error) = tx.scope.shortage.filter(|_| self.adds_data(at)) else {
                    return Ok(true);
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

    /// Whether it does so, or is a transaction with such a command. A script finds out when it runs.
    fn adds_data(&self, at: usize) -> bool {
        let commands = self.commands(at).filter_map(|args| Spec::of(args).ok());
        commands.chain([self.called(at)]).any(|called| called.is("denyoom"))
    }

    fn reply_size_max(&self, at: usize) -> usize {
        if self.may_write(at) { REPLY_SIZE_MAX } else { base::limits::REPLY_SIZE_MAX }
    }

    /// A script or a transaction.
    #[inline(never)]
    fn run_several(
        &self,
        at: usize,
        tx: &mut Tx<'_>,
        lua: &mut Engine,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), Failure> {
        let (keys, bytes) = std::mem::take(&mut tx.work);
        tx.keys_max = if lua.is_long() { LONG_KEYS_MAX } else { SHORT_KEYS_MAX };
        let may_wait = std::mem::take(&mut tx.may_wait);
        let whole_size_max = std::mem::replace(&mut tx.whole_size_max, usize::MAX);
        let may_hold = std::mem::take(&mut tx.may_hold);
        tx.may_share = false;
        lua.begin_request();
        let mut judge = Judge::begin(self, at, tx.slots(), tx.scope.is_sharded);
        let outcome = match self.called(at) {
            called if matches!(called.run, Run::Script) => {
                self.step((called, self.args(at)), (tx.changes.len(), &mut judge), tx, lua, reply)
            }
            _ => self.run_transaction((at, &mut judge), tx, lua, reply),
        };
        if !matches!(outcome, Err(Failure::Stop(_))) {
            judge.end(self, at, &mut lua.crossings);
        }
        (tx.db, tx.keys_max, tx.may_wait) = (self.context.db, usize::MAX, may_wait);
        (tx.whole_size_max, tx.may_hold, tx.subscribed) = (whole_size_max, may_hold, None);
        tx.charge(keys, bytes);
        outcome
    }

    fn run_transaction(
        &self,
        (at, judge): (usize, &mut Judge),
        tx: &mut Tx<'_>,
        lua: &mut Engine,
        reply: &mut ReplyWriter<'_>,
    ) -> Result<(), Failure> {
        let is_changed = self.watched(at).any(|watched| {
            let Some((db, key, watch)) = watched else { return true };
            let key = tx.key(key);
            tx.select(db);
            // This deletes a value that is over.
            tx.meet(key).is_some() != watch.existed || tx.tables().has_changed(db, key, watch)
        });
        tx.select(self.context.db);
        if tx.needs_leader {
            return Err(Failure::Stop(Stop::NeedsLeader));
        }
        if is_changed && !flawed(Flaw::WatchIgnored) {
            reply.null_list();
            return Ok(());
        }
        if tx.scope.is_sharded {
            tx.discount(self.subscriptions(at));
        }
        let (changes, size) = (tx.changes.len(), reply.size());
        let size_max = self.reply_size_max(at);
        reply.array(self.commands(at).len());
        for args in self.commands(at) {
            match Spec::of(args) {
                Ok(called) => self.step((called, args), (changes, judge), tx, lua, reply)?,
                Err(error) => error.write(reply),
            }
            if reply.size() - size > size_max {
                return Err(Failure::Limit("return", size_max, "bytes"));
            } else if tx.work.1 > WORK_SIZE_MAX.max(size_max) {
                return Err(Failure::Limit("read", WORK_SIZE_MAX.max(size_max), "bytes"));
            }
        }
        Ok(())
    }

    /// A script, or a command of a transaction. The changes of the request begin at byte `changes`.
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
                tx.call((called, function), args, reply).unwrap_or_else(|error| error.write(reply));
            }
            Run::Script => {
                if script::run(self, (called, args), (tx, changes, judge), lua, reply) {
                    return Err(TOO_MANY_CHANGES);
                }
                if lua.is_spent() && !lua.is_long() {
                    return Err(Failure::Stop(Stop::Long));
                }
            }
            Run::Never => leave_to_node((called, args), tx, reply),
            _ => reply.error("ERR Command not allowed inside a transaction"),
        }
        match (tx.is_spent(), lua.is_long()) {
            (false, _) => check(tx, changes),
            (true, false) => Err(Failure::Stop(Stop::Long)),
            (true, true) => Err(Failure::Limit("go through", LONG_KEYS_MAX, "keys")),
        }
    }
}

/// A command of a transaction that is about the connection or the node. That node answers it in place of `QUEUED`.
#[cold]
fn leave_to_node(
    (called, args): (&'static Spec, Args<'_>),
    tx: &mut Tx<'_>,
    reply: &mut ReplyWriter<'_>,
) {
    match Command::of(called, args) {
        Ok(Command::Subscribe(wish)) => tx.subscribe(wish),
        Ok(_) => {}
        Err(error) => return error.write(reply),
    }
    reply.simple("QUEUED");
}

/// Whether a request may stand after a command. Its changes begin at byte `changes`.
#[inline(always)]
const fn check(tx: &Tx<'_>, changes: usize) -> Result<(), Failure> {
    if tx.needs_leader {
        Err(Failure::Stop(Stop::NeedsLeader))
    } else if tx.needs_time {
        Err(Failure::Stop(Stop::Long))
    } else if tx.changes.len() - changes > CHANGES_SIZE_MAX {
        Err(TOO_MANY_CHANGES)
    } else {
        Ok(())
    }
}
