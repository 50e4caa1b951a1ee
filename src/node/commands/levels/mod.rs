//! Executes the requests for databases 1 and 2.
//!
//! A request becomes [operations](data::command::op) on single keys. Those that need no other node run at once, and the
//! reply waits only for the log. The others go to a majority or to another shard, and the reply is deferred.

use std::sync::Arc;

use super::{
    access,
    call::{Call, Outcome, Reply, Request, fail},
};
use crate::{
    client::{
        background::{Job, Kind},
        local,
    },
    conn::{Done, Wait},
    refusal::Refusal,
    replica::{
        keyspace::{KeySearch, RandomSearch, Scan},
        records,
    },
    reply_to::ReplyTo,
    shards::levels::Whole,
};
use base::{proto::Style, record::Db};
use data::{
    acl::User,
    command::{
        Command,
        CommandError::{self, Fixed},
    },
    store::RECORD_COST,
};
pub(super) use {direct::execute_run, exec::exec, operations::needs_strong};

mod direct;
mod exec;
mod operations;

const NOT_HERE: &str = "ERR this command shows the copy of one shard, and this node does not serve the key; \
    SHARDS lists the nodes of the others";

/// Executes or starts a request. Returns false if it must wait.
pub(super) fn execute(call: &mut Call<'_>, request: Request<'_>) -> bool {
    let (command, connection) = (Command::of(request.called, request.args), call.connection());
    // A command that reads this node's replica waits until the client's earlier requests are answered.
    let reads_replica = |command: &Command<'_>| match command {
        Command::Op { op } => connection.is_readonly() && op.is_read(),
        Command::Exists { .. } | Command::Lcs { .. } | Command::MGet { .. } => {
            connection.is_readonly()
        }
        other => other.is_about_replica(),
    };
    if connection.has_open() && command.as_ref().is_ok_and(reads_replica) {
        connection.pause_until_answered();
        return false;
    }
    if access::admit(call, request) {
        call.answer(request, |call, reply| {
            if command.is_err_and(|error| error.needs_strong_database()) {
                call.count_level_refusal();
            }
            let command = command?;
            match access::refusal(call) {
                Some(refusal) => fail(refusal, reply),
                None => run(call, command, reply).map(|done| call.settle(request.args, done)),
            }
        });
    }
    true
}

/// Fails if the client has selected database 1 or 2, and another shard serves the key.
pub(super) fn check_served_here<'a>(call: &mut Call<'_>, key: &[u8]) -> Outcome<'a> {
    let is_served = call.connection().db() == Db::STRONG || operations::is_here(call, key);
    if is_served { Ok(()) } else { Err(Fixed(NOT_HERE)) }
}

fn run<'a>(
    call: &mut Call<'_>,
    command: Command<'a>,
    reply: Reply<'_, '_>,
) -> Result<Done, CommandError<'a>> {
    match command {
        Command::Del { keys } => return Ok(operations::run_many(call, Kind::Delete, keys, reply)),
        Command::Exists { keys } => {
            return Ok(operations::run_many(call, Kind::Exists, keys, reply));
        }
        Command::Lcs { keys, ask } => return Ok(exec::lcs(call, keys, ask, reply)),
        Command::MGet { keys } => return Ok(operations::run_many(call, Kind::Get, keys, reply)),
        Command::MSet { pairs } => return Ok(operations::run_many(call, Kind::Set, pairs, reply)),
        Command::MemoryUsage { key } => return memory_usage(call, key, reply),
        Command::NeedsStrong { name } => reply.error(needs_strong(call, name)),
        Command::Op { op } => return Ok(operations::run_one(call, &op, reply)),
        Command::Records { at } => return Ok(records(call, at, reply)),
        _ if operations::has_shards(call) => {
            return Ok(ask_all_shards(call, command, reply.style()));
        }
        _ => return Ok(run_on_all_keys(call, command, reply)),
    }
    Ok(Done::Now(None))
}

