//! CONFIG and STRONGDATABASES, which show and change settings.

use super::{
    acl,
    call::{Call, Outcome, Reply, fail, ok},
};
use crate::{
    accounts::catalog_writer::Change,
    client::sleep::Delayed,
    monitoring::{cross_slot::CrossSlot, observer::Observer},
};
use base::{proto::Args, record::Db};
use data::{
    acl::{DEFAULT_USER, Edit},
    command::{
        CommandError::{Fixed, Syntax},
        args::word,
        op::Answer,
        parameters::{Parameters, warn_if_ambiguous},
    },
    crossings::Crossings,
};

const NOT_ALONE: &str = "ERR with several shards, requirepass and notify-keyspace-events each need a CONFIG SET of \
    their own; nothing changed";
const IN_SWITCHED_DATABASE: &str =
    "ERR STRONGDATABASES closes the connections of databases 1 and 2; SELECT 0 first";

pub(super) fn get<'a>(call: &mut Call<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    parameters(call).show(args.from(2), reply);
    Ok(())
}

pub(super) fn set<'a>(call: &mut Call<'_>, args: Args<'a>, reply: Reply<'_, '_>) -> Outcome<'a> {
    let pairs = args.from(2);
    if !pairs.len().is_multiple_of(2) {
        return Err(Syntax);
    }
    let observer = &call.node.monitoring.observer;
    let (before, tuning_before) = (observer.settings, observer.tuning.clone());
    let password = match parameters(call).set(pairs) {
        Ok(password) => password,
        Err(wrong) => return fail(wrong, reply),
    };
    let undo = |observer: &mut Observer| {
        observer.settings = before;
        observer.tuning = tuning_before;
    };
    let events = Some(call.node.settings().events).filter(|events| *events != before.events);
    if (events.is_some() || password.is_some()) && call.node.has_several_shards() {
        // The first shard may refuse these parameters, so they can't be set together with others.
        undo(&mut call.node.monitoring.observer);
        if pairs.len() > 2 {
            return Err(Fixed(NOT_ALONE));
        }
        let of_password = || Change::Users(set_password(password.unwrap_or_default()));
        let caller = call.defer_alone();
        call.node.send_change(call.now, caller, events.map_or_else(of_password, Change::Events));
        return Ok(());
    }
    if let Some(Answer::Error(error)) =
        events.map(|events| call.node.catalog_writer(call.now).set_events(events))
    {
        undo(&mut call.node.monitoring.observer);
        return fail(error, reply);
    }
    pairs.pairs().for_each(|(name, value)| warn_if_ambiguous(name, value));
    let limits_before = *call.node.clients.table.limits();
    call.node.set_settings(*call.node.settings());
    if let Some(password) = password {
        acl::change_users(call, set_password(password));
    } else if events.is_some() {
        // The leader must have the new `notify-keyspace-events` before the client's next write.
        let caller = call.defer_alone();
        call.node.answer_when_replicated(call.now, caller, Answer::Ok);
    } else if *call.node.clients.table.limits() != limits_before {
        // The client's next request waits for the end of the turn, so that it is parsed under the new limits.
        let caller = call.defer_alone();
        call.node.clients.sleeps.begin(call.now.mono, caller, Delayed::Ok);
    } else {
        reply.ok();
    }
    Ok(())
}

pub(super) fn reset_stat<'a>(
    call: &mut Call<'_>,
    _: Args<'a>,
    reply: Reply<'_, '_>,
) -> Outcome<'a> {
    let node = &mut *call.node;
    node.monitoring.observer.reset();
    let mut expired = node.strong.expired();
    expired.keys += node.gc.sweeper.removed().expired;
    node.monitoring.stats.reset(expired);
    node.monitoring.stats.cross_slot = CrossSlot::new(call.now.mono, node.setup.slots);
    node.strong.lua_mut().crossings = Crossings::new();
    node.capacity.eviction.evicted = 0;
    ok(reply)
}

/// CONFIG REWRITE. The driver writes the file.
pub(super) fn rewrite<'a>(call: &mut Call<'_>, _: Args<'a>, _: Reply<'_, '_>) -> Outcome<'a> {
    if !call.node.settings().has_file {
        return Err(Fixed("ERR The server is running without a config file"));
    }
    let caller = call.defer_alone();
    call.node.clients.rewrites.push(caller);
    Ok(())
}

pub(super) fn strong_databases<'a>(
    call: &mut Call<'_>,
    args: Args<'a>,
    _: Reply<'_, '_>,
) -> Outcome<'a> {
    let all_are_strong = match &word(args, 1).to_ascii_lowercase()[..] {
        b"all" => true,
        b"default" => false,
        _ => return Err(Syntax),
    };
    let connection = call.connection();
    if connection.db() != Db::STRONG || matches!(connection.db_number(), 1 | 2) {
        return Err(Fixed(IN_SWITCHED_DATABASE));
    }
    let caller = call.defer_alone();
    call.node.switch_numbering(call.now, caller, all_are_strong);
    Ok(())
}

fn parameters<'c>(call: &'c mut Call<'_>) -> Parameters<'c> {
    let address = call.client().client_info.addresses.to;
    let Observer { settings, tuning, .. } = &mut call.node.monitoring.observer;
    let unix_socket = call.node.clients.unix_socket.as_ref();
    let unix_socket = unix_socket.map(|socket| (socket.path.as_path(), socket.mode));
    Parameters { settings, tuning, address, unix_socket }
}

/// Returns the change that `requirepass` makes to the default user. An empty password means that none is needed.
fn set_password(password: &[u8]) -> Edit {
    let rule = if password.is_empty() { b"nopass".into() } else { [b">", password].concat() };
    Edit::Set { name: DEFAULT_USER.into(), rules: vec![b"resetpass"[..].into(), rule.into()] }
}
