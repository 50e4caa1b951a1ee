//! The two links with one other member, and the frames that go into them at the end of the turn.
//!
//! The side that has dialed a link sends requests on it, and the other side only responds.

use crate::{Backoff, DialStep, Dialer, LinkId, wire::Frame};
use base::{limits::Timing, rng::Rng, time::Instant};

#[derive(Clone, Debug, Hash)]
pub struct LinkPair {
    dialer: Dialer<LinkId>,
    backoff: Backoff,
    /// Whether the member has answered the hello on the dialed link.
    is_live: bool,
    /// When bytes last arrived on the dialed link, as of the last heartbeat.
    alive_at: Instant,
    ping_at: Instant,
    /// The link that the member has dialed, once its hello is accepted.
    accepted: Option<LinkId>,
    /// Encoded frames for the dialed link, and for the accepted one.
    requests: Vec<u8>,
    responses: Vec<u8>,
}

/// The link that this node dials.
impl LinkPair {
    #[must_use]
    pub fn new(now: Instant) -> Self {
        Self {
            dialer: Dialer::new(now),
            backoff: Backoff::default(),
            is_live: false,
            alive_at: now,
            ping_at: now,
            accepted: None,
            requests: Vec::new(),
            responses: Vec::new(),
        }
    }

    /// See [`Dialer::poll`].
    pub fn poll_dial(&mut self, now: Instant) -> DialStep<'_, LinkId> {
        self.dialer.poll(now)
    }

    /// Returns when to call [`LinkPair::poll_dial`] or, while connected, [`LinkPair::poll_ping`].
    #[must_use]
    pub fn poll_timeout(&self) -> Instant {
        self.dialer.poll_timeout().unwrap_or(self.ping_at)
    }

    /// Records that the driver is connecting, and has time until `deadline`.
    pub fn handle_dialing(&mut self, deadline: Instant) {
        self.dialer.handle_dialing(deadline);
    }

    /// Adopts a newly opened link, in place of the current one if there is one.
    pub fn handle_open(&mut self, link: LinkId) {
        self.dialer.handle_open(link);
        self.is_live = false;
        self.requests.clear();
    }

    /// Records that the member has answered the hello. A ping is due at once.
    pub const fn handle_welcome(&mut self, now: Instant) {
        self.is_live = true;
        self.ping_at = now;
    }

    /// Records that the member answers on the dialed link, so that the next pause between dials is short.
    pub const fn handle_answer(&mut self) {
        self.backoff.reset();
    }

    /// Schedules the next attempt, after the link has closed or could not be opened.
    pub fn handle_lost(&mut self, now: Instant, timing: &Timing, rng: &mut Rng) {
        self.dialer.retry_at(now + self.backoff.handle_failure(timing, rng));
        self.is_live = false;
        self.requests.clear();
    }

    /// Skips the pause before the next dial, because the member is known to be alive.
    pub fn hurry(&mut self, now: Instant) {
        self.dialer.hurry(now);
    }

    /// Abandons the current attempt, if any, because the member has another address. An open link stays.
    pub fn redial(&mut self, now: Instant) {
        if self.dialed().is_none() {
            self.dialer.retry_at(now);
        }
    }

    /// Returns whether to send a ping now, which is when one is due by the time `due`. The next one is then due at
    /// `next`. A link that is not live is not pinged. `alive_at` is when bytes last arrived on the link.
    pub fn poll_ping(&mut self, due: Instant, next: Instant, alive_at: Instant) -> bool {
        let is_due = self.ping_at <= due;
        if is_due || !self.is_live {
            self.ping_at = next;
        }
        if self.is_live {
            self.alive_at = alive_at;
        }
        is_due && self.is_live
    }

    #[must_use]
    pub const fn ping_at(&self) -> Instant {
        self.ping_at
    }

    #[must_use]
    pub const fn alive_at(&self) -> Instant {
        self.alive_at
    }

    #[must_use]
    pub const fn is_connecting(&self) -> bool {
        self.dialer.is_connecting()
    }

    /// Returns the link that this node has dialed, if it is open.
    #[must_use]
    pub const fn dialed(&self) -> Option<LinkId> {
        self.dialer.connection().copied()
    }

    /// Whether the dialed link is open, and the member has answered its hello.
    #[must_use]
    pub const fn is_live(&self) -> bool {
        self.is_live
    }

    /// Queues a request, if the dialed link is live.
    #[inline]
    pub fn request(&mut self, frame: &Frame<'_>) {
        if self.is_live {
            frame.encode(&mut self.requests);
        }
    }

    /// Returns the queued requests, to append encoded frames or to move them into the link.
    pub const fn requests(&mut self) -> &mut Vec<u8> {
        &mut self.requests
    }
}

/// The link that the member dials.
impl LinkPair {
    #[must_use]
    pub const fn accepted(&self) -> Option<LinkId> {
        self.accepted
    }

    /// Sets or forgets the link, and returns the previous one.
    pub const fn replace_accepted(&mut self, link: Option<LinkId>) -> Option<LinkId> {
        std::mem::replace(&mut self.accepted, link)
    }

    /// Queues a response, if there is a link for it.
    #[inline]
    pub fn respond(&mut self, frame: &Frame<'_>) {
        if self.accepted.is_some() {
            frame.encode(&mut self.responses);
        }
    }

    /// Like [`LinkPair::requests`], for responses.
    pub const fn responses(&mut self) -> &mut Vec<u8> {
        &mut self.responses
    }
}
