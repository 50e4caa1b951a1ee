//! Requests for the strong databases. The connection checks them and passes them to the host unchanged.

use std::{iter::Peekable, sync::Arc};

use smallvec::SmallVec;

use super::{
    After, Connection, Host, Submission, Ticket,
    chosen::Chosen,
    finishing::Finishing,
    multi::{NotQueued, Transaction},
    own::{ABORTED, ReplyMode},
    parsed::Parsed,
};
use base::{
    buffer::Shared,
    limits::Limits,
    proto::{Args, RequestError, Stored, Style},
    record::Db,
};
use data::{
    command::{Command, Selected, Spec, spec::Run, table::lookup},
    store::{PREFETCH_MAX, strong::StrongDb},
    tx::{Excerpt, Watched},
};

/// Bytes that a request counts for in its connection's output limit, in addition to its own size.
const REQUEST_COST: usize = 64;
/// Maximum total size in bytes of the requests that are submitted together. Limits are checked only between such runs.
const RUN_SIZE_MAX: usize = 64 * 1024;

impl Connection {
    /// Sets whether the numbers 1 and 2 name strong databases. Returns true if that changes the meaning of the
    /// database that the client has selected.
    pub fn set_all_strong(&mut self, all_are_strong: bool) -> bool {
        let before = std::mem::replace(&mut self.strong.context.all_are_strong, all_are_strong);
        let mut selected =
            [self.db_number()].into_iter().chain(self.strong.selects.map(StrongDb::number));
        before != all_are_strong && selected.any(|number| matches!(number, 1 | 2))
    }

    /// Returns the number of the selected database.
    pub fn db_number(&self) -> u8 {
        if self.db == Db::STRONG { self.strong.context.db.number() } else { self.db.number() }
    }

    /// Supplies replies for the first open place in the reply queue. They must be complete, and encoded in the style of
    /// that place.
    #[inline]
    pub fn give(&mut self, replies: &[u8]) {
        self.replies.extend_run(replies);
    }

    /// Like `give`, for a reply that is a large value.
    pub fn give_value(&mut self, value: &Shared) {
        self.replies.extend_run_by(value);
    }

    /// Like `give`, for one reply with excerpts. Each excerpt comes with the offset in `reply` at which it belongs.
    pub fn give_long(&mut self, reply: &[u8], excerpts: &[(usize, Excerpt)]) {
        self.replies.extend_run_around(reply, excerpts);
    }

    /// Whether the latest slice of a long reply has been sent, and the next one must be written.
    #[inline]
    #[must_use]
    pub fn needs_slice(&self) -> bool {
        self.replies.needs_slice()
    }

    /// Writes the next slice of a long reply. Returns the excerpt if that was its last slice.
    pub fn write_slice(&mut self, limits: &Limits) -> Option<Excerpt> {
        self.replies.write_slice(limits.reply_slice())
    }

    /// Returns the unfinished excerpts of a client that has disconnected.
    pub fn into_excerpts(self) -> impl Iterator<Item = Excerpt> {
        self.replies.into_excerpts()
    }

    /// Ends a delivery of replies for the first open place. `is_complete` says whether the place has all its replies;
    /// otherwise the rest comes later.
    pub fn end_place(&mut self, is_complete: bool, limits: &Limits) {
        self.replies.end_run(is_complete);
        if self.replies.size() > limits.output_pause && !self.closing {
            self.replies.trim();
            self.maybe_pause(limits);
        }
    }

    /// Whether the client must read before more of its requests are executed.
    #[must_use]
    pub const fn is_backed_up(&self, limits: &Limits) -> bool {
        self.replies.unread() > limits.output_pause
    }

    /// Switches to this strong database, as after a SELECT in a transaction.
    pub const fn select_strong(&mut self, db: StrongDb) {
        self.strong.context.db = db;
    }

    /// Stores the result of a WATCH, which is `None` if it failed.
    pub fn watch_strong(&mut self, watched: Option<Vec<Watched>>) {
        match watched {
            Some(more) => self.strong.watch(more),
            None => self.multi.on_refused(),
        }
    }

