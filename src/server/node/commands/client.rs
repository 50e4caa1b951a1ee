//! CLIENT, which shows and changes this connection and others.

use super::call::{Call, Outcome, Reply, ok};
use crate::client::cluster_kill::{Asker, Parts};
use base::proto::{Args, Stored, integer};
use clients::{
    connections::{Connection, ReplyMode, Tracking, TrackingMode},
    kill_filter::{ClientType, KillFilter, KillScope},
};
use data::command::{
    CommandError::{self, Fixed, Syntax},
    args::{NOT_AN_INTEGER, number, too_many, word},
};
use driver::LinkId;
use std::collections::BTreeSet;
use strong::Unblock;

/// Maximum size of a connection's name in bytes, which is more than enough for a fully qualified host name.
const NAME_SIZE_MAX: usize = 512;
const NO_CACHING: &str = "ERR CLIENT CACHING can be called only when the client is in tracking \
    mode with OPTIN or OPTOUT mode enabled";
const NO_OPT_IN: &str =
    "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.";
const NO_OPT_OUT: &str =
    "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.";

pub(super) fn id<'a>(
    connection: &mut Connection,
    _: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    reply.integer(connection.id() as i64);
    Ok(())
}

pub(super) fn get_name<'a>(
    connection: &mut Connection,
    _: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    match connection.name() {
        [] => reply.null(),
        name => reply.bulk(name),
    }
    Ok(())
}

pub(super) fn set_name<'a>(
    connection: &mut Connection,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    connection.name = checked_name(word(args, 2))?.into();
    ok(reply)
}

pub(super) fn set_info<'a>(
    connection: &mut Connection,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    let value = |error| checked_name(word(args, 3)).map_err(|_| Fixed(error));
    match &word(args, 2).to_ascii_lowercase()[..] {
        b"lib-name" => {
            let name =
                value("ERR lib-name cannot contain spaces, newlines or special characters.")?;
            connection.set_library_name(name);
        }
        b"lib-ver" => {
            let version =
                value("ERR lib-ver cannot contain spaces, newlines or special characters.")?;
            connection.library[1] = version.into();
        }
        _ => return Err(CommandError::Word("ERR Unrecognized option '", word(args, 2), "'")),
    }
    ok(reply)
}

pub(super) fn no_touch<'a>(
    connection: &mut Connection,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    connection.is_no_touch = is_on(word(args, 2))?;
    ok(reply)
}

/// CLIENT NO-EVICT, which is accepted without effect.
pub(super) fn ignored_switch<'a>(
    _: &mut Connection,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    is_on(word(args, 2))?;
    ok(reply)
}

pub(super) fn reply<'a>(
    connection: &mut Connection,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    connection.set_reply_mode(match &word(args, 2).to_ascii_lowercase()[..] {
        b"off" => ReplyMode::Off,
        b"on" => ReplyMode::On,
        b"skip" => ReplyMode::Skip,
        _ => return Err(Syntax),
    });
    ok(reply)
}

pub(super) fn info<'a>(call: &mut Call<'_>, _: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    let link = call.link;
    reply.lines(&lines(call, |other, _| other == link));
    Ok(())
}

pub(super) fn list<'a>(call: &mut Call<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    match (&word(args, 2).to_ascii_lowercase()[..], args.len()) {
        (_, 2) => {
            // The full list includes the named clients of other nodes.
            let (own, caller) = (lines(call, |_, _| true), call.defer_alone());
            call.node.clients.named.begin(call.now.mono, caller, own, &mut call.node.peers);
            call.node.run_waiting_requests(call.now);
        }
        (b"type", 4) => {
            let kind = ClientType::parse(word(args, 3))?;
            reply.lines(&lines(call, |_, connection| ClientType::of(connection) == kind));
        }
        (b"id", 4..) => {
            let ids: Option<BTreeSet<i64>> = args.from(3).iter().map(integer).collect();
            let ids = ids.ok_or(Fixed("ERR Invalid client ID"))?;
            reply.lines(&lines(call, |_, connection| ids.contains(&(connection.id() as i64))));
        }
        _ => return Err(Syntax),
    }
    Ok(())
}

