//! Runs or starts the operations of a command on one key, or on several independent ones.

use std::borrow::Borrow;

use crate::{
    Node,
    client::{
        background::{Job, Kind, Many, OPS_PER_SLICE, SLICE_SIZE},
        fan_out::Shape,
        local::{self, Way},
    },
    commands::call::{Call, Reply},
    conn::{Done, Wait},
    peers::Service,
    reply_to::ReplyTo,
};
use base::{
    proto::Args,
    record::{Db, VALUE_SIZE_MAX},
};
use data::command::op::{Absence, Answer, Op};
use log::Batch;

/// Runs or starts one operation on one key.
pub(super) fn run_one(call: &mut Call<'_>, op: &Op<'_>, reply: Reply<'_, '_>) -> Done {
    let (db, is_here) = (call.connection().db(), is_here(call, op.key));
    if begin(call, op.is_read(), is_here) == Way::Majority {
        let (link, ticket) = call.next_caller();
        count_deferred(call, op.absence());
        return Done::Later(submit(call, db, ReplyTo::Client { link, ticket }, op));
    }
    let batch = run_locally(call, db, op, |answer| answer.write(reply));
    end_locally(call, db, batch)
}

/// Runs the same operation on several keys, and combines the answers into one reply.
pub(super) fn run_many(
    call: &mut Call<'_>,
    kind: Kind,
    words: Args<'_>,
    reply: Reply<'_, '_>,
) -> Done {
    let (db, ops, shape) = (call.connection().db(), kind.ops(words), Shape::Joined(kind.join()));
    let sizes = ops.clone().map(|op| expected_size(call.node, db, &op));
    if kind == Kind::Get && refuses_reply(call.node, words.len(), sizes, reply) {
        return Done::Now(None);
    }
    let is_long = words.len() > OPS_PER_SLICE || words.size() > SLICE_SIZE;
    // A long command never counts as local with several shards, because a slot may move between two slices.
    let are_here = !has_shards(call) || (!is_long && ops.clone().all(|op| is_here(call, op.key)));
    let way = begin(call, matches!(kind, Kind::Exists | Kind::Get), are_here);
    if way == Way::Majority {
        count_deferred(call, kind.absence());
    }
    if is_long {
        return run_in_background(call, Many::new(db, way, (shape, kind.absence()), ops));
    }
    if ops.len() > 1 {
        call.node.replica.store.prefetch(ops.clone().map(|op| (db, op.key)), drop);
    }
    if way == Way::Majority {
        return fan_out(call, shape, ops);
    }
    let (mut answers, mut batch) = (Vec::new(), None);
    // Reading can't fail here, so values go straight into the reply.
    if kind == Kind::Get {
        reply.array(ops.len());
    }
    for op in ops {
        batch = batch.max(run_locally(call, db, &op, |answer| match kind {
            Kind::Get => answer.write(reply),
            Kind::Delete | Kind::Exists | Kind::Set => answers.push(answer.clone().into_owned()),
        }));
    }
    if kind != Kind::Get {
        kind.join().write(&answers, reply);
    }
    end_locally(call, db, batch)
}

/// Counts the refusal of a command that is not available in databases 1 and 2, and returns its error.
pub(in crate::commands) fn needs_strong(call: &mut Call<'_>, name: &str) -> String {
    call.count_level_refusal();
    format!(
        "ERR {name} reads before it writes and needs the strong database (SELECT 0); use 0 or 3 to 15, \
         or run quorate strong-databases all"
    )
}

/// Whether operations must first ask which shard serves their key.
#[inline]
pub(super) fn has_shards(call: &Call<'_>) -> bool {
    call.node.levels.as_ref().is_some_and(|levels| levels.is_on())
}

/// Whether this node's shard serves the key, and no earlier operation of the client is pending on another shard.
#[inline]
pub(super) fn is_here(call: &Call<'_>, key: &[u8]) -> bool {
    call.node.levels.as_ref().is_none_or(|levels| !levels.is_on() || levels.is_here(call.link, key))
}

/// Whether this node runs the operations of a database without any other node.
#[inline]
pub(super) fn needs_no_other_node(call: &Call<'_>, db: Db) -> bool {
    call.node.peers.service == Service::Full && db == Db::EVENTUAL && !has_shards(call)
}

