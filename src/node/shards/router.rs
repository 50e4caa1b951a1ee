//! The clients whose requests are relayed to shard leaders: when their next round starts, and when their requests time
//! out.

use super::{caches::Caches, message::Question, relays::Relays, scatter::Scatter, ways::Ways};
use crate::{
    LinkId,
    client::listeners::Trackers,
    strong::{Engine, Response},
};
use base::{
    limits::{Limits, Timing},
    probe::{Flaw, flawed},
    proto::Style,
    rng::Rng,
    shards::{Owners, ShardId},
    slot::Slot,
    time::{Earliest, Instant, Millis},
};
use data::tx::Extent;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
};

/// The pause before requests that a shard has refused are sent again, unless a new ownership hint arrives first.
const RETRY: Millis = Millis(5);

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Router {
    errands: BTreeMap<LinkId, Errand>,
    /// Clients whose next round can start.
    runnable: VecDeque<LinkId>,
    /// Clients that wait for an ownership hint, or for a leader.
    stalled: BTreeSet<LinkId>,
    /// Clients with a write in doubt on the link to this node's own shard. Their later requests take that link too, so
    /// that the write can't overtake them.
    doubted: BTreeSet<LinkId>,
    /// The last time at which a node was busy. The timeout of requests that no shard has accepted counts from then.
    busy_at: Instant,
    /// No client has a timer before this time.
    pub(super) due_at: Option<Instant>,
}

#[derive(Clone, Debug, Hash)]
struct Errand {
    scatter: Scatter,
    /// Since when the client has had no reply. `None` between attempts, and while the client is blocked at a leader.
    since: Option<Instant>,
    is_parked: bool,
    /// When the current round started.
    sent_at: Instant,
    /// Whether a shard has answered a request in this round.
    has_progress: bool,
    retry_at: Option<Instant>,
}

/// Returns the address at which a client has reached this node.
pub(super) type Reached<'a> = &'a dyn Fn(LinkId) -> IpAddr;

/// What the router needs to know of the clients: the address that each has reached, and their key tracking.
type Clients<'a> = (Reached<'a>, &'a Trackers);

/// The parts of the node that the router borrows.
pub(super) struct Bench<'a> {
    pub(super) now: Instant,
    pub(super) me: ShardId,
    pub(super) owners: &'a Owners,
    pub(super) relays: &'a mut Relays,
    pub(super) caches: &'a mut Caches,
    pub(super) strong: &'a mut Engine,
    pub(super) rng: &'a mut Rng,
    pub(super) limits: &'a Limits,
    pub(super) timing: &'a Timing,
}

macro_rules! ways {
    ($bench:ident) => {
        Ways {
            now: $bench.now,
            patience: $bench.timing.request,
            owners: $bench.owners,
            relays: $bench.relays,
            me: $bench.me,
        }
    };
}

impl Router {
    pub(super) fn is_empty(&self) -> bool {
        self.errands.is_empty()
    }

    pub(super) const fn postpone(&mut self, now: Instant) {
        self.busy_at = now;
    }

    /// Retries the stalled clients, because there are new ownership hints or a leader was found.
    pub(super) fn on_news(&mut self) {
        self.runnable.extend(std::mem::take(&mut self.stalled));
    }

    /// Drops the requests of a client that has disconnected. Those in flight may still take effect.
    pub(super) fn forget(&mut self, client: LinkId, relays: &mut Relays) {
        self.stalled.remove(&client);
        self.doubted.remove(&client);
        for part in self.errands.remove(&client).into_iter().flat_map(|errand| errand.scatter.parts)
        {
            relays.entry(part.shard).and_modify(|relay| relay.cancel(part.number));
        }
    }

    /// Handles [`super::relay::Event::Said`].
    pub(super) fn on_said(
        &mut self,
        bench: &mut Bench<'_>,
        (client, shard, number): (LinkId, ShardId, u64),
        said: Option<Response>,
    ) {
        let (now, Some(errand)) = (bench.now, self.errands.get_mut(&client)) else { return };
        if let Some(Response::Blocked(memo)) = &said {
            (errand.since, errand.is_parked) = (None, true);
            return bench.strong.handle_routed_block(now, client, Some(memo));
        } else if std::mem::take(&mut errand.is_parked) {
            errand.since = Some(now);
            self.due_at = Earliest::of(self.due_at, Some(now + bench.timing.request));
            bench.strong.handle_routed_block(now, client, None);
        }
        let Some((said, routed)) = said.zip(bench.strong.routed(client, now)) else { return };
        let Some(part) = errand.scatter.take_part(shard, number) else { return };
        let (writes, reads) = part.writes_and_reads(&routed.batch.requests);
        let is_answered = match said {
            Response::Replies(replies) => {
                errand.scatter.on_replies(&part, &replies);
                if shard == bench.me {
                    self.doubted.remove(&client);
                }
                !replies.is_empty()
            }
            _ => {
                errand.scatter.on_unknown(&part, &routed.batch.requests);
                true
            }
        };
        if is_answered {
            (errand.since, errand.has_progress) = (Some(now), true);
        } else if errand.sent_at + bench.timing.silence < now {
            // The requests have waited for a leader that has been lost. The search for the next one gets its full time.
            errand.since = errand.since.max(Some(now.before(bench.timing.silence)));
        }
        if is_answered && writes && shard != bench.me {
            let state = bench.relays.get(&shard).and_then(|relay| relay.state.as_ref());
            bench.strong.handle_routed_write(
                client,
                state.map(|state| state.role.spread).unwrap_or_default(),
            );
        }
        if is_answered && reads && !part.is_tracked {
            bench.strong.events_mut().on_relayed(client);
        }
        if (errand.scatter.parts.is_empty() || flawed(Flaw::OverlapsRounds)) && errand.has_progress
        {
            self.runnable.push_back(client);
        } else if errand.scatter.parts.is_empty() {
            errand.retry_at = Some(now + RETRY);
            self.due_at = Earliest::of(self.due_at, errand.retry_at);
            self.stalled.insert(client);
        }
    }