pub(super) fn kill<'a>(call: &mut Call<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    // The old form of the command has only an address, and replies with OK or an error.
    let is_old_form = args.len() == 3;
    let filter = if is_old_form {
        KillFilter::of_address(word(args, 2))
    } else {
        KillFilter::parse(args.from(2))?
    };
    let clients = &call.node.clients;
    if let Some(user) = filter.user.filter(|user| clients.accounts.users.get(user).is_none()) {
        return Err(CommandError::Word("ERR No such user '", user, "'"));
    }
    let mut found = filter.find(call.now.mono, &clients.table);
    found.retain(|link| *link != call.link || filter.includes_self);
    match found.len() {
        count if filter.scope == Some(KillScope::Cluster) => kill_everywhere(call, args, count),
        0 if is_old_form => return Err(Fixed("ERR No such client")),
        _ if is_old_form => reply.ok(),
        count => reply.integer(count as i64),
    }
    for link in found {
        if link == call.link {
            call.close_after_reply()
        } else {
            call.node.clients.table.close(link)
        }
    }
    Ok(())
}

/// Passes a CLIENT KILL that closes `count` connections here on to all other nodes.
fn kill_everywhere(call: &mut Call<'_>, args: Args<'_>, count: usize) {
    let (mut options, mut encoded) = (Stored::default(), Vec::new());
    options.push(args.from(2));
    options.encode(0, &mut encoded);
    let (asker, node) = (Asker::Client(call.defer_alone()), &mut *call.node);
    let (members, peers, shards) = (&node.members, &mut node.peers, node.shards.as_deref_mut());
    let parts = &mut Parts { members, peers, shards };
    node.clients.kills.begin(call.now.mono, (asker, &encoded, count as u64), parts);
}

pub(super) fn unblock<'a>(
    call: &mut Call<'_>,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    let ending = match &args.get(3).unwrap_or(b"timeout").to_ascii_lowercase()[..] {
        _ if args.len() > 4 => return Err(too_many(args)),
        b"error" => Unblock::Error,
        b"timeout" => Unblock::Timeout,
        _ => return Err(Fixed("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
    };
    let (id, node) = (number(args, 2)? as u64, &mut *call.node);
    let named = node.clients.table.iter().find(|(_, client)| client.connection.id() == id);
    let sessions = &node.strong.sessions;
    let is_blocked = |link: &LinkId| sessions.is_blocked(*link) && !sessions.is_unblocking(*link);
    let Some(blocked) = named.map(|(link, _)| link).filter(is_blocked) else {
        reply.integer(0);
        return Ok(());
    };
    node.strong.end_block(blocked, ending, &node.tables);
    let caller = call.defer_alone();
    call.node.clients.unblocks.begin(caller, blocked);
    Ok(())
}

pub(super) fn tracking<'a>(call: &mut Call<'_>, args: Args<'a>, _: Reply<'_, '_>) -> Outcome<'a> {
    let options = tracking_options(args)?;
    let (caller, node) = (call.defer_alone(), &mut *call.node);
    node.clients.listeners.track(caller, options, &mut node.strong, &mut node.clients.table);
    Ok(())
}

pub(super) fn caching<'a>(
    connection: &mut Connection,
    args: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    let (needed, error) = match &word(args, 2).to_ascii_lowercase()[..] {
        b"no" => (TrackingMode::OptOut, NO_OPT_OUT),
        b"yes" => (TrackingMode::OptIn, NO_OPT_IN),
        _ => return Err(Syntax),
    };
    let tracking = connection.tracking_mut().ok_or(Fixed(NO_CACHING))?;
    if tracking.mode != needed {
        return Err(Fixed(error));
    }
    tracking.is_chosen = true;
    ok(reply)
}

