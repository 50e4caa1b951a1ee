//! What HTTP serves, and STATUSJSON. Nothing here shows a key or a value.

use serde_json::{Map, Value, json};

use crate::{
    LinkId, Node,
    admin::{
        keyspace::numbered,
        lag::Behind,
        status::{Part, Slots, leader},
    },
    capacity,
    client::entrance::NO_USERS,
    conn::Ticket,
};
use base::{
    proto::http::{Get, Page, Refusal},
    record::Db,
    time::Now,
};

const SLOW_SHOWN: usize = 10;

impl Node {
    pub(crate) fn serve_page(&mut self, now: Now, (link, ticket): (LinkId, Ticket), get: Get) {
        // Without users nobody has logged in.
        let is_open = self
            .clients
            .table
            .get(link)
            .is_some_and(|client| client.connection.serves_only_pages());
        let is_refused = self.clients.accounts.admission.refuses() && !is_open;
        let page = match get.page {
            Page::Health => Ok("ok\n".to_owned()),
            _ if is_refused => Err(NO_USERS.to_owned()),
            Page::Home => Ok(include_str!("status.html").to_owned()),
            Page::Script => Ok(include_str!("status.js").to_owned()),
            Page::Status => Ok(self.status_json(now)),
            Page::Metrics => Ok(self.metrics(now)),
            Page::Ready => self.unready(now).map_or_else(|| Ok("ok\n".to_owned()), Err),
        };
        self.reply(link, ticket, |reply| match &page {
            Ok(body) => get.answer(reply, body),
            Err(why) => get.refuse(reply, Refusal::unavailable(why)),
        });
    }

    pub(crate) fn status_json(&self, now: Now) -> String {
        let (store, load, settings) =
            (&self.replica.store, &self.admin.stats.load, &self.admin.observer.settings);
        let slots = Slots::count(&self.strong, &self.members, self.setup.slots);
        let (voters, _, needed) = self.peers.tally(self.votes());
        let problems = self.problems(now).into_iter().map(|problem| {
            json!({ "name": problem.kind.name(), "critical": problem.kind.is_critical(), "text": problem.text })
        });
        let databases = Db::ALL.map(|db| {
            let named = |(name, figure): (&str, u64)| (name.to_owned(), figure.into());
            let own = numbered(store, self.strong.all_are_strong).filter(|one| one.level == db);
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
        let (free, total) = self.capacity.disk.space.bytes.unzip();
        let status = json!({
            "node": self.members.name(self.members.me()),
            "version": env!("CARGO_PKG_VERSION"),
            "uptime_ms": now.mono.since(self.admin.stats.started).0,
            "ready": self.unready(now).is_none(),
            "trusts_network": self.setup.access.trusts_network,
            "problems": problems.collect::<Value>(),
            "majority": { "reached": voters >= needed, "voters": voters, "needed": needed },
            "leader": leader(&self.strong, &self.members).map(|id| self.members.name(id)),
            "term": self.strong.raft.term().0,
            "log": { "committed": self.strong.raft.leader_commit().0, "applied": self.strong.applied().index.0 },
            "strong_databases": if self.strong.all_are_strong { "all" } else { "default" },
            "slots": { "all": self.setup.slots, "without_leader": slots.vacant },
            "highest_ballot": self.strong.ballot(),
            "members": self.members_json(now, &slots),
            "databases": databases,
            "clients": self.client_count(),
            "requests": {
                "per_second": self.admin.stats.traffic.rates()[0].round() as u64,
                "in_progress": self.under_way().0,
                "bytes": self.under_way().1,
                "waiting_for_leader": self.strong.parked(),
            },
            "memory": {
                "data_bytes": capacity::counted(store),
                "limit_bytes": (settings.memory_max > 0).then_some(settings.memory_max),
                "resident_bytes": load.resident(),
            },
            "disk": { "free_bytes": free, "total_bytes": total },
            "slow": self.admin.observer.slow_log.latest().take(SLOW_SHOWN).collect::<Value>(),
        });
        format!("{status}\n")
    }

    fn members_json(&self, now: Now, slots: &Slots) -> Vec<Value> {
        let peers = self.peers.iter().enumerate().map(|(at, peer)| {
            let behind = Behind::of(peer, &self.strong);
            json!({
                "name": self.members.name(peer.id),
                "state": self.state(now, peer),
                "up": peer.live,
                "leads": self.strong.raft.leader() == Some(peer.id),
                "slots_led": slots.led_by(peer.id),
                "catching_up": behind.is_catching_up(peer),
                "lag_entries": behind.entries,
                "lag_bytes": behind.bytes,
                "lag_ms": self.admin.stats.lags.get(at).map(|lag| lag.age(now.mono, peer, &self.strong).0),
                "clock_offset_ms": self.peers.clock.offset_ms(peer.id),
            })
        });
        let (mut members, me) = (peers.collect::<Vec<_>>(), self.members.me());
        let own = json!({
            "name": self.members.name(me),
            "state": format!("this node, {}", Part::own(&self.voting.recovery, &self.voting.formation).name()),
            "up": true,
            "leads": self.strong.raft.leads().is_some(),
            "slots_led": slots.led_by(me),
            "lag_entries": self.strong.unapplied(),
        });
        members.insert(self.members.ids().filter(|id| *id < me).count(), own);
        members
    }
}
