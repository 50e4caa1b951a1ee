//! The timers of links between members: dialing, heartbeats, periodic repair and silence.

use crate::{
    LinkId,
    ctx::Exchange,
    peers::{Peers, Service, clock},
    wire::Frame,
};
use base::{
    limits::Timing,
    probe::{Hook, reached},
    record::NodeId,
    time::{Earliest, Instant, Millis, Now},
};
use log::Seq;
use net::{DialStep, Links};

/// What the node has to do after the timers of a peer have run.
pub(crate) enum Due {
    Nothing,
    /// The driver must connect to the peer.
    Dial,
    /// The driver has not connected in time.
    GaveUp,
    /// This link has been silent for too long, and must be closed.
    Silent(LinkId),
    /// The link is live. `is_pinged` is whether a ping was just sent, and `repairs` whether a repair pass is due.
    Talk {
        link: LinkId,
        is_pinged: bool,
        repairs: bool,
    },
}

impl Peers {
    /// Returns the time up to which upcoming pings are sent early, together with those that are due now. So an idle
    /// node wakes up once per heartbeat, however many peers it has.
    pub(crate) fn pings_until(&self, now: Instant, timing: &Timing) -> Instant {
        let is_due = self.iter().any(|peer| peer.links.ping_at() <= now);
        now + Millis(if is_due { timing.heartbeat.0 / 2 } else { 0 })
    }

    pub(crate) fn note_timers(&self, links: &Links, timing: &Timing, due: &mut Earliest) {
        for peer in self.iter() {
            due.add(peer.links.poll_timeout());
            if let Some(link) = peer.links.dialed() {
                due.add(
                    links.peer(link).map_or(Instant::ZERO, |open| open.link.alive_at())
                        + timing.silence,
                );
                due.maybe(peer.stream.repair.is_idle().then_some(peer.stream.repair_at));
            }
        }
        due.maybe(links.poll_timeout(timing.silence));
        if self.service != Service::Full {
            due.maybe(self.relays.oldest().map(|since| since + timing.request));
        }
    }

    /// Updates whether this node's clock counts as wrong, and logs each change. A node avoids leading while its clock
    /// is wrong.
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
    /// Runs the timers of a peer. If a ping is due by the time `pings`, it is sent, preceded by the `position` of this
    /// node's log. If `is_apart` is set, the node stays disconnected and does not dial.
    pub(crate) fn run_timers(
        &mut self,
        id: NodeId,
        pings: Instant,
        position: Seq,
        is_apart: bool,
    ) -> Due {
        let (now, timing) = (self.now, &self.setup.timing);
        let Some(peer) = self.peers.get_mut(id) else { return Due::Nothing };
        let link = match peer.links.poll_dial(now.mono) {
            DialStep::Connected(link) => *link,
            DialStep::Wait(_) => return Due::Nothing,
            DialStep::Dial if is_apart => {
                self.on_unreachable(id);
                return Due::Nothing;
            }
            DialStep::Dial => {
                peer.links.handle_dialing(now.mono + timing.dial);
                return Due::Dial;
            }
            DialStep::TimedOut => {
                self.on_dial_failed(id);
                return Due::GaveUp;
            }
        };
        let alive = self
            .links
            .peer_mut(link)
            .and_then(|open| (!open.link.poll_silent(now.mono, timing.silence)).then_some(open));
        let Some(open) = alive else {
            reached(Hook::PeerSilent);
            tracing::info!(peer = %self.members.name(id), "peer silent: closing the connection");
            return Due::Silent(link);
        };
        let next = now.mono + timing.heartbeat;
        let is_pinged = peer.links.poll_ping(pings, next, open.link.alive_at());
        if !open.is_live() {
            // The peer has not answered the hello, so only silence matters.
            peer.stream.repair_at = peer.stream.repair_at.max(next);
            return Due::Nothing;
        }
        if is_pinged {
            peer.logs.send_before_requests(position, open.link.queue());
            self.links.send(link, &Frame::Ping { asked_ms: clock::millis(now.mono) });
        }
        Due::Talk {
            link,
            is_pinged,
            repairs: peer.stream.repair.is_idle() && peer.stream.repair_at <= now.mono,
        }
    }

    /// Handles the driver's failure to connect to a peer.
    pub(crate) fn on_dial_failed(&mut self, id: NodeId) {
        if let Some(peer) = self.peers.get_mut(id)
            && peer.links.is_connecting()
        {
            peer.logs.heard = true;
            self.on_unreachable(id);
        }
    }

    /// Handles an unreachable peer: forgets its outdated clock reading, and schedules the next dial.
    pub(crate) fn on_unreachable(&mut self, id: NodeId) {
        self.peers.clock.forget(self.now.mono, id);
        if let Some(peer) = self.peers.get_mut(id) {
            peer.callers.on_no_answer();
            peer.on_link_lost(self.now, &self.setup.timing, self.rng);
        }
    }
}