pub(super) fn get_redir<'a>(
    connection: &mut Connection,
    _: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    reply.integer(connection.redirect());
    Ok(())
}

pub(super) fn tracking_info<'a>(
    connection: &mut Connection,
    _: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    let flags = connection.tracking().map_or_else(|| vec!["off"], Tracking::flags);
    let prefixes = connection.tracking().map_or(&[][..], |tracking| &tracking.prefixes);
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.bulk(b"redirect");
    reply.integer(connection.redirect());
    reply.bulk(b"prefixes");
    reply.array(prefixes.len());
    prefixes.iter().for_each(|prefix| reply.bulk(prefix));
    Ok(())
}

pub(super) fn checked_name(name: &[u8]) -> Result<&[u8], CommandError<'_>> {
    let is_printable = name.iter().all(|byte| (b'!'..=b'~').contains(byte));
    if is_printable && name.len() <= NAME_SIZE_MAX {
        return Ok(name);
    }
    Err(Fixed("ERR Client names cannot contain spaces, newlines or special characters."))
}

/// Returns the CLIENT LIST lines of the wanted connections to this node.
fn lines(call: &mut Call<'_>, wanted: impl Fn(LinkId, &Connection) -> bool) -> String {
    let node = &*call.node;
    node.clients.lines(
        call.now,
        Some(call.link),
        &node.monitoring.observer.monitors,
        &node.strong,
        wanted,
    )
}

fn is_on<'a>(word: &[u8]) -> Result<bool, CommandError<'a>> {
    match &word.to_ascii_lowercase()[..] {
        b"off" => Ok(false),
        b"on" => Ok(true),
        _ => Err(Syntax),
    }
}

/// Parses CLIENT TRACKING. Returns `None` for OFF.
fn tracking_options(args: Args<'_>) -> Result<Option<Tracking>, CommandError<'_>> {
    let (mut redirect, mut no_loop, mut prefixes) = (None, false, Vec::<Box<[u8]>>::new());
    let (mut broadcast, mut opt_in, mut opt_out) = (false, false, false);
    let mut options = args.from(3).iter();
    while let Some(option) = options.next() {
        match &option.to_ascii_lowercase()[..] {
            b"bcast" => broadcast = true,
            b"noloop" => no_loop = true,
            b"optin" => opt_in = true,
            b"optout" => opt_out = true,
            b"prefix" => prefixes.push(options.next().ok_or(Syntax)?.into()),
            b"redirect" => {
                let id = integer(options.next().ok_or(Syntax)?);
                if redirect.is_some() {
                    return Err(Fixed("ERR A client can only redirect to a single other client"));
                }
                redirect = Some(id.ok_or(Fixed(NOT_AN_INTEGER))? as u64);
            }
            _ => return Err(Syntax),
        }
    }
    if !is_on(word(args, 2))? {
        return Ok(None);
    }
    let mode = match (broadcast, opt_in, opt_out) {
        (false, ..) if !prefixes.is_empty() => {
            Err("ERR PREFIX option requires BCAST mode to be enabled")
        }
        (true, false, false) => Ok(TrackingMode::Broadcast),
        (true, ..) => Err("ERR OPTIN and OPTOUT are not compatible with BCAST"),
        (_, true, true) => Err("ERR You can't specify both OPTIN mode and OPTOUT mode"),
        (_, true, _) => Ok(TrackingMode::OptIn),
        (_, _, true) => Ok(TrackingMode::OptOut),
        _ => Ok(TrackingMode::Reads),
    };
    if broadcast && prefixes.is_empty() {
        prefixes.push(Box::default());
    }
    let mode = mode.map_err(Fixed)?;
    Ok(Some(Tracking { mode, redirect, is_broken: false, no_loop, prefixes, is_chosen: false }))
}
