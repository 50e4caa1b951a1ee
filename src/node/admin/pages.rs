//! The HTTP pages, and STATUSJSON. Nothing here shows a key or a value.

use serde_json::{Map, Value, json};

use super::{
    can_stop::objection_to_stop,
    diagnosis::{problems, unready},
    keyspace::numbered,
    leader::{leader, slots_led, slots_vacant},
    metrics::metrics,
    shards::shard_report,
    status::{Part, state},
};
use crate::{Node, accounts::entrance::NO_USERS, capacity, monitoring::lag::Behind, numbering};
use base::time::Now;
use base::{
    proto::{
        http::{Get, Page, Refusal},
        reply::ReplyWriter,
    },
    record::Db,
};

const SLOW_SHOWN: usize = 10;

/// Returns a closure that writes the reply to a request for a page. `is_open` is whether the request came to the
/// HTTP port.
pub(crate) fn page(
    node: &Node,
    now: Now,
    get: Get,
    is_open: bool,
) -> impl FnOnce(&mut ReplyWriter<'_>) + use<> {
    let page = match get.page {
        Page::Health => Ok("ok\n".to_owned()),
        // While this node lacks the users, no client can have authenticated.
        _ if node.clients.accounts.admission.refuses() && !is_open => Err(NO_USERS.to_owned()),
        Page::Home => Ok(include_str!("status.html").to_owned()),
        Page::Script => Ok(include_str!("status.js").to_owned()),
        Page::Status => Ok(json_for(node, now, get.hides_clients)),
        Page::Metrics => Ok(metrics(node, now)),
        Page::Ready => {
            unready(node, &problems(node, now)).map_or_else(|| Ok("ok\n".to_owned()), Err)
        }
    };
    move |reply| match &page {
        Ok(body) => get.answer(reply, body),
        Err(why) => get.refuse(reply, Refusal::unavailable(why)),
    }
}

pub(crate) fn status_json(node: &Node, now: Now) -> String {
    json_for(node, now, false)
}

fn json_for(node: &Node, now: Now, hides_clients: bool) -> String {
    let problems = problems(node, now);
    let (store, load, settings) =
        (&node.replica.store, &node.monitoring.stats.load, &node.monitoring.observer.settings);
    let (voters, _, needed) = node.peers.tally(node.cluster.votes());
    let listed = problems.iter().map(|problem| {
        json!({ "name": problem.kind.name(), "critical": problem.kind.is_critical(), "text": problem.text })
    });
    let databases = Db::ALL.map(|db| {
        let named = |(name, figure): (&str, u64)| (name.to_owned(), figure.into());
        let own = numbered(store, node.strong.all_are_strong()).filter(|one| one.level == db);
        let own = own.map(|one| json!({ "number": one.number, "keys": one.keys }));
        json!({
            "number": db.number(),
            "level": db.name(),
            "keys": store.live(db),
            "keyspace": own.collect::<Value>(),
            "requests": load.begun[db.index()],
            "latency_us": load.recent(now.mono, db).map(|all| Map::from_iter(all.map(named))),
        })
    });
    let (free, total) = node.capacity.disk.space.bytes.unzip();
    let objection = objection_to_stop(node);
    let mut status = json!({
        "node": node.members.name(node.members.me()),
        "version": env!("CARGO_PKG_VERSION"),
        "uptime_ms": now.mono.since(node.monitoring.stats.started).0,
        "ready": unready(node, &problems).is_none(),
        "can_stop": { "safe": objection.is_none(), "reason": objection },
        "trusts_network": node.setup.access.trusts_network,
        "problems": listed.collect::<Value>(),
        "majority": { "reached": voters >= needed, "voters": voters, "needed": needed },
        "leader": leader(node).map(|id| node.members.name(id)),
        "term": node.strong.raft().term().0,
        "log": { "committed": node.strong.raft().leader_commit().0, "applied": node.strong.applied().index.0 },
        "strong_databases": numbering::name(node.strong.all_are_strong()),
        "following": store.strong.following().source(),
        "slots": { "all": node.setup.slots, "without_leader": slots_vacant(node) },
        "highest_ballot": node.strong.ballot(),
        "members": members_json(node, now),
        "databases": databases,
        "clients": node.clients.census(&node.strong).open,
        "requests": {
            "per_second": node.monitoring.stats.traffic.rates()[0].round() as u64,
            "in_progress": node.under_way().0,
            "bytes": node.under_way().1,
            "waiting_for_leader": node.strong.waiting_for_leader(),
        },
        "memory": {
            "data_bytes": capacity::counted(store),
            "limit_bytes": (settings.memory_max > 0).then_some(settings.memory_max),
            "resident_bytes": load.resident(),
        },
        "disk": { "free_bytes": free, "total_bytes": total },
        "slow": node.monitoring.observer.slow_log.latest(hides_clients).take(SLOW_SHOWN).collect::<Value>(),
    });
    if let Some(report) = shard_report(node, now) {
        status["shards"] = report.json();
    }
    format!("{status}\n")
}

fn members_json(node: &Node, now: Now) -> Vec<Value> {
    let peers = node.peers.iter().enumerate().map(|(at, peer)| {
        let behind = Behind::of(peer.stream(&node.replica), &node.strong);
        json!({
            "name": node.members.name(peer.id),
            "state": state(node, now, peer),
            "up": peer.links.is_live(),
            "leads": node.strong.raft().leader() == Some(peer.id),
            "slots_led": slots_led(node, peer.id),
            "catching_up": behind.is_catching_up(peer.links.is_live()),
            "lag_entries": behind.entries,
            "lag_bytes": behind.bytes,
            "lag_ms": node.monitoring.stats.lags.get(at)
                .map(|lag| lag.age(now.mono, peer.stream(&node.replica), &node.strong).0),
            "clock_offset_ms": node.replica.wall_clock.offset_ms(peer.id),
        })
    });
    let (mut members, me) = (peers.collect::<Vec<_>>(), node.members.me());
    let own = json!({
        "name": node.members.name(me),
        "state": format!("this node, {}", Part::own(&node.cluster).name()),
        "up": true,
        "leads": node.strong.raft().leads().is_some(),
        "slots_led": slots_led(node, me),
        "lag_entries": node.strong.unapplied(),
    });
    members.insert(node.members.ids().filter(|id| *id < me).count(), own);
    members
}
