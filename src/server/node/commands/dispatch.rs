//! Decides which part of the node executes each request of a client.
//!
//! A connection parses its input, and passes each request to this file through the trait [`Server`]. The request's
//! command is looked up in the command table. In the code, the entry that is found there has the name `called`. The
//! request then goes to one of four places:
//!
//! | request | goes to |
//! |---|---|
//! | EXEC, and requests between MULTI and EXEC | [`transaction`] |
//! | a command on a *strong* database, one of those that Raft replicates | [`strong`], which queues it for Raft |
//! | a *server command*, such as INFO or CLIENT, which this node answers itself | the function in its [`Row`] |
//! | a command on one of the databases without a leader, `quorum` and `eventual` | [`leaderless`] |
//!
//! A typical SET takes a shortcut past most of these decisions: [`Server::execute_run`].
//!
//! Several functions here return whether they have *taken* the request. True means that the request is answered, or
//! will be answered later. False means that it can't start yet. The connection has then been paused, and passes the
//! same request again when it resumes. `pause_until_answered` pauses it until all earlier requests have their replies,
//! and `defer` until the node resumes it.

use std::iter::Peekable;

use super::{
    access,
    call::{Call, Request},
    closed_numbers, cluster, last_line, leaderless, outages, pages, pause, pubsub, strong,
    table::{self, Function, Row},
    transaction,
};
use base::{
    proto::{Args, Style, http},
    record::Db,
};
use clients::connections::{Connection, Server, state::Client};
use data::command::CommandError;

/// A [`Call`] is the node while it executes the input of one client.
impl Server for Call<'_> {
    #[inline(always)]
    fn connection(&mut self) -> &mut Connection {
        Call::connection(self)
    }

    /// Executes one request, whose reply is to be written in the protocol `style`. Returns whether it was taken.
    fn execute(&mut self, args: Args<'_>, style: Style) -> bool {
        // Find the command, and check the number of arguments. `disabled` is the set of commands that the operator has
        // turned off, and its `find` treats those as unknown. The set is stored in `lua`, but applies to all requests.
        let called = match self.node.strong.lua.disabled.find(args) {
            Ok(called) => called,
            Err(error) => {
                refuse_malformed(self, error, style);
                return true;
            }
        };
        let request = Request { called, args, style };

        // CLIENT PAUSE holds some or all commands until the pause ends.
        if self.node.clients.client_pause.is_on() {
            let is_held = pause::hold(self, request);
            if is_held {
                return false;
            }
        }

        // A connection is *abandoned* if its requests were delayed for long, and the client has hung up meanwhile. That
        // client may have repeated its writes at another node, so running them here could apply them twice. They are
        // refused.
        if self.connection().is_abandoned() {
            let is_refused = pause::refuse_abandoned(self, request);
            if is_refused {
                return true;
            }
        }

        // A client that was told LOADING may repeat its whole pipeline, so the rest of that must not run.
        if self.connection().replies.pipeline.is_refused() {
            let is_refused = outages::refuse_rest_of_pipeline(self, request);
            if is_refused {
                return true;
            }
        }

        // A client that is about to be closed gets no more jobs.
        if self.client().jobs.is_winding_down() {
            let is_held = outages::hold_late_pop(self, request);
            if is_held {
                return false;
            }
        }

        // The database numbers 1 and 2 once meant `quorum` and `eventual`, so an upgraded cluster may have *closed*
        // them, and SELECT then fails for them. Some clients ignore that error, so most of their later requests are
        // refused too.
        if closed_numbers::is_selected(self.connection()) {
            let is_refused = closed_numbers::refuse(self, request);
            if is_refused {
                return true;
            }
        }

        if self.connection().has_pushes() {
            route_with_pushes(self, request)
        } else {
            route(self, request)
        }
    }

    /// Executes a request that was sent as a line of text, and had no line ending when the input ended. Its sender may
    /// have died in the middle of the line, and a cut-off `DEL user:12` names another key. So the command is refused if
    /// it changes anything.
    #[cold]
    fn execute_last_line(&mut self, args: Args<'_>, style: Style) -> bool {
        if let Ok(called) = self.node.strong.lua.disabled.find(args) {
            let is_refused = last_line::refuse_change(self, Request { called, args, style });
            if is_refused {
                return true;
            }
        }
        self.execute(args, style)
    }

    /// The fast path: submits a *run* of consecutive simple requests, such as GET and SET, to a strong database in one
    /// step. `requests` yields the arguments and the size in bytes of each parsed request.
    ///
    /// Returns the total size of the requests that were taken. The connection passes the next request to `execute`.
    #[inline]
    fn execute_run<'a>(
        &mut self,
        requests: &mut Peekable<impl Iterator<Item = (Args<'a>, usize)> + Clone>,
    ) -> usize {
        // The node must look at each request if MONITOR is on, if it refuses requests because it does not know the
        // cluster's users yet, or during CLIENT PAUSE.
        let is_monitored = self.node.monitoring.observer.monitors.is_on();
        let lacks_users = access::refusal(self).is_some();
        let is_paused = self.node.clients.client_pause.is_on();

        // The connection must use a strong database, and be in no special mode, such as MULTI or READONLY.
        let Client { connection, jobs, .. } = self.client();
        let is_simple_connection = connection.is_ordinary()
            && !connection.is_abandoned()
            && !connection.replies.pipeline.is_refused()
            && !jobs.is_winding_down()
            && connection.db() == Db::STRONG
            && !closed_numbers::is_selected(connection);
        if !is_simple_connection || is_monitored || lacks_users || is_paused {
            return 0;
        }

        let taken_size = strong::submit_plain(self, requests);
        if taken_size > 0 {
            // `watch` is the stopwatch that times server commands. The next one must not be charged for this work.
            self.watch = None;
        }
        taken_size
    }

    /// Answers an HTTP request, for example for the status page or the metrics.
    fn serve_page(&mut self, request: http::Request) {
        pages::serve(self, request);
    }

    /// Called when a paused connection resumes. If it was paused in the middle of the reply to EXEC, that reply must be
    /// finished before the next request.
    fn on_resume(&mut self) {
        transaction::finish(self);
    }
}

