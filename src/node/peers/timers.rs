//! The timers of links between members: dialing, heartbeats, periodic repair and silence.

use crate::{
    Action, LinkId, Node,
    links::Side,
    peers::{Dialing, Service, clock, repair::RepairPass},
    wire::Frame,
};
use base::{
    members::Votes,
    probe::{Hook, reached},
    record::NodeId,
    time::{Earliest, Instant, Millis, Now},
};

/// What is due for a peer.
enum Due {
    Nothing,
    Dial,
    GiveUp,
    Silent(LinkId),
    Talk(LinkId),
}

impl Node {
    pub(crate) fn run_link_timers(&mut self, now: Now) {
        // Peers that are due soon are pinged together with those that are due now. So an idle node wakes
        // up once per heartbeat, however many peers it has.
        let due = self.peers.iter().any(|peer| peer.ping_at <= now.mono);
        let early = Millis(if due { self.setup.timing.heartbeat.0 / 2 } else { 0 });
        for id in self.members.peers().collect::<Votes>().iter(self.peers.ids) {
            self.run_peer_timers(now, id, now.mono + early);
        }
        // A peer's link may be silent because this node does not read from it, while answers wait for
        // a slow link. `last_sign` takes that into account.
        let (links, silence) = (&mut self.links.table, self.setup.timing.silence);
        let silent = |link: &LinkId| {
            let sign = links.get_mut(*link).map(|open| open.last_sign(now.mono));
            sign.is_some_and(|sign| sign + silence <= now.mono)
        };
        let silent: Vec<LinkId> = self.links.accepted.iter().copied().filter(silent).collect();
        for link in silent {
            tracing::debug!(link = link.0, "node connection closed: nothing was heard on it");
            self.close(now, link);
        }
    }

    pub(crate) fn note_link_timers(&self, due: &mut Earliest) {
        for peer in self.peers.iter() {
            match peer.dialing {
                Dialing::Waiting { until } | Dialing::Connecting { until } => due.add(until),
                Dialing::Connected { link } => {
                    let heard = self.links.peer(link).map_or(Instant::ZERO, |link| link.heard);
                    due.add(heard + self.setup.timing.silence);
                    due.add(peer.ping_at);
                    if peer.repair.is_idle() {
                        due.add(peer.repair_at);
                    }
                }
            }
        }
        for link in self.links.accepted.iter().filter_map(|link| self.links.peer(*link)) {
            due.add(link.heard + self.setup.timing.silence);
        }
        due.maybe(self.voting.hearing.until);
        due.maybe(self.membership.due_at);
        due.maybe(self.removal.next_timer());
        if self.peers.service != Service::Full {
            due.maybe(self.peers.relays.oldest().map(|since| since + self.setup.timing.request));
        }
    }

    /// A node leads nothing while its clock is wrong.
    pub(crate) fn check_clock(&mut self, now: Now) {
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

    /// Whether this node dials nobody.
    pub(crate) fn is_apart(&self) -> bool {
        self.capacity.disk.is_cut_off || self.is_removed() || self.peers.standing.is_copy()
    }

    /// Does what is due for a peer. It is pinged if that is due by `pings`.
    fn run_peer_timers(&mut self, now: Now, id: NodeId, pings: Instant) {
        let (timing, is_apart) = (self.setup.timing, self.is_apart());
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
            self.clients.accounts.admission.on_silence();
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
            peer.ping_at = now.mono + self.setup.timing.heartbeat;
            peer.repair_at = peer.repair_at.max(peer.ping_at);
            return;
        }
        peer.heard = open.heard;
        let repair_passes = peer.repair.is_idle() && peer.repair_at <= now.mono;
        if peer.ping_at <= pings {
            peer.ping_at = now.mono + self.setup.timing.heartbeat;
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
        let jitter = Millis(self.rng.below(self.setup.timing.repair.0 / 4 + 1));
        self.tell_watermark(id, link, true);
        let (Some(peer), Some(open)) = (self.peers.get_mut(id), self.links.peer_mut(link)) else {
            return;
        };
        peer.repair_at = now.mono + self.setup.timing.repair + jitter;
        peer.repair.start(RepairPass {
            store: &self.replica.store,
            span: self.setup.limits.repair_span,
            offer_size: self.setup.limits.offer_size,
            out: open.out.tail(),
        });
        self.links.mark_dirty(link);
    }
}