    /// Starts the rounds that can start, and ends the attempts that have replies.
    pub(super) fn run(&mut self, bench: &mut Bench<'_>, clients: Clients<'_>) {
        if self.due_at.take_if(|due| *due <= bench.now).is_some() {
            self.run_timers(bench);
        }
        while let Some(client) = self.runnable.pop_front().or_else(|| bench.strong.poll_routed()) {
            self.go_on(bench, client, clients);
        }
    }

    fn go_on(&mut self, bench: &mut Bench<'_>, client: LinkId, (reached, trackers): Clients<'_>) {
        let Some(routed) = bench.strong.routed(client, bench.now) else { return };
        let (requests, ways) = (&routed.batch.requests, ways!(bench));
        let errand = self.errands.entry(client).or_insert_with(|| Errand {
            scatter: Scatter::new(&routed, &ways),
            since: Some(routed.since),
            is_parked: false,
            sent_at: bench.now,
            has_progress: false,
            retry_at: None,
        });
        if let Some(part) = errand.scatter.parts.first().filter(|_| !flawed(Flaw::OverlapsRounds)) {
            if routed.wait.is_some_and(|wait| wait.is_expired) {
                bench
                    .relays
                    .entry(part.shard)
                    .and_modify(|relay| relay.ask(&Question::EndWait { number: part.number }));
            }
            return;
        }
        let since = *errand.since.get_or_insert(bench.now);
        (errand.has_progress, errand.retry_at, errand.sent_at) = (false, None, bench.now);
        // A person typing into netcat could not follow a redirect.
        if requests.context.extent == Extent::Shard && requests.context.style != Style::Plain {
            errand.scatter.redirect(requests, |slot| moved(slot, &ways, reached(client)));
        }
        let mut replies = errand.scatter.take_replies(requests, bench.rng);
        if replies.is_none() {
            for (mut part, mut sent) in
                errand.scatter.next_round(requests, &ways, bench.limits.output_pause)
            {
                let Some(relay) = bench.relays.get_mut(&part.shard) else { continue };
                let to = (part.shard, part.shard == bench.me, &mut *relay);
                let what = (&mut sent, requests.context.reader.is_some());
                part.is_tracked = bench.caches.before_send((client, trackers), to, what);
                if let Some(number) = relay.send(client, &sent, routed.wait) {
                    part.number = number;
                    errand.scatter.parts.push(part);
                }
            }
            replies = errand
                .scatter
                .parts
                .is_empty()
                .then(|| errand.scatter.take_replies(requests, bench.rng))
                .flatten();
        }
        let Some(replies) = replies else {
            self.stalled.extend(errand.scatter.parts.is_empty().then_some(client));
            self.due_at = Earliest::of(self.due_at, Some(since + bench.timing.request));
            return;
        };
        let has_more = !errand.scatter.is_empty();
        errand.since = None;
        if !has_more {
            self.errands.remove(&client);
        }
        bench.strong.handle_routed_replies(
            bench.now,
            client,
            replies,
            has_more || self.doubted.contains(&client),
        );
    }

    fn run_timers(&mut self, bench: &mut Bench<'_>) {
        let (now, mut due) = (bench.now, Earliest::NONE);
        for (client, errand) in &mut self.errands {
            let (Some(since), Some(routed)) = (errand.since, bench.strong.routed(*client, now))
            else {
                continue;
            };
            let relays =
                errand.scatter.parts.iter().filter_map(|part| bench.relays.get(&part.shard));
            let earliest = since.max(self.busy_at) + bench.timing.request;
            let deadline = relays
                .map(|relay| relay.deadlines.of(since, bench.timing))
                .fold(earliest, Instant::max);
            if errand.retry_at.take_if(|at| *at <= now).is_some() && self.stalled.remove(client) {
                self.runnable.push_back(*client);
            }
            if now < deadline {
                // The deadline comes sooner if a leader is lost.
                due.add(deadline.min(earliest.max(now + bench.timing.heartbeat)));
                due.maybe(errand.retry_at);
                continue;
            }
            let (requests, parts) =
                (&routed.batch.requests, std::mem::take(&mut errand.scatter.parts));
            for part in &parts {
                bench.relays.entry(part.shard).and_modify(|relay| relay.cancel(part.number));
                if errand.scatter.on_unknown(part, requests) && part.shard == bench.me {
                    self.doubted.insert(*client);
                }
            }
            if !errand.scatter.give_up(requests, &ways!(bench), false) && parts.is_empty() {
                errand.scatter.give_up(requests, &ways!(bench), true);
            }
            errand.since = Some(now);
            self.runnable.push_back(*client);
        }
        self.due_at = due.get();
    }
}

/// Returns the `MOVED` error that sends a client of the cluster port to another shard. With `None` this node relays the
/// request.
fn moved(slot: Slot, ways: &Ways<'_>, reached: IpAddr) -> Option<String> {
    let owner = Some(ways.owners.of(slot.0).shard).filter(|owner| *owner != ways.me)?;
    let owner = if flawed(Flaw::RedirectsToFirst) { ShardId::FIRST } else { owner };
    let shard = ways.relays.get(&owner)?.for_clients()?;
    let contact = &shard.master()?.contact;
    Some(format!("MOVED {} {}:{}", slot.0, contact.host(reached), contact.address.port()))
}
