//! The only place that decides whether a request may start: by its user's ACL rules, and by the room that the node has
//! for writes.

use super::{
    audit,
    call::{Call, Request},
};
use crate::{Node, upgrade::all_are_upgraded};
use base::{
    proto::{Args, Stored, http::Get},
    record::Db,
    time::Instant,
};
use capacity::{adds_data, tracks_usage};
use clients::{
    accounts::{GUESS_PAUSE, entrance::NO_USERS},
    connections::{list, state::Caller},
    waiting::sleep::Delayed,
};
use data::{
    acl::{Context, DEFAULT_USER, Denial, Login, LoginError, User},
    command::{CommandError, Spec},
    store::{Databases, strong::StrongDb},
    tx::NEEDS_UPGRADE,
};
use driver::Proof;
use peers::Service;

const NO_LOGIN: &str = "NOAUTH Authentication required.";
const HOW_TO_LOG_IN: &str = "send AUTH password, or AUTH user password";

/// Returns the error if the node can answer only the requests that set up a connection.
#[inline]
pub(super) fn refusal(call: &Call<'_>) -> Option<&'static str> {
    call.node.clients.accounts.admission.refuses().then_some(NO_USERS)
}

/// Returns whether a request may start, and if so shows it to MONITOR. Otherwise answers it with the reason.
#[inline]
pub(super) fn admit(call: &mut Call<'_>, request: Request<'_>) -> bool {
    let is_allowed = check(call, request);
    if is_allowed {
        call.connection().set_last(request.called);
        call.show_to_monitors(request.called, request.args);
    }
    is_allowed
}

/// Returns whether a request may be executed or queued. If not, answers it with the reason.
#[inline]
pub(super) fn check(call: &mut Call<'_>, request: Request<'_>) -> bool {
    audit::begin(call, request.called, request.args);
    let connection = call.connection();
    connection.begin_reply();
    if matches!(connection.login(), Login::Default) || check_rules(call, request) {
        let Err(error) = check_room(call.node, call.now.mono, request.called, request.args) else {
            return true;
        };
        call.connection().say(request.style, |reply| CommandError::Fixed(error).write(reply));
    }
    call.count_rejected(Some(request.called));
    false
}

/// Whether the command is turned on, and the user may send the request. `user` is the client's user, if restricted, and
/// `db` the selected database. The request must not be a SELECT.
#[inline(always)]
pub(super) fn is_allowed(
    node: &Node,
    user: Option<&User>,
    db: u8,
    called: &'static Spec,
    args: Args<'_>,
) -> bool {
    !node.strong.lua.disabled.has(called)
        && user.is_none_or(|user| user.check(called, args, db).is_ok())
}

/// Returns the error for EXEC if a queued request is refused because the user's ACL rules or the room for writes have
/// changed since MULTI.
pub(super) fn check_again(call: &mut Call<'_>, queued: &Stored) -> Result<(), String> {
    let mut db = call.connection().db_number();
    for args in queued.iter() {
        let Ok(called) = Spec::of(args) else { continue };
        let connection = call.connection();
        if let Login::User(user) = connection.login()
            && let Err(denied) = connection.check(user, called, args, db)
        {
            let error = format!("NOPERM {}", denied.error(called, user.name()));
            let denial = Denial::new(denied, Context::Transaction, called.name, user.name());
            log_denial(call, denial);
            return Err(error);
        }
        db = connection.selected_by(called, args).unwrap_or(db);
        check_room(call.node, call.now.mono, called, args)?;
    }
    if !call.node.capacity.is_watchful(call.node.settings()) {
        return Ok(());
    }
    let level = call.node.clients.table.current().connection.db();
    let databases = call.node.databases();
    let adds = |args: &Args<'_>| {
        Spec::of(*args).is_ok_and(|called| adds_data(databases, level, called, *args))
    };
    let size = queued.iter().filter(adds).map(Args::size).sum();
    shortage_for(call.node, size).map_or(Ok(()), |error| Err(error.to_owned()))
}

/// Checks the credentials, and if they are right makes them the login of the connection. Without a user name they are
/// for the default user. `command` is the name under which ACL LOG lists a failure.
pub(super) fn log_in(
    call: &mut Call<'_>,
    command: &str,
    user: Option<&[u8]>,
    password: &[u8],
) -> Result<(), LoginError> {
    let (accounts, client) = (&call.node.clients.accounts, call.node.clients.table.current());
    let login = match &client.proof {
        Some(Proof::User(holder)) => accounts.users.log_in_from(holder.as_bytes(), user, password),
        Some(Proof::Feeder | Proof::Member) | None => accounts.users.log_in(user, password),
    };
    match login {
        Ok(login) => {
            client.connection.set_login(login);
            client.client_info.login = accounts.login_facts(call.now, Some(password));
            Ok(())
        }
        Err(LoginError::Wrong) => {
            log_denial(call, Denial::login(command, user.unwrap_or(DEFAULT_USER)));
            Err(LoginError::Wrong)
        }
        Err(LoginError::NoPassword) => Err(LoginError::NoPassword),
    }
}

