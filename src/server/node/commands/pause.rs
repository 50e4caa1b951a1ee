//! CLIENT PAUSE and CLIENT UNPAUSE, which requests a pause holds, and which are refused because their client has left.

use super::call::{Call, Outcome, Reply, Request};
use crate::Node;
use base::{
    proto::{Args, integer},
    time::Millis,
};
use clients::{connections::Connection, waiting::client_pause::PauseMode};
use data::{
    acl::Login,
    command::{
        CommandError::Fixed,
        Spec,
        args::{too_many, word},
        script,
    },
    lua,
};

/// The commands that no pause holds: those of `quorate status` and of the container's health check, and their login.
const NEVER_HELD: [&str; 5] = ["auth", "hello", "reset", "status", "statusjson"];

const ABANDONED: &str =
    "NOREPLICAS the connection was closed while this node was paused, frozen or busy; not written";

pub(super) fn pause<'a>(call: &mut Call<'_>, args: Args<'a>, _: Reply<'_, '_>) -> Outcome<'a> {
    let mode = match &args.get(3).unwrap_or(b"all").to_ascii_lowercase()[..] {
        _ if args.len() > 4 => return Err(too_many(args)),
        b"all" => PauseMode::All,
        b"write" => PauseMode::Write,
        _ => return Err(Fixed("ERR CLIENT PAUSE mode must be WRITE or ALL")),
    };
    let span = match integer(word(args, 2)).map(u64::try_from) {
        None => Err("ERR timeout is not an integer or out of range"),
        Some(Err(_)) => Err("ERR timeout is negative"),
        Some(Ok(ms)) if ms.saturating_add(call.now.wall_ms) > i64::MAX as u64 => {
            Err("ERR timeout is out of range")
        }
        Some(Ok(ms)) => Ok(Millis(ms)),
    };
    let span = span.map_err(Fixed)?;
    let (caller, now) = (call.defer_alone(), call.now.mono);
    let Node { clients, members, peers, .. } = &mut *call.node;
    clients.client_pause.pause(now, caller, (mode, span), members.me(), peers);
    Ok(())
}

pub(super) fn unpause<'a>(call: &mut Call<'_>, _: Args<'a>, _: Reply<'_, '_>) -> Outcome<'a> {
    let (caller, now) = (call.defer_alone(), call.now.mono);
    let Node { clients, peers, .. } = &mut *call.node;
    clients.client_pause.unpause(now, caller, peers, &mut clients.table);
    Ok(())
}

/// Holds a request if the pause applies to it, and returns whether it does. The request is executed again when the
/// pause ends.
#[cold]
pub(super) fn hold(call: &mut Call<'_>, request: Request<'_>) -> bool {
    let is_held = applies_to(call, request);
    if is_held {
        call.connection().set_last(request.called);
        call.connection().defer();
        call.node.clients.client_pause.hold(call.link);
    }
    is_held
}

fn applies_to(call: &Call<'_>, Request { called, args, .. }: Request<'_>) -> bool {
    let node = &*call.node;
    let (Some((mode, _)), Some(client)) =
        (node.clients.client_pause.current(), node.clients.table.get(call.link))
    else {
        return false;
    };
    let connection = &client.connection;
    // As in Redis, a request that the user may not make is refused at once. The database is checked only later, because
    // a transaction may select another one.
    let is_refused = match connection.login() {
        Login::Default => false,
        Login::Nobody => true,
        Login::User(user) => {
            !connection.multi.is_open()
                && connection.check(user, called, args, connection.db_number()).is_err()
        }
    };
    match mode {
        _ if is_refused || connection.is_replica() => false,
        PauseMode::All => !NEVER_HELD.contains(&called.name),
        PauseMode::Write => starts_writes(node, connection, called, args),
    }
}

/// Refuses a write of a client that has given up (`docs/internals/requests.md#late-writes`). Returns whether it did.
#[cold]
pub(super) fn refuse_abandoned(call: &mut Call<'_>, request: Request<'_>) -> bool {
    refuse_write(call, request, ABANDONED)
}

/// Answers a request with `error` if it writes, or is the EXEC of a transaction that does. Returns whether it did.
pub(super) fn refuse_write(call: &mut Call<'_>, request: Request<'_>, error: &str) -> bool {
    let Request { called, args, .. } = request;
    let Some(client) = call.node.clients.table.get(call.link) else { return false };
    let is_queued = client.connection.multi.is_open() && called.name != "exec";
    if is_queued || !starts_writes(call.node, &client.connection, called, args) {
        return false;
    }
    if called.name == "exec" {
        call.connection().discard();
    }
    call.connection().begin_reply();
    call.fail(request, error);
    true
}

/// Whether a request writes, or is the EXEC of a transaction that does.
pub(super) fn starts_writes(
    node: &Node,
    connection: &Connection,
    called: &Spec,
    args: Args<'_>,
) -> bool {
    if called.name != "exec" {
        return writes(node, called, args);
    }
    let queued_writes = |args| Spec::of(args).is_ok_and(|called| writes(node, called, args));
    connection.multi.requests().is_some_and(|queued| queued.iter().any(queued_writes))
}

/// Whether CLIENT PAUSE WRITE holds a request. As in Redis, that includes PUBLISH, PFCOUNT, and each script that is not
/// declared to be read-only.
fn writes(node: &Node, called: &Spec, args: Args<'_>) -> bool {
    match called.name {
        "eval" => !lua::declares_no_writes(word(args, 1)),
        "evalsha" => {
            let scripts = &node.clients.accounts.scripts;
            let cached = script::hash_of_hex(word(args, 1)).and_then(|hash| scripts.peek(&hash));
            !cached.is_some_and(|cached| lua::declares_no_writes(&cached.text))
        }
        "fcall" => !super::scripting::is_read_only_function(node, word(args, 1)),
        "pfcount" => true,
        _ => called.may_write,
    }
}