/// Records for INFO that the next reply waits for other nodes.
pub(super) fn count_deferred(call: &mut Call<'_>, absence: Option<Absence>) {
    let (now, client) = (call.now.mono, call.client());
    client.asked.on_begun(now, client.connection.replies.next(), client.connection.db(), absence);
}

pub(super) fn run_in_background(call: &mut Call<'_>, many: Many) -> Done {
    let caller = call.next_caller();
    call.node.clients.background.begin(caller, Job::Many(many));
    Done::Alone(0)
}

/// Starts operations that need other nodes, and whose answers make one reply.
pub(super) fn fan_out<'o>(
    call: &mut Call<'_>,
    shape: Shape,
    ops: impl ExactSizeIterator<Item = impl Borrow<Op<'o>>>,
) -> Done {
    let (db, caller) = (call.connection().db(), call.next_caller());
    let fan_out = call.node.clients.fan_outs.begin(caller, shape, ops.len());
    let submit =
        |(op, index)| submit(call, db, ReplyTo::Part { fan_out, index }, Borrow::borrow(&op));
    Done::Later(ops.zip(0..).map(submit).sum())
}

/// Replies with an error and returns true if the answers of `count` operations, with these sizes, are too large for one
/// reply. The check comes before memory is allocated for them.
pub(super) fn refuses_reply(
    node: &Node,
    count: usize,
    sizes: impl Iterator<Item = usize>,
    reply: Reply<'_, '_>,
) -> bool {
    let size_max = node.settings().requests.reply_size_max;
    let refuses = count > size_max / VALUE_SIZE_MAX && sizes.sum::<usize>() > size_max;
    if refuses {
        reply.error(format_args!(
            "ERR the reply would have more than {size_max} bytes (max-reply-size); ask for fewer values at a \
             time; nothing written"
        ));
    }
    refuses
}

/// Returns the expected size of the answer, going by this node's replica.
pub(super) fn expected_size(node: &Node, db: Db, op: &Op<'_>) -> usize {
    let value = op.shows_value().then(|| node.store().get(db, op.key)?.value).flatten();
    value.map_or(0, <[u8]>::len)
}

/// Counts a command that is about to start, and returns where its operations run.
#[inline]
fn begin(call: &mut Call<'_>, only_reads: bool, is_here: bool) -> Way {
    let client = call.client();
    let (db, readonly) = (client.connection.db(), client.connection.is_readonly());
    if !only_reads {
        client.wrote.note(db);
    }
    call.node.admin.stats.load.on_begun(db, 1);
    let is_local = db == Db::EVENTUAL || (readonly && only_reads);
    if is_local && call.node.peers.service == Service::Full && is_here {
        Way::Copy
    } else {
        Way::Majority
    }
}

/// Runs an operation on this node's replica, and passes its answer to `show`. Returns the batch of the log that the
/// answer must wait for.
#[inline]
fn run_locally(
    call: &mut Call<'_>,
    db: Db,
    op: &Op<'_>,
    show: impl FnOnce(&Answer<'_>),
) -> Option<Batch> {
    let Node { replica, peers, admin, .. } = &mut *call.node;
    let key = replica.store.key(op.key);
    local::answer(call.now, (replica, peers), &mut admin.stats.traffic, (db, key), op, show)
}

#[inline]
fn end_locally(call: &mut Call<'_>, db: Db, batch: Option<Batch>) -> Done {
    match batch {
        // READONLY reads count toward the latency of no consistency level.
        _ if db != Db::EVENTUAL => {}
        Some(_) => call.count_latency_in(db),
        None => call.node.admin.stats.load.on_instant(call.now.mono, db, 1),
    }
    Done::Now(batch.map(Wait::Durable))
}

/// Submits an operation to the shard, peer or majority that runs it. Returns the expected size of the answer.
fn submit(call: &mut Call<'_>, db: Db, origin: ReplyTo, op: &Op<'_>) -> usize {
    let (now, link, node) = (call.now, call.link, &mut *call.node);
    if let Some(levels) = node.levels.as_deref_mut().filter(|levels| levels.is_on())
        && (db == Db::EVENTUAL || !levels.is_here(link, op.key))
    {
        levels.submit(now.mono, (link, origin), db, op);
    } else if db == Db::EVENTUAL {
        node.peers.relays.submit(now.mono, origin, op);
    } else {
        let (quorum, mut ctx) = node.quorum(now);
        quorum.submit(&mut ctx, origin, op);
    }
    expected_size(node, db, op)
}
