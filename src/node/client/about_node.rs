//! Commands about the node as a whole: CONFIG, SLOWLOG, LATENCY and MEMORY. Requests that involve other connections are
//! passed on to the node as inquiries.

use crate::{
    admin::{cross_slot::CrossSlot, observer::Observer},
    client::{
        executor::{Executor, NO_ROOM_TO_SAVE, Place, fail},
        inquiry::{About, Errand},
        keeper,
        sleep::Delayed,
        wait::Wanted,
    },
    conn::{Done, Ticket, Wait},
    failover::Target,
    strong::Ending,
};
use base::{
    members::Change,
    proto::{Args, integer, reply::ReplyWriter},
    record::Db,
    time::Millis,
};
use data::{
    command::{
        Ask, Failover,
        op::Answer,
        parameters::{Parameters, Settings},
    },
    crossings::Crossings,
    store::RECORD_COST,
};

const NOT_ALONE: &str = "ERR with several shards, requirepass and notify-keyspace-events each need a CONFIG SET of \
    their own; nothing changed";

const IN_SWITCHED_DATABASE: &str =
    "ERR STRONGDATABASES closes the connections of databases 1 and 2; SELECT 0 first";

impl Executor<'_> {
    pub(super) fn ask(&mut self, place: Place, ask: Ask<'_>, reply: &mut ReplyWriter<'_>) -> Done {
        let Place { db, ticket, .. } = place;
        let about = match ask {
            Ask::Acl(ask) => {
                let number = if db == Db::STRONG { place.strong_db.number() } else { db.number() };
                return self.acl((number, ticket), ask, reply);
            }
            Ask::ClientInfo => Errand::ClientInfo.into(),
            Ask::ClientKill(kill) => Errand::ClientKill(kill.into_owned()).into(),
            Ask::ClientUnblock { id, with_error } => {
                About::Unblock(id as u64, if with_error { Ending::Error } else { Ending::Timeout })
            }
            Ask::ClientList(list) => {
                let ids = list.ids.iter().filter_map(integer).map(|id| id as u64);
                Errand::ClientList(ids.collect(), list.kind).into()
            }
            Ask::ClientTracking(track) => {
                if track.is_some() && db != Db::STRONG {
                    self.numbering.on_refusal(self.now.mono);
                }
                Errand::Tracking(track.map(Into::into)).into()
            }
            Ask::ConfigRewrite if self.observer.settings.has_file => Errand::ConfigRewrite.into(),
            Ask::Failover(Failover::Abort) => About::FailoverAbort,
            Ask::Failover(Failover::Begin { to, timeout }) => About::Failover(
                to.map_or(Target::Any, |(host, port)| Target::at(host, port)),
                timeout,
            ),
            Ask::Shards { json } => About::Shards { json },
            Ask::ShardsRecover => About::ShardsRecover,
            Ask::Members { json } => About::Members { json },
            Ask::MembersChange(words) => {
                let words: Vec<String> =
                    words.iter().map(|word| String::from_utf8_lossy(word).into()).collect();
                match Change::parse(&words) {
                    Ok(change) => About::MembersChange(change),
                    Err(why) => return fail(format_args!("ERR {why}"), reply),
                }
            }
            Ask::MemoryDoctor => About::MemoryDoctor,
            Ask::MemoryStats => About::MemoryStats,
            Ask::Monitor => Errand::Monitor.into(),
            Ask::Shutdown => About::Shutdown,
            Ask::Sleep(span) => Errand::Sleep(span, Delayed::Ok).into(),
            Ask::StrongDatabases(_)
                if db != Db::STRONG || matches!(place.strong_db.number(), 1 | 2) =>
            {
                return fail(IN_SWITCHED_DATABASE, reply);
            }
            Ask::StrongDatabases(all) => About::StrongDatabases(all),
            Ask::WaitAof { local, replicas, timeout } => {
                Errand::Wait(Wanted { wrote: *self.wrote, local: Some(local), replicas, timeout })
                    .into()
            }
            Ask::ConfigSet(pairs) => return self.set_parameters(ticket, pairs, reply),
            Ask::MemoryUsage(key) => {
                self.usage(place, key, reply);
                let wait = self.replica.group_commit.wait_for_key(db, key);
                return Done::Now(wait.map(Wait::Durable));
            }
            other => {
                self.answer(other, reply);
                return Done::Now(None);
            }
        };
        self.inquire_alone(ticket, about)
    }

    /// Answers the requests that involve no other connection.
    fn answer(&mut self, ask: Ask<'_>, reply: &mut ReplyWriter<'_>) {
        let observer = &mut *self.observer;
        match ask {
            Ask::ConfigGet(patterns) => self.parameters().show(patterns, reply),
            Ask::ConfigResetStat => {
                observer.reset();
                let expired = self.strong.expired + self.removal.removed().expired;
                self.stats.reset(expired);
                self.stats.cross_slot = CrossSlot::new(self.now.mono, self.setup.slots);
                self.strong.lua.crossings = Crossings::new();
                self.capacity.eviction.evicted = 0;
                reply.ok();
            }
            Ask::ConfigRewrite => reply.error("ERR The server is running without a config file"),
            Ask::LatencyDoctor => reply.lines(&observer.latency.diagnose(&observer.settings)),
            Ask::LatencyHistory(event) => observer.latency.show_history(event, reply),
            Ask::LatencyLatest => observer.latency.show_latest(reply),
            Ask::LatencyReset(events) => {
                let named = |name: &[u8]| events.is_empty() || events.iter().any(|e| e == name);
                reply.integer(observer.latency.reset(named) as i64);
            }
            Ask::Rewrite => self.rewrite(reply),
            Ask::SlowLogGet(count) => observer.slow_log.show(count, reply),
            Ask::SlowLogLen => reply.integer(observer.slow_log.len() as i64),
            Ask::SlowLogReset => {
                observer.slow_log.reset();
                reply.ok();
            }
            other => unreachable!("{other:?} needs the whole node"),
        }
    }

    fn set_parameters(
        &mut self,
        ticket: Ticket,
        pairs: Args<'_>,
        reply: &mut ReplyWriter<'_>,
    ) -> Done {
        let before = (self.observer.settings, self.observer.tuning.clone());
        let password = match self.parameters().set(pairs) {
            Ok(password) => password,
            Err(wrong) => return fail(wrong, reply),
        };
        let events = Some(self.observer.settings.events).filter(|new| *new != before.0.events);
        if (events.is_some() || password.is_some()) && self.has_several_shards() {
            (self.observer.settings, self.observer.tuning) = before;
            return match events {
                // The first shard may refuse these parameters, so they can't be set together with others.
                _ if pairs.len() > 2 => fail(NOT_ALONE, reply),
                Some(new) => self.inquire_alone(ticket, About::Change(keeper::Change::Events(new))),
                None => self.set_password(ticket, password.unwrap_or_default(), reply),
            };
        }
        if let Some(Answer::Error(error)) = events.map(|events| self.keeper().set_events(events)) {
            (self.observer.settings, self.observer.tuning) = before;
            return fail(error, reply);
        }
        self.capacity.eviction.is_asked = true;
        self.observer.slow_log.trim(&self.observer.settings);
        let limits = |settings: &Settings| settings.applied_to(&self.setup.limits);
        let has_new_limits = limits(&self.observer.settings) != limits(&before.0);
        if has_new_limits {
            self.inquire(ticket, About::NewLimits);
        }
        if let Some(password) = password {
            return self.set_password(ticket, password, reply);
        } else if events.is_some() {
            // The leader must have the new `notify-keyspace-events` before the client's next write.
            return self.inquire_alone(ticket, Errand::Replicated(Answer::Ok));
        } else if has_new_limits {
            // The client's next request waits, so that the new limits apply to it.
            return self.inquire_alone(ticket, Errand::Sleep(Millis(0), Delayed::Ok));
        }
        reply.ok();
        Done::Now(None)
    }

    const fn parameters(&mut self) -> Parameters<'_> {
        let Observer { settings, tuning, .. } = self.observer;
        Parameters { settings, tuning, address: self.client_info.addresses.to }
    }

    /// Runs MEMORY USAGE.
    fn usage(&self, place: Place, key: &[u8], reply: &mut ReplyWriter<'_>) {
        let held = self.replica.store.held((place.db, place.strong_db), key);
        match held.filter(|record| record.visible(self.now.wall_ms).is_some()) {
            Some(record) => reply.integer((record.encoded_size() + RECORD_COST) as i64),
            None => reply.null(),
        }
    }

    /// BGREWRITEAOF: writes a checkpoint, which replaces the log before it.
    fn rewrite(&mut self, reply: &mut ReplyWriter<'_>) {
        if self.checkpoint.has_no_room {
            reply.error(NO_ROOM_TO_SAVE);
        } else if self.checkpoint.is_idle() {
            self.checkpoint.want();
            reply.simple("Background append only file rewriting started");
        } else {
            reply.error("ERR Background append only file rewriting already in progress");
        }
    }
}