/// Sends a request to the part of the node that executes it. That part also checks the user's permissions. Returns
/// whether the request was taken.
fn route(call: &mut Call<'_>, request: Request<'_>) -> bool {
    let called = request.called;
    let connection = call.connection();

    // One of the node's ports emulates Redis Cluster. Some clients of that port send READONLY, which allows stale
    // reads, to every node, and rely on a master to ignore it. A client sends writes only to a node that it takes for a
    // master, so a write ends that mode. On the other ports, this call does nothing.
    if called.may_write {
        connection.stop_replica_reads();
    }

    // Only server commands have a *row*, which holds their function and their flags. A few of them, such as DISCARD,
    // run at once even between MULTI and EXEC.
    let row = table::row(called);
    let is_never_queued = || row.is_some_and(|row| row.is(table::NEVER_QUEUED));

    if called.name == "exec" {
        transaction::exec(call, request)
    } else if connection.multi.is_open() && !is_never_queued() {
        transaction::queue(call, request);
        true
    } else if let Some(after_reply) = strong::takes(call, request) {
        // The request belongs to the Raft engine. `after_reply` is what the node must do when the reply arrives,
        // usually nothing. The engine times the request itself, so stop the stopwatch for server commands.
        call.watch = None;
        strong::submit(call, request, after_reply)
    } else if let Some(row) = row {
        run_server_command(call, request, row)
    } else {
        leaderless::execute(call, request)
    }
}

