//! FLUSHALL: the strong databases first, because they may refuse; then databases 1 and 2.

use crate::{
    client::{
        Clients,
        fan_out::{FanOuts, Join, Shape},
        local,
        state::Caller,
    },
    ctx::Ctx,
    quorum::Quorum,
    reply_to::ReplyTo,
    shards::levels::{Levels, Whole},
};
use base::{record::Db, time::Instant};
use data::command::op::Answer;

/// Flushes databases 1 and 2 after the strong databases were flushed. Returns the part of the fan-out that the caller
/// must answer at once, if any.
pub(crate) fn others(
    caller: Caller,
    fan_outs: &mut FanOuts,
    quorum: &mut Quorum,
    ctx: &mut Ctx<'_>,
) -> Option<ReplyTo> {
    // Database 0 counts as a part, so that a failure of another part makes the reply INDOUBT.
    let fan_out = fan_outs.begin(caller, Shape::Joined(Join::AllOk), Db::COUNT);
    let part = |db: Db| ReplyTo::Part { fan_out, index: db.index() as u32 };
    fan_outs.on_part(fan_out, Db::STRONG.index() as u32, Answer::Ok);
    quorum.flush(ctx, part(Db::QUORUM));
    local::flush(ctx.now, (ctx.replica, ctx.peers), Db::EVENTUAL);
    let Some(batch) = ctx.replica.group_commit.wait_for_all() else {
        return Some(part(Db::EVENTUAL));
    };
    fan_outs.answer_when_durable(batch, part(Db::EVENTUAL));
    None
}

/// Like `others`, in a cluster with several shards. `slots` is the total number of slots.
pub(crate) fn all_shards(
    now: Instant,
    caller: Caller,
    clients: &mut Clients,
    (levels, slots): (&mut Levels, u32),
) {
    let is_direct =
        clients.table.get(caller.0).is_some_and(|client| client.connection.speaks_cluster());
    let fan_out = clients.fan_outs.begin(caller, Shape::Joined(Join::AllOk), Db::COUNT);
    clients.fan_outs.on_part(fan_out, Db::STRONG.index() as u32, Answer::Ok);
    for db in [Db::QUORUM, Db::EVENTUAL] {
        let (part, whole) = (
            ReplyTo::Part { fan_out, index: db.index() as u32 },
            Whole::flush(levels.extent(is_direct, slots), is_direct),
        );
        levels.submit_keyspace_request(now, (caller.0, part), db, whole);
    }
}