/// Answers a wrong password after a delay, which slows down guessing. The answer is in HTTP if `get` is given.
pub(super) fn refuse_login(call: &mut Call<'_>, caller: Caller, get: Option<Get>) {
    call.node.clients.sleeps.begin(
        call.now.mono + GUESS_PAUSE,
        caller,
        Delayed::WrongPassword(get),
    );
}

/// Adds an entry to ACL LOG.
pub(super) fn log_denial(call: &mut Call<'_>, denial: Denial) {
    let (now, link, mut line) = (call.now, call.link, String::new());
    let client = call.client();
    let state = (link, true, list::State::Usual);
    list::line(&mut line, now, state, &client.connection, &client.client_info);
    call.node.monitoring.observer.deny(now, denial, line);
}

/// Checks that the node serves this command now, and has memory and disk space for what it may write.
#[inline(always)]
pub(super) fn check_room(
    node: &mut Node,
    now: Instant,
    called: &'static Spec,
    args: Args<'_>,
) -> Result<(), &'static str> {
    if node.peers.service != Service::Full {
        node.peers.service.admit(called)?;
    }
    if called.is_new && !all_are_upgraded(&node.cluster, node.shards.as_deref(), &node.tables) {
        return Err(NEEDS_UPGRADE);
    }
    if node.capacity.is_watchful(node.settings()) {
        return check_limits(node, now, called, args);
    }
    Ok(())
}

/// Checks the limits of memory and disk, and records the use of the request's keys for LRU and LFU.
#[inline(never)]
fn check_limits(
    node: &mut Node,
    now: Instant,
    called: &'static Spec,
    args: Args<'_>,
) -> Result<(), &'static str> {
    let of_size = if called.may_write { shortage_for(node, args.size()) } else { None };
    let (databases, settings) =
        (Databases::of(&node.replica.store, &node.tables), &node.setup.settings);
    let connection = &node.clients.table.current().connection;
    node.capacity.admit((databases, settings), connection.db(), called, args, of_size)?;
    // EXEC checks the queued requests again, and only then are their keys used.
    if tracks_usage(settings)
        && called.touches()
        && !connection.multi.is_open()
        && (!connection.is_no_touch || called.name == "touch")
    {
        node.capacity.touch(now, (databases, connection.db()), called, args);
    }
    Ok(())
}

/// Returns the error for a write of `size` bytes by the current client, if it is too large for the room that is left.
fn shortage_for(node: &mut Node, size: usize) -> Option<&'static str> {
    let (databases, settings) =
        (Databases::of(&node.replica.store, &node.tables), &node.setup.settings);
    if node.clients.table.current().connection.db() == Db::STRONG {
        return node.capacity.shortage_for(databases, settings, size);
    }
    node.capacity.disk.count_logged(&node.group_commit, node.strong.raft());
    let pending =
        node.quorum.load().1 + node.peers.relays.load().1 + node.clients.background.load().1;
    node.capacity.shortage_for_records(
        databases,
        settings,
        (&node.peers, &node.replica),
        size,
        pending,
    )
}

/// Returns whether the client's user may make a request. If not, answers it with the reason.
#[inline(never)]
fn check_rules(call: &mut Call<'_>, Request { called, args, style }: Request<'_>) -> bool {
    let connection = call.connection();
    let denied = match connection.login() {
        Login::Default => return true,
        Login::Nobody if called.is("no_auth") => return true,
        Login::Nobody => {
            connection.say(style, |reply| reply.error_with_hint(NO_LOGIN, HOW_TO_LOG_IN));
            return false;
        }
        Login::User(user) => {
            let selects = connection.strong.selects;
            let db = selects.map_or_else(|| connection.db_number(), StrongDb::number);
            connection.check(user, called, args, db).err()
        }
    };
    let Some(denied) = denied else { return true };
    let context = if connection.multi.is_open() { Context::Transaction } else { Context::Alone };
    let error = format!("NOPERM {}", denied.error(called, connection.login().name()));
    let denial = Denial::new(denied, context, called.name, connection.login().name());
    log_denial(call, denial);
    call.connection().say(style, |reply| reply.error(error));
    false
}
