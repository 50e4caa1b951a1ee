//! The node's timers: dialing, heartbeats and periodic repair, silent peers, and clients that don't
//! read their replies.
//!
//! Only the last kind of client has a timer, so the next one is found by a look at a short list.

use crate::{
    Action, LinkId, Node,
    conn::Connection,
    links::{End, Side},
    peers::{Dialing, Service, clock, repair::RepairPass},
    wire::Frame,
};
use base::{
    members::Votes,
    probe::{Hook, reached},
    record::NodeId,
    time::{Earliest, Instant, Millis, Now},
};

/// How often a client that does not read is looked at.
const WATCH: Millis = Millis(1000);

/// A client whose requests wait because it does not read its replies.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Watch {
    pub(crate) link: LinkId,
    /// The result of [`passed`] at the last look, and since when it is the same.
    pub(crate) passed: u64,
    pub(crate) since: Instant,
    pub(crate) look_at: Instant,
}

impl Watch {
    pub(crate) fn new(now: Now, link: LinkId, connection: &Connection) -> Self {
        let passed = passed(connection);
        Self { link, passed, since: now.mono, look_at: now.mono + WATCH }
    }
}

/// Bytes of replies that a client has read and of requests that it has sent: while the sum grows, the
/// client is alive.
fn passed(connection: &Connection) -> u64 {
    connection.written() + connection.unparsed() as u64
}

/// What is due for a peer.
enum Due {
    Nothing,
    Dial,
    GiveUp,
    Silent(LinkId),
    Talk(LinkId),
}

impl Node {
    pub(crate) fn run_timers(&mut self, now: Now) {
        // Peers that are due soon are pinged together with those that are due now. So an idle node wakes
        // up once per heartbeat, however many peers it has.
        let due = self.peers.iter().any(|peer| peer.ping_at <= now.mono);
        let early = Millis(if due { self.timing.heartbeat.0 / 2 } else { 0 });
        for id in self.members.peers().collect::<Votes>().iter(self.peers.ids) {
            self.run_peer_timers(now, id, now.mono + early);
        }
        // A peer's link may be silent because this node does not read from it, while answers wait for
        // a slow link. `last_sign` takes that into account.
        let (links, silence) = (&mut self.links, self.timing.silence);
        let silent = |link: &LinkId| {
            let sign = links.peer_mut(*link).map(|open| open.last_sign(now.mono));
            sign.is_some_and(|sign| sign + silence <= now.mono)
        };
        let silent: Vec<LinkId> = self.accepted.iter().copied().filter(silent).collect();
        for link in silent {
            tracing::debug!(link = link.0, "node connection closed: nothing was heard on it");
            self.close(now, link);
        }
        self.run_watch(now);
        self.close_strangers(now);
        self.check_clock(now);
        self.look_for_pauses(now);
        if self.draining.is_some_and(|until| until <= now.mono) {
            self.overdue = true;
        }
    }

    /// A node leads nothing while its clock is wrong.
    fn check_clock(&mut self, now: Now) {
        let Some(wrong) = self.peers.clock.poll(now.mono) else { return };
        if wrong {
            reached(Hook::ClockWrong);
            tracing::warn!(
                "the clock of this node is {}; set it right. Until then this node leaves leading to \
                 the others, and refuses writes in databases 1 and 2",
                self.peers.clock.error()
            );
        } else {
            tracing::info!("the clock of this node agrees with a majority again");
        }
    }

