//! What a command function works with, and how its reply reaches the connection and the statistics.

use std::fmt::Display;

use crate::{
    LinkId, Node,
    conn::{Connection, Done, Note, Wait},
    connections::state::{Caller, Client},
    monitoring::slow_log::{self, SlowLogClient},
};
use base::{
    buffer::OutBuf,
    proto::{Args, Style, reply::ReplyWriter},
    record::Db,
    time::Now,
};
use data::command::{CommandError, Spec};

/// The result of a command function. A function that returns an error has written no reply.
pub(super) type Outcome<'a> = Result<(), CommandError<'a>>;
/// Where a command function writes its reply.
pub(super) type Reply<'r, 'o> = &'r mut ReplyWriter<'o>;

/// A request that names a command and has a valid number of arguments.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request<'a> {
    pub(super) called: &'static Spec,
    pub(super) args: Args<'a>,
    /// The protocol in which the reply is written.
    pub(super) style: Style,
}

/// A node while it executes the requests of one client.
#[derive(Debug)]
pub(crate) struct Call<'n> {
    pub(super) node: &'n mut Node,
    pub(super) now: Now,
    pub(super) link: LinkId,
    running: Running,
}

/// What the running command function has decided about its reply.
#[derive(Clone, Copy, Debug)]
struct Running {
    style: Style,
    /// The command under which the request counts in the statistics. `None` if it is counted elsewhere.
    counted_as: Option<&'static Spec>,
    /// The database whose latency statistics include the request.
    timed: Option<Db>,
    wait: Option<Wait>,
    is_deferred: bool,
    closes: bool,
}

impl Running {
    const fn new(style: Style, counted_as: Option<&'static Spec>) -> Self {
        Self { style, counted_as, timed: None, wait: None, is_deferred: false, closes: false }
    }
}

/// For command functions.
impl<'n> Call<'n> {
    /// `link` must be the [current](crate::connections::Connections::begin_run) client.
    pub(crate) fn new(node: &'n mut Node, now: Now, link: LinkId) -> Self {
        Self { node, now, link, running: Running::new(Style::Resp, None) }
    }

    #[inline(always)]
    pub(super) fn client(&mut self) -> &mut Client {
        self.node.clients.table.current()
    }

    #[inline(always)]
    pub(super) fn connection(&mut self) -> &mut Connection {
        &mut self.client().connection
    }

    /// Returns the address that the reply gets if it is deferred.
    pub(super) fn next_caller(&mut self) -> Caller {
        (self.link, self.connection().replies.next())
    }

    /// Declares that the reply is written later, and returns the address for it. Later requests go on meanwhile.
    pub(super) fn defer(&mut self, args: Args<'_>) -> Caller {
        let caller = self.next_caller();
        self.settle(args, Done::Later(0));
        caller
    }

    /// Like `defer`, but no later request of the client starts before this one is answered.
    pub(super) fn defer_alone(&mut self, args: Args<'_>) -> Caller {
        let caller = self.next_caller();
        self.settle(args, Done::Alone(0));
        caller
    }

    /// Declares that the reply is written now and what it waits for, or that it is deferred.
    #[inline(always)]
    pub(super) fn settle(&mut self, args: Args<'_>, done: Done) {
        match done {
            Done::Now(wait) => self.running.wait = wait,
            _ => self.settle_deferred(args, done),
        }
    }

    fn settle_deferred(&mut self, args: Args<'_>, done: Done) {
        let Running { style, counted_as, timed, .. } = self.running;
        self.running.is_deferred = true;
        let connection = self.connection();
        connection.replies.put(style, &mut OutBuf::new(), done);
        if matches!(done, Done::Alone(_)) && !connection.is_closing() {
            connection.pause_until_answered();
        }
        if let Some(called) = counted_as {
            self.count_later(Request { called, args, style }, 1, timed);
        }
    }

    /// Holds the reply back until `wait` has ended.
    pub(super) const fn wait_for(&mut self, wait: Wait) {
        self.running.wait = Some(wait);
    }

    /// Holds the reply back until everything that this node has logged is durable, because the reply may show it.
    pub(super) fn wait_for_log(&mut self) {
        self.running.wait = self.node.replica.group_commit.wait_for_all().map(Wait::Durable);
    }

    /// Counts the time until the reply is sent toward the latency of a database.
    pub(super) const fn count_latency_in(&mut self, db: Db) {
        self.running.timed = Some(db);
    }

    /// Closes the connection after the reply.
    pub(super) const fn close_after_reply(&mut self) {
        self.running.closes = true;
    }
}