    pub(super) fn is_in_engine(&self) -> bool {
        self.db == Db::STRONG
    }

    pub(super) fn unwatch_strong(&mut self) {
        self.strong.take();
    }

    pub(super) fn reset_strong(&mut self) {
        self.unwatch_strong();
        self.select_strong(StrongDb::FIRST);
    }

    /// Handles complete RESP requests, and returns the number of bytes consumed.
    pub(super) fn take_strong_pipeline<'a>(
        &mut self,
        requests: impl Iterator<Item = (Args<'a>, usize)>,
        limits: &Limits,
        host: &mut impl Host,
    ) -> usize {
        let (mut taken, mut requests) = (0, requests.peekable());
        loop {
            taken += self.take_run(&mut requests, limits, host);
            let Some((args, size)) = requests.next().filter(|_| self.parses()) else {
                return taken;
            };
            let (called, command) = Command::called(args);
            let (command, style) = (&command, self.spoken(Style::Resp));
            if !self.request(&Parsed { called, args, command, hashed: None, style }, limits, host) {
                return taken;
            }
            (self.last.1, taken) = (size, taken + size);
            self.maybe_pause(limits);
            if !self.takes_pipelines() || !self.is_in_engine() {
                return taken;
            }
        }
    }

    /// Submits the next requests that need no special handling as one run, and returns their size in bytes. Most of a
    /// pipeline takes this path.
    #[inline(always)]
    fn take_run<'a>(
        &mut self,
        requests: &mut Peekable<impl Iterator<Item = (Args<'a>, usize)>>,
        limits: &Limits,
        host: &mut impl Host,
    ) -> usize {
        let is_usual = self.reply_mode == ReplyMode::On
            && !self.readonly
            && !self.multi.is_open()
            && !self.has_pushes();
        if !is_usual || !self.replies.takes_runs() || host.is_watched() || host.refusal().is_some()
        {
            return 0;
        }
        let (mut run, mut taken, mut may_write) = (SmallVec::<[_; PREFETCH_MAX]>::new(), 0, false);
        let size_max = RUN_SIZE_MAX.min(limits.output_pause);
        while let Some(&(args, size)) = requests.peek()
            && taken + size <= size_max
            && let Some(called) = args.get(0).and_then(lookup)
            && called.is_plain
            && called.takes(args.len())
            && self.is_allowed((called, args), host)
        {
            run.push((called, args));
            (self.last.1, taken, may_write) = (size, taken + size, may_write | called.may_write);
            requests.next();
        }
        let Some((&(called, args), more)) = run.split_first() else { return 0 };
        self.begin_reply();
        self.last.0 = run.last().map(|(called, _)| *called);
        let (style, user) = (self.spoken(Style::Resp), self.limited_user());
        (self.strong.context.style, self.strong.context.user) = (style, user);
        let ticket = self.replies.run_for(style, false);
        let (context, after) = (&self.strong.context, After::Nothing);
        let submission = Submission {
            called,
            args,
            more,
            may_write,
            transaction: None,
            scripts: &[],
            context,
            readonly: false,
            is_tracked: false,
            ticket,
            after,
        };
        match host.submit(submission) {
            Ok(()) => {
                self.replies.add_to_run((ticket, style), taken + run.len() * REQUEST_COST, false)
            }
            Err(error) => {
                run.iter().for_each(|request| self.refuse_strong(*request, &error, style, host))
            }
        }
        self.maybe_pause(limits);
        taken
    }