/// Runs a command on all keys of the database, in a cluster with one shard.
fn run_on_all_keys(call: &mut Call<'_>, command: Command<'_>, reply: Reply<'_, '_>) -> Done {
    let (db, viewer, caller) = (call.connection().db(), viewer(call), call.next_caller());
    let node = &mut *call.node;
    let job = match command {
        Command::DbSize => {
            reply.integer(node.replica.store.live(db) as i64);
            return after_log(call);
        }
        Command::FlushDb => return flush(call, db, reply),
        Command::Keys { pattern } => {
            Job::Keys(KeySearch::new(db, pattern, reply.style()).only_for(viewer))
        }
        Command::RandomKey => Job::Random(Box::new(
            RandomSearch::new(&node.replica.store, db, &mut node.rng).only_for(viewer),
        )),
        Command::Scan { cursor, pattern, count, nothing } => {
            let scan = Scan { cursor, pattern, count, nothing, user: viewer.as_deref() };
            scan.run(&node.replica.store, db, call.now.wall_ms, reply);
            return after_log(call);
        }
        other => unreachable!("{other:?} is not about all keys"),
    };
    node.clients.background.begin(caller, job);
    Done::Alone(0)
}

/// Starts a command on all keys of the database, in a cluster with several shards.
#[cold]
fn ask_all_shards(call: &mut Call<'_>, command: Command<'_>, style: Style) -> Done {
    let (viewer, (link, ticket)) = (viewer(call), call.next_caller());
    let (db, speaks_cluster) = (call.connection().db(), call.connection().speaks_cluster());
    let node = &mut *call.node;
    let levels = node.levels.as_deref_mut().expect("there are shards");
    let slots = levels.extent(speaks_cluster, node.setup.slots);
    let whole = match command {
        Command::DbSize => Whole::count(slots),
        Command::FlushDb => {
            node.clients.table.current().wrote.note(db);
            Whole::flush(slots, speaks_cluster)
        }
        Command::Keys { pattern } => Whole::keys(slots, pattern, style),
        Command::RandomKey => Whole::random(slots, &mut node.rng, style),
        Command::Scan { cursor, pattern, count, nothing } => {
            Whole::scan(slots, &Scan { cursor, pattern, count, nothing, user: None }, style)
        }
        other => unreachable!("{other:?} is not about all keys"),
    };
    let origin = ReplyTo::Client { link, ticket };
    levels.submit_keyspace_request(call.now.mono, (link, origin), db, whole.only_for(viewer, db));
    Done::Alone(0)
}

fn flush(call: &mut Call<'_>, db: Db, reply: Reply<'_, '_>) -> Done {
    call.client().wrote.note(db);
    let ((link, ticket), node) = (call.next_caller(), &mut *call.node);
    if db == Db::QUORUM {
        let (quorum, mut ctx) = node.quorum(call.now);
        quorum.flush(&mut ctx, ReplyTo::Client { link, ticket });
        return Done::Alone(0);
    }
    if let Some(refusal) = node.clients.accounts.change_refusal(&node.peers) {
        refusal.write(reply);
        return Done::Now(None);
    }
    local::flush(call.now, (&mut node.replica, &mut node.peers), db);
    reply.ok();
    after_log(call)
}

fn memory_usage<'a>(
    call: &mut Call<'_>,
    key: &[u8],
    reply: Reply<'_, '_>,
) -> Result<Done, CommandError<'a>> {
    check_served_here(call, key)?;
    let (db, replica) = (call.connection().db(), &call.node.replica);
    match replica.store.get(db, key).filter(|record| record.visible(call.now.wall_ms).is_some()) {
        Some(record) => reply.integer((record.encoded_size() + RECORD_COST) as i64),
        None => reply.null(),
    }
    Ok(Done::Now(replica.group_commit.wait_for_key(db, key).map(Wait::Durable)))
}

/// RECORDS returns a part of this node's replica for a backup.
fn records(call: &mut Call<'_>, at: [u64; 3], reply: Reply<'_, '_>) -> Done {
    let (db, node) = (call.connection().db(), &*call.node);
    if reply.style() == Style::Plain {
        reply.error(records::NO_TEXT);
        return Done::Now(None);
    } else if !node.votes() {
        // The replica of a node that does not vote may lack acknowledged writes.
        Refusal::of(&node.cluster, "this node does not vote").reply(true).write(reply);
        return Done::Now(None);
    }
    records::write((&node.replica.store, node.replica.reported_horizon(db)), db, at, reply);
    after_log(call)
}

/// Returns the client's user if there may be keys in the selected database that the user must not see.
fn viewer(call: &mut Call<'_>) -> Option<Arc<User>> {
    let connection = call.connection();
    connection.limited_user().filter(|user| !user.sees_all(connection.db_number()))
}

/// For a reply that is written, and may show any recent write.
fn after_log(call: &Call<'_>) -> Done {
    Done::Now(call.node.replica.group_commit.wait_for_all().map(Wait::Durable))
}