/// For the code that dispatches requests.
impl Call<'_> {
    /// Runs a command function, queues its reply, and counts the request.
    #[inline]
    pub(super) fn answer<'a>(
        &mut self,
        request: Request<'a>,
        function: impl FnOnce(&mut Self, Reply<'_, '_>) -> Outcome<'a>,
    ) {
        self.run(request.style, Some(request.called), function);
        self.client().client_info.commands += 1;
        if self.running.is_deferred {
            return;
        }
        match self.running.wait {
            Some(_) => self.count_later(request, 1, self.running.timed),
            None => self.count(request),
        }
    }

    /// Like `answer`, for a request that does not count as a command of its own.
    pub(super) fn answer_uncounted<'a>(
        &mut self,
        style: Style,
        function: impl FnOnce(&mut Self, Reply<'_, '_>) -> Outcome<'a>,
    ) {
        self.run(style, None, function);
    }

    /// Answers with an error, which counts as a failed call.
    #[cold]
    pub(super) fn fail(&mut self, request: Request<'_>, error: impl Display) {
        self.connection().say(request.style, |reply| reply.error(error));
        self.count(request);
    }

    /// Counts the last reply as a rejected call, that is, one which never started.
    #[cold]
    pub(super) fn count_rejected(&mut self, called: Option<&'static Spec>) {
        let code = self.connection().replies.last_error();
        self.node.monitoring.observer.refuse(called, code);
    }

    /// Counts a request that was refused only because database 1 or 2 is not strong.
    pub(super) fn count_level_refusal(&mut self) {
        self.node.numbering.on_refusal(self.now.mono);
    }

    /// Counts `times` requests like this one when the last reply, which has to wait, is sent.
    #[inline]
    pub(super) fn count_later(&mut self, request: Request<'_>, times: u32, timed: Option<Db>) {
        let (Request { called, args, .. }, since) = (request, self.now.mono);
        let settings = &self.node.monitoring.observer.settings;
        self.node.clients.table.current().connection.replies.remember(|earlier, words| {
            if let Some(note) = earlier
                && (note.called.number, note.since, note.timed) == (called.number, since, timed)
                && settings.slower_than_us != 0
            {
                note.times += times;
                return None;
            }
            if slow_log::is_on(settings) {
                slow_log::pack(called, args, words);
            }
            Some(Note::new(called, times, since, timed))
        });
    }

    /// Counts a request whose reply was the last one, and waits for nothing.
    pub(super) fn count(&mut self, Request { called, args, .. }: Request<'_>) {
        let (client, observer) =
            (self.node.clients.table.current(), &mut self.node.monitoring.observer);
        observer.count(called, client.connection.replies.last_error());
        // The request took no time by the node's clock, but a threshold of 0 logs every request.
        if observer.settings.slower_than_us == 0 {
            let mut words = Vec::new();
            slow_log::pack(called, args, &mut words);
            let (address, name) = (client.client_info.addr(), client.connection.name());
            let asker = || SlowLogClient { address, name: name.into() };
            observer.slow_log.note(self.now, 0, &observer.settings, &words, asker);
        }
    }

    /// Shows a request to the clients that run MONITOR.
    #[inline(always)]
    pub(super) fn show_to_monitors(&mut self, called: &'static Spec, args: Args<'_>) {
        let monitors = &mut self.node.monitoring.observer.monitors;
        if monitors.is_on() {
            if called.name == "reset" {
                monitors.forget(self.link);
            }
            let client = self.node.clients.table.current();
            let address = client.client_info.addr().for_monitor();
            monitors.note(self.now, (client.connection.db_number(), &address), called, args);
        }
    }

    /// The function writes into a buffer of the node, so that it is free to use the connection too.
    #[inline]
    fn run<'a>(
        &mut self,
        style: Style,
        counted_as: Option<&'static Spec>,
        function: impl FnOnce(&mut Self, Reply<'_, '_>) -> Outcome<'a>,
    ) {
        self.running = Running::new(style, counted_as);
        let mut written = std::mem::take(&mut self.node.clients.reply_buffer);
        let reply = &mut ReplyWriter::new(&mut written, style);
        if let Err(error) = function(self, reply) {
            error.write(reply);
        }
        let (style, Running { wait, is_deferred, closes, .. }) = (reply.style(), self.running);
        let connection = self.connection();
        if !is_deferred {
            connection.replies.put(style, &mut written, Done::Now(wait));
        }
        if closes {
            connection.shut();
        }
        debug_assert!(written.is_empty(), "a deferred reply is written later");
        self.node.clients.reply_buffer = written;
    }
}

/// Replies with an error whose text is built at run time.
pub(super) fn fail<'a>(error: impl Display, reply: Reply<'_, '_>) -> Outcome<'a> {
    reply.error(error);
    Ok(())
}

/// Replies with OK.
pub(super) fn ok<'a>(reply: Reply<'_, '_>) -> Outcome<'a> {
    reply.ok();
    Ok(())
}