    /// Handles a request if it concerns the strong databases, and otherwise returns `None`. Returns `Some(false)` if
    /// the request must wait.
    pub(super) fn take_strong(
        &mut self,
        (called, args): (&'static Spec, Args<'_>),
        style: Style,
        limits: &Limits,
        host: &mut impl Host,
    ) -> Option<bool> {
        let watched = self.strong.watched.len();
        let after = match called.name {
            "exec" if self.multi.is_open() && (self.db == Db::STRONG || watched > 0) => {
                return Some(self.exec_strong((called, args), style, host));
            }
            _ if self.multi.is_open() => return None,
            "select" => {
                self.select((called, args), style, host);
                return Some(true);
            }
            "flushall" => After::FlushAll,
            "snapshot" => After::Nothing,
            _ if called.changes_shards() => After::Nothing,
            _ if called.is_about_messages && matches!(called.run, Run::Function(_)) => {
                After::Nothing
            }
            "records" if self.db == Db::STRONG => After::Nothing,
            _ if self.db != Db::STRONG || matches!(called.run, Run::Inside(_) | Run::Never) => {
                return None;
            }
            "watch" if Chosen::size_of(args.from(1).iter()) > self.transaction_room(limits) => {
                self.multi.on_refused();
                self.begin_reply();
                let error = RequestError::TransactionSize { max: limits.request_size_max };
                self.replies.say(style, |reply| reply.error(error));
                host.end(called, args, self.replies.last().failed);
                return Some(true);
            }
            "watch" => After::Watch,
            _ => After::Nothing,
        };
        Some(self.submit((called, args), None, (style, after), host))
    }

    /// Checks whether a request can be part of a transaction in the strong databases. Returns `None` if no strong
    /// database is selected, or if the leader can't run the command inside a transaction.
    pub(super) fn may_queue_strong(&mut self, args: Args<'_>) -> Option<Result<(), NotQueued>> {
        let chosen = Some(&mut self.strong).filter(|_| self.db == Db::STRONG)?;
        let called = Spec::of(args).ok().filter(|called| called.is_nestable())?;
        if called.name == "select" {
            match Selected::of(args.get(1)?, chosen.context.all_are_strong) {
                Ok(Selected::Level(_)) => return Some(Err(NotQueued::OtherLevel)),
                Ok(Selected::Strong(db)) => chosen.selects = Some(db),
                // An invalid SELECT fails when it is executed.
                Err(_) => {}
            }
        }
        Some(Ok(()))
    }

    /// Returns whether the user's ACL rules and the node allow a request. If not, answers it with an error.
    #[inline(always)]
    fn begin_strong(
        &mut self,
        (called, args): (&'static Spec, Args<'_>),
        style: Style,
        host: &mut impl Host,
    ) -> bool {
        self.begin_reply();
        if !self.may(called, args, style, host) {
            host.refuse(Some(called), self.replies.last().failed);
            return false;
        }
        self.last.0 = Some(called);
        true
    }

    fn select(
        &mut self,
        (called, args): (&'static Spec, Args<'_>),
        style: Style,
        host: &mut impl Host,
    ) {
        if !self.begin_strong((called, args), style, host) {
            return;
        }
        host.begin(called, args, self.db_number());
        let all_are_strong = self.strong.context.all_are_strong;
        let selected = Selected::of(args.get(1).unwrap_or_default(), all_are_strong);
        match selected {
            Ok(Selected::Level(db)) => self.db = db,
            Ok(Selected::Strong(db)) => {
                self.db = Db::STRONG;
                self.select_strong(db);
            }
            Err(_) => {}
        }
        self.replies.say(style, |reply| match selected {
            Ok(_) => reply.ok(),
            Err(error) => {
                reply.error_with_hint(error, "databases are 0 to 15, and strong, quorum, eventual")
            }
        });
        host.end(called, args, self.replies.last().failed);
    }

    fn exec_strong(
        &mut self,
        (called, args): (&'static Spec, Args<'_>),
        style: Style,
        host: &mut impl Host,
    ) -> bool {
        let leaves_some = self.multi.leaves_some();
        // EXEC waits for earlier requests. Otherwise push messages would be held back for those too, and they may be
        // blocked on a key.
        if !self.replies.takes_runs()
            || (leaves_some && (self.has_open() || self.awaits_shards(style, host)))
        {
            self.pause_until_answered();
            return false;
        }
        self.begin_exec((called, args), style, host);
        if leaves_some && self.finishing.is_none() {
            self.end_transaction(host);
        }
        true
    }