/// Replaces [`route`] for a connection that gets *pushes*, which are messages that are not replies to its requests.
/// Such a connection is a Pub/Sub subscriber, a client that caches keys (CLIENT TRACKING), or a Redis replica.
#[cold]
fn route_with_pushes(call: &mut Call<'_>, request: Request<'_>) -> bool {
    // The output of a replica's connection is reserved for the replication stream, so it has no room for replies.
    if call.connection().is_replica() && !matches!(request.called.name, "ping" | "replconf") {
        let warning = "replica closed: it has sent a command other than REPLCONF and PING";
        call.node.clients.table.close_with_warning(call.link, warning);
        return true;
    }

    // A SUBSCRIBE or UNSUBSCRIBE takes effect only when it is confirmed through the Raft log. While one is unconfirmed,
    // most other commands of this client wait for it.
    if call.connection().must_await_subscriptions(request.called) {
        call.connection().pause_until_answered();
        return false;
    }

    // Some requests get a special answer. For example, a subscriber that speaks RESP2 may send only a few commands.
    let is_answered = pubsub::intercept(call, request);
    if is_answered {
        return true;
    }

    // For a client that caches keys, start to track the keys before they are read, so that no change is missed.
    pubsub::track_keys(call, request);
    let is_taken = route(call, request);

    // CLIENT CACHING applies only to the next request that is not itself a CLIENT command.
    if is_taken && !request.called.name.starts_with("client") {
        call.connection().end_caching_choice();
    }
    is_taken
}

/// Executes a server command, with the function and the flags in `row`. Returns whether the request was taken.
fn run_server_command(call: &mut Call<'_>, request: Request<'_>, row: Row) -> bool {
    // Some commands use the state of the node, and not only that of their own connection. Such a command could overtake
    // the client's earlier requests, so it waits while any of those is unanswered (`has_open`). But changes of
    // subscriptions may follow each other without waiting.
    let connection = call.connection();
    let follows_subscription =
        request.called.changes_subscriptions() && connection.is_subscribing();
    let uses_node = matches!(row.function, Function::Node(_));
    if uses_node && connection.has_open() && !follows_subscription {
        connection.pause_until_answered();
        return false;
    }

    // So that scripts don't starve other requests, they get only a share of each iteration of the event loop. Lua is
    // *busy* once that share is used up. If it is busy, or other clients are already waiting for it, `scripts.defer`
    // puts this client (`call.link`) in line for a later iteration, and returns true.
    let is_lua_busy = call.node.strong.lua.is_busy();
    if row.is(table::USES_LUA) {
        let must_wait = call.node.clients.accounts.scripts.defer(call.link, is_lua_busy);
        if must_wait {
            call.connection().defer();
            return false;
        }
    }

    // Check the user's permissions, and for a write also that the node has enough memory and disk space. If a check
    // fails, `admit` has written the error.
    if !access::admit(call, request) {
        return true;
    }

    // A command that changes users, settings or members must not be repeated any more than a write.
    if request.called.is_audited {
        call.connection().replies.pipeline.on_possible_write();
    }

    if let Some(refusal) = access::refusal(call)
        && !row.is(table::SETUP)
    {
        // The cluster's ACL users are replicated, and this node has not received them yet. So it answers only the
        // commands that set up a connection, and all others with the error `refusal`.
        call.fail(request, refusal);
    } else if let Some(db) = closed_numbers::selected_by(call.connection(), request) {
        // This is a SELECT of the number 1 or 2, which the cluster has closed.
        call.answer(request, |call, reply| closed_numbers::select(call, db, reply));
    } else {
        call.answer(request, |call, reply| row.run(call, request.args, reply));
    }
    true
}

/// Answers a request that names no command, or has the wrong number of arguments for its command.
#[cold]
fn refuse_malformed(call: &mut Call<'_>, error: CommandError<'_>, style: Style) {
    // The next server command must not be charged for the time that this takes.
    call.watch = None;

    // As in Redis, a malformed EXEC ends an open transaction. Any other malformed request makes the later EXEC fail.
    let connection = call.connection();
    if connection.multi.is_open() && matches!(error, CommandError::Arity { name: "exec", .. }) {
        connection.discard();
    }
    connection.multi.mark_broken();

    // Write the error, unless CLIENT REPLY suppresses it (`begin_reply`). For an unsupported subcommand of CLUSTER,
    // `explained` adds what to do instead.
    connection.begin_reply();
    let error = cluster::explained(connection, error);
    connection.say(style, |reply| error.write(reply));
    call.count_rejected(error.spec());
}
