//! The HTTP pages, and STATUSJSON. Nothing here shows a key or a value.

use serde_json::{Map, Value, json};

use crate::{
    admin::{keyspace::numbered, lag::Behind, status::Part, view::View},
    capacity,
    client::entrance::NO_USERS,
    numbering,
};
use base::{
    proto::{
        http::{Get, Page, Refusal},
        reply::ReplyWriter,
    },
    record::Db,
};

const SLOW_SHOWN: usize = 10;

impl View<'_> {
    /// Returns a closure that writes the reply to a request for a page. `is_open` is whether the request came to the
    /// HTTP port.
    pub(crate) fn page(
        &self,
        get: Get,
        displacement: Option<&str>,
        is_open: bool,
    ) -> impl FnOnce(&mut ReplyWriter<'_>) + use<> {
        let page = match get.page {
            Page::Health => Ok("ok\n".to_owned()),
            // While this node lacks the users, no client can have authenticated.
            _ if self.admission.refuses() && !is_open => Err(NO_USERS.to_owned()),
            Page::Home => Ok(include_str!("status.html").to_owned()),
            Page::Script => Ok(include_str!("status.js").to_owned()),
            Page::Status => Ok(self.json_for(displacement, get.hides_clients)),
            Page::Metrics => Ok(self.metrics(displacement)),
            Page::Ready => self
                .unready(&self.problems(displacement))
                .map_or_else(|| Ok("ok\n".to_owned()), Err),
        };
        move |reply| match &page {
            Ok(body) => get.answer(reply, body),
            Err(why) => get.refuse(reply, Refusal::unavailable(why)),
        }
    }

    pub(crate) fn status_json(&self, displacement: Option<&str>) -> String {
        self.json_for(displacement, false)
    }

    fn json_for(&self, displacement: Option<&str>, hides_clients: bool) -> String {
        let problems = self.problems(displacement);
        let (store, load, settings) =
            (&self.replica.store, &self.stats.load, &self.observer.settings);
        let (voters, _, needed) = self.peers.tally(self.cluster.votes());
        let listed = problems.iter().map(|problem| {
            json!({ "name": problem.kind.name(), "critical": problem.kind.is_critical(), "text": problem.text })
        });
        let databases = Db::ALL.map(|db| {
            let named = |(name, figure): (&str, u64)| (name.to_owned(), figure.into());
            let own = numbered(store, self.strong.all_are_strong()).filter(|one| one.level == db);
            let own = own.map(|one| json!({ "number": one.number, "keys": one.keys }));
            json!({
                "number": db.number(),
                "level": db.name(),
                "keys": store.live(db),
                "keyspace": own.collect::<Value>(),
                "requests": load.begun[db.index()],
                "latency_us": load.recent(self.now.mono, db).map(|all| Map::from_iter(all.map(named))),
            })
        });
        let (free, total) = self.capacity.disk.space.bytes.unzip();
        let objection = self.objection_to_stop();
        let mut status = json!({
            "node": self.members.name(self.members.me()),
            "version": env!("CARGO_PKG_VERSION"),
            "uptime_ms": self.now.mono.since(self.stats.started).0,
            "ready": self.unready(&problems).is_none(),
            "can_stop": { "safe": objection.is_none(), "reason": objection },
            "trusts_network": self.setup.access.trusts_network,
            "problems": listed.collect::<Value>(),
            "majority": { "reached": voters >= needed, "voters": voters, "needed": needed },
            "leader": self.leader().map(|id| self.members.name(id)),
            "term": self.strong.raft().term().0,
            "log": { "committed": self.strong.raft().leader_commit().0, "applied": self.strong.applied().index.0 },
            "strong_databases": numbering::name(self.strong.all_are_strong()),
            "slots": { "all": self.setup.slots, "without_leader": self.slots_vacant() },
            "highest_ballot": self.strong.ballot(),
            "members": self.members_json(),
            "databases": databases,
            "clients": self.clients.open,
            "requests": {
                "per_second": self.stats.traffic.rates()[0].round() as u64,
                "in_progress": self.in_progress.0,
                "bytes": self.in_progress.1,
                "waiting_for_leader": self.strong.waiting_for_leader(),
            },
            "memory": {
                "data_bytes": capacity::counted(store),
                "limit_bytes": (settings.memory_max > 0).then_some(settings.memory_max),
                "resident_bytes": load.resident(),
            },
            "disk": { "free_bytes": free, "total_bytes": total },
            "slow": self.observer.slow_log.latest(hides_clients).take(SLOW_SHOWN).collect::<Value>(),
        });
        if let Some(report) = self.shard_report() {
            status["shards"] = report.json();
        }
        format!("{status}\n")
    }

    fn members_json(&self) -> Vec<Value> {
        let peers = self.peers.iter().enumerate().map(|(at, peer)| {
            let behind = Behind::of(peer, self.strong);
            json!({
                "name": self.members.name(peer.id),
                "state": self.state(peer),
                "up": peer.links.is_live(),
                "leads": self.strong.raft().leader() == Some(peer.id),
                "slots_led": self.slots_led(peer.id),
                "catching_up": behind.is_catching_up(peer),
                "lag_entries": behind.entries,
                "lag_bytes": behind.bytes,
                "lag_ms": self.stats.lags.get(at).map(|lag| lag.age(self.now.mono, peer, self.strong).0),
                "clock_offset_ms": self.peers.clock.offset_ms(peer.id),
            })
        });
        let (mut members, me) = (peers.collect::<Vec<_>>(), self.members.me());
        let own = json!({
            "name": self.members.name(me),
            "state": format!("this node, {}", Part::own(self).name()),
            "up": true,
            "leads": self.strong.raft().leads().is_some(),
            "slots_led": self.slots_led(me),
            "lag_entries": self.strong.unapplied(),
        });
        members.insert(self.members.ids().filter(|id| *id < me).count(), own);
        members
    }
}
