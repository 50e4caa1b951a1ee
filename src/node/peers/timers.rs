//! The timers of links between members: dialing, heartbeats, periodic repair and silence.

use crate::{
    LinkId,
    ctx::Exchange,
    links::Links,
    peers::{Dialing, Peers, Service, clock},
    wire::Frame,
};
use base::{
    limits::Timing,
    probe::{Hook, reached},
    record::NodeId,
    time::{Earliest, Instant, Millis, Now},
};
use log::Seq;

/// What the timers of a peer leave to the node.
pub(crate) enum Due {
    Nothing,
    /// The driver is to connect.
    Dial,
    /// It has not connected in time.
    GaveUp,
    /// This link is to be closed.
    Silent(LinkId),
    /// The link is live. The peer `is_pinged` now, and a repair pass is due if `repairs`.
    Talk {
        link: LinkId,
        is_pinged: bool,
        repairs: bool,
    },
}

impl Peers {
    /// Peers that are due by this time are pinged together with those that are due now. So an idle node
    /// wakes up once per heartbeat, however many peers it has.
    pub(crate) fn pings_until(&self, now: Instant, timing: &Timing) -> Instant {
        let is_due = self.iter().any(|peer| peer.ping_at <= now);
        now + Millis(if is_due { timing.heartbeat.0 / 2 } else { 0 })
    }

    pub(crate) fn note_timers(&self, links: &Links, timing: &Timing, due: &mut Earliest) {
        for peer in self.iter() {
            match peer.dialing {
                Dialing::Waiting { until } | Dialing::Connecting { until } => due.add(until),
                Dialing::Connected { link } => {
                    let heard = links.peer(link).map_or(Instant::ZERO, |link| link.heard);
                    due.add(heard + timing.silence);
                    due.add(peer.ping_at);
                    if peer.repair.is_idle() {
                        due.add(peer.repair_at);
                    }
                }
            }
        }
        for link in links.accepted.iter().filter_map(|link| links.peer(*link)) {
            due.add(link.heard + timing.silence);
        }

        if self.service != Service::Full {
            due.maybe(self.relays.oldest().map(|since| since + timing.request));
        }
    }

    /// A node leads nothing while its clock is wrong.
    pub(crate) fn check_clock(&mut self, now: Now) {
        let Some(wrong) = self.clock.poll(now.mono) else { return };
        if wrong {
            reached(Hook::ClockWrong);
            tracing::warn!(
                "the clock of this node is {}; set it right. Until then this node leaves leading to \
                 the others, and refuses writes in databases 1 and 2",
                self.clock.error()
            );
        } else {
            tracing::info!("the clock of this node agrees with a majority again");
        }
    }
}

impl Exchange<'_> {
    /// Does what is due for a peer. It is pinged if that is due by `pings`, after the `position` of this
    /// node's log. A node that `is_apart` dials nobody.
    pub(crate) fn run_timers(
        &mut self,
        id: NodeId,
        pings: Instant,
        position: Seq,
        is_apart: bool,
    ) -> Due {
        let (now, timing) = (self.now, &self.setup.timing);
        let Some(peer) = self.peers.get_mut(id) else { return Due::Nothing };
        let link = match peer.dialing {
            Dialing::Connected { link } => link,
            Dialing::Waiting { until } | Dialing::Connecting { until } if until > now.mono => {
                return Due::Nothing;
            }
            Dialing::Waiting { .. } if is_apart => {
                self.on_unreachable(id);
                return Due::Nothing;
            }
            Dialing::Waiting { .. } => {
                peer.dialing = Dialing::Connecting { until: now.mono + timing.dial };
                return Due::Dial;
            }
            Dialing::Connecting { .. } => {
                self.on_dial_failed(id);
                return Due::GaveUp;
            }
        };
        let signed = self.links.peer_mut(link).map(|open| (open.last_sign(now.mono), open));
        let Some((_, open)) = signed.filter(|(sign, _)| *sign + timing.silence > now.mono) else {
            reached(Hook::PeerSilent);
            tracing::info!(peer = %self.members.name(id), "peer silent: closing the connection");
            return Due::Silent(link);
        };
        if !open.is_live() {
            // The peer has not answered the hello, so only silence matters.
            peer.ping_at = now.mono + timing.heartbeat;
            peer.repair_at = peer.repair_at.max(peer.ping_at);
            return Due::Nothing;
        }
        peer.heard = open.heard;
        let is_pinged = peer.ping_at <= pings;
        if is_pinged {
            peer.ping_at = now.mono + timing.heartbeat;
            peer.logs.tell_asked(position, open.out.tail());
            self.links.say(link, &Frame::Ping { asked_ms: clock::millis(now.mono) });
        }
        Due::Talk { link, is_pinged, repairs: peer.repair.is_idle() && peer.repair_at <= now.mono }
    }

    /// The driver could not connect to a peer.
    pub(crate) fn on_dial_failed(&mut self, id: NodeId) {
        if let Some(peer) = self.peers.get_mut(id)
            && matches!(peer.dialing, Dialing::Connecting { .. })
        {
            peer.logs.heard = true;
            self.on_unreachable(id);
        }
    }

    /// A peer could not be connected: what its clock showed is out of date.
    pub(crate) fn on_unreachable(&mut self, id: NodeId) {
        self.peers.clock.forget(self.now.mono, id);
        if let Some(peer) = self.peers.get_mut(id) {
            peer.callers.on_no_answer();
            peer.on_link_lost(self.now, &self.setup.timing, self.rng);
        }
    }
}