    fn begin_exec(
        &mut self,
        (called, args): (&'static Spec, Args<'_>),
        style: Style,
        host: &mut impl Host,
    ) {
        if host.is_watched() {
            self.show_queued(host);
        }
        let (watched, selects) = self.strong.take();
        let refusal = match self.multi.take() {
            None => ABORTED.to_owned(),
            Some(_) if self.db != Db::STRONG => {
                "ERR the watched keys are in a strong database, so the queued requests must be too; \
                 SELECT it before MULTI"
                    .to_owned()
            }
            Some(transaction) => match self.denied_since(&transaction, host) {
                Some(denied) => format!("EXECABORT Transaction discarded because of: {denied}"),
                None => {
                    self.submit_transaction((called, args), (transaction, &watched), (style, selects), host);
                    return;
                }
            },
        };
        self.begin_reply();
        host.begin(called, args, self.db_number());
        self.refuse_strong((called, args), &refusal, style, host);
    }

    fn submit_transaction(
        &mut self,
        exec: (&'static Spec, Args<'_>),
        (transaction, watched): (Transaction, &[Watched]),
        (style, selects): (Style, Option<StrongDb>),
        host: &mut impl Host,
    ) {
        let manner = (style, self.reply_mode.is_silent());
        let finishing =
            transaction.leaves_some.then(|| Finishing::new(&transaction.requests, manner, selects));
        let after = if finishing.is_some() {
            After::Finish
        } else {
            selects.map_or(After::Nothing, After::Select)
        };
        self.submit(exec, Some((&Arc::new(transaction.requests), watched)), (style, after), host);
        // A transaction that was refused already has its reply.
        if let Some(finishing) = finishing.filter(|_| self.has_open()) {
            self.begin_finishing(finishing);
        }
    }

    #[cold]
    fn refuse_strong(
        &mut self,
        (called, args): (&'static Spec, Args<'_>),
        error: &str,
        style: Style,
        host: &mut impl Host,
    ) {
        self.replies.say(style, |reply| reply.error(error));
        host.end(called, args, self.replies.last().failed);
    }

    /// Submits one request to the host. Returns false if the request must wait.
    fn submit(
        &mut self,
        (called, args): (&'static Spec, Args<'_>),
        transaction: Option<(&Arc<Stored>, &[Watched])>,
        (style, after): (Style, After),
        host: &mut impl Host,
    ) -> bool {
        if !self.replies.takes_runs() {
            self.pause_until_answered();
            return false;
        }
        if !self.begin_strong((called, args), style, host) {
            if after == After::Watch {
                self.multi.on_refused();
            }
            return true;
        }
        host.begin(called, args, self.db_number());
        let (is_alone, user, is_tracked) =
            (after != After::Nothing, self.limited_user(), self.is_tracked());
        let context = &mut self.strong.context;
        // The node itself parses the reply to WATCH, so that is always in RESP.
        (context.style, context.user) =
            (if after == After::Watch { Style::Resp } else { style }, user);
        let ticket: Ticket = self.replies.run_for(style, is_alone);

        let size =
            transaction.map_or(0, |(requests, _)| requests.size()) + args.size() + REQUEST_COST;
        let writes = |args| Spec::of(args).is_ok_and(|called| called.may_write);
        match host.submit(Submission {
            called,
            args,
            more: &[],
            may_write: transaction
                .map_or(called.may_write, |(commands, _)| commands.iter().any(writes)),
            transaction,
            scripts: &[],
            context,
            readonly: self.readonly,
            is_tracked,
            ticket,
            after,
        }) {
            Ok(()) => self.replies.add_to_run((ticket, style), size, is_alone),
            Err(error) => {
                self.refuse_strong((called, args), &error, style, host);
                return true;
            }
        }
        if is_alone {
            self.pause_until_answered();
        }
        true
    }
}