    /// The next time that [`Node::run_timers`] has something to do. Asked after each turn.
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let mut due = Earliest::NONE;
        for peer in self.peers.iter() {
            match peer.dialing {
                Dialing::Waiting { until } | Dialing::Connecting { until } => due.add(until),
                Dialing::Connected { link } => {
                    let heard = self.links.peer(link).map_or(Instant::ZERO, |link| link.heard);
                    due.add(heard + self.timing.silence);
                    due.add(peer.ping_at);
                    if peer.repair.is_idle() {
                        due.add(peer.repair_at);
                    }
                }
            }
        }
        for link in self.accepted.iter().filter_map(|link| self.links.peer(*link)) {
            due.add(link.heard + self.timing.silence);
        }
        self.slow_readers.iter().for_each(|watched| due.add(watched.look_at));
        due.maybe(self.draining.filter(|_| !self.overdue));
        due.maybe(self.next_look());
        due.maybe(self.hearing.until);
        due.maybe(self.membership.due_at);
        if self.peers.service != Service::Full {
            due.maybe(self.peers.relays.oldest().map(|since| since + self.timing.request));
        }
        due.maybe(self.strong.next_timer());
        due.maybe(self.quorum.next_deadline());
        due.maybe(self.waits.next_timer());
        due.maybe(self.locates.next_timer());
        due.maybe(self.removal.next_timer());
        due.maybe(self.sleeps.next_timer());
        due.maybe(self.strangers.next_timer());
        due.maybe(self.accounts.admission.next_timer());
        due.maybe(self.capacity.eviction.due_at);
        due.get()
    }

    /// Whether this node dials nobody.
    pub(crate) fn is_apart(&self) -> bool {
        self.capacity.disk.is_cut_off || self.is_removed() || self.peers.standing.is_copy()
    }

    /// Does what is due for a peer. It is pinged if that is due by `pings`.
    fn run_peer_timers(&mut self, now: Now, id: NodeId, pings: Instant) {
        let (timing, is_apart) = (self.timing, self.is_apart());
        let Some(peer) = self.peers.get_mut(id) else { return };
        let due = match peer.dialing {
            Dialing::Waiting { until } if until <= now.mono => Due::Dial,
            Dialing::Connecting { until } if until <= now.mono => Due::GiveUp,
            Dialing::Waiting { .. } | Dialing::Connecting { .. } => Due::Nothing,
            Dialing::Connected { link } => {
                let sign = self.links.peer_mut(link).map(|open| open.last_sign(now.mono));
                match sign {
                    Some(sign) if sign + timing.silence > now.mono => Due::Talk(link),
                    Some(_) | None => Due::Silent(link),
                }
            }
        };
        if matches!(due, Due::GiveUp | Due::Silent(_)) {
            self.accounts.admission.on_silence();
        }
        match due {
            Due::Nothing => {}
            Due::Dial if is_apart => self.on_unreachable(now, id),
            Due::Dial => {
                peer.dialing = Dialing::Connecting { until: now.mono + timing.dial };
                self.actions.push_back(Action::Dial(id));
            }
            Due::GiveUp => {
                peer.logs.heard = true;
                self.on_unreachable(now, id);
            }
            Due::Silent(link) => {
                reached(Hook::PeerSilent);
                tracing::info!(peer = %self.members.name(id), "peer silent: closing the connection");
                self.close(now, link);
            }
            Due::Talk(link) => self.talk(now, id, link, pings),
        }
    }

    /// Heartbeat and periodic repair on a live link.
    fn talk(&mut self, now: Now, id: NodeId, link: LinkId, pings: Instant) {
        let position = self.position();
        let (Some(peer), Some(open)) = (self.peers.get_mut(id), self.links.peer_mut(link)) else {
            return;
        };
        if !matches!(open.side, Side::Dialed { live: true, .. }) {
            // The peer has not answered the hello, so only silence matters.
            peer.ping_at = now.mono + self.timing.heartbeat;
            peer.repair_at = peer.repair_at.max(peer.ping_at);
            return;
        }
        peer.heard = open.heard;
        let repair_passes = peer.repair.is_idle() && peer.repair_at <= now.mono;
        if peer.ping_at <= pings {
            peer.ping_at = now.mono + self.timing.heartbeat;
            peer.logs.tell_asked(position, open.out.tail());
            Frame::Ping { asked_ms: clock::millis(now.mono) }.encode(open.out.tail());
            self.links.mark_dirty(link);
            self.look_at_watermark(now);
            self.tell_watermark(id, link, false);
        }
        if repair_passes {
            self.start_repair(now, id, link);
        }
    }

    /// Begins a repair pass towards a peer, on this node's live link to it.
    pub(crate) fn start_repair(&mut self, now: Now, id: NodeId, link: LinkId) {
        let jitter = Millis(self.rng.below(self.timing.repair.0 / 4 + 1));
        self.tell_watermark(id, link, true);
        let (Some(peer), Some(open)) = (self.peers.get_mut(id), self.links.peer_mut(link)) else {
            return;
        };
        peer.repair_at = now.mono + self.timing.repair + jitter;
        peer.repair.start(RepairPass {
            store: &self.replica.store,
            span: self.limits.repair_span,
            offer_size: self.limits.offer_size,
            out: open.out.tail(),
        });
        self.links.mark_dirty(link);
    }

    /// Watches a client whose requests wait until it reads its replies.
    pub(crate) fn watch(&mut self, now: Now, link: LinkId) {
        if let Some(End::Client { connection, .. }) = self.links.end(link)
            && connection.may_stall()
            && self.slow_readers.iter().all(|watched| watched.link != link)
        {
            reached(Hook::ClientPaused);
            self.slow_readers.push(Watch::new(now, link, connection));
        }
    }

    /// Closes clients that have read nothing for too long.
    fn run_watch(&mut self, now: Now) {
        let mut stalled = Vec::new();
        let (links, patience) = (&self.links, self.limits.output_stall);
        self.slow_readers.retain_mut(|watch| {
            let Some(End::Client { connection, .. }) = links.end(watch.link) else { return false };
            if watch.look_at > now.mono {
                return true;
            }
            watch.look_at = now.mono + WATCH.min(patience);
            if passed(connection) != watch.passed || connection.output().is_empty() {
                (watch.passed, watch.since) = (passed(connection), now.mono);
            } else if watch.since + patience <= now.mono {
                stalled.push(watch.link);
            }
            connection.may_stall()
        });
        for link in stalled {
            tracing::warn!(link = link.0, "client closed: it does not read its replies");
            self.stats.stalled += 1;
            self.close(now, link);
        }
    }

    pub(crate) fn tick(&mut self, now: Now) {
        self.log_obstacle(now);
        self.log_reach(now);
        self.run_horizon(now);

        if self.quorum.next_deadline().is_some_and(|deadline| deadline <= now.mono) {
            let refusal = self.recovery.refusal(&self.peers, "no majority answered in time");
            let (quorum, mut ctx) = self.quorum(now);
            quorum.expire(&mut ctx, &refusal);
        }
    }
}
