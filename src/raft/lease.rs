//! Read leases (L15 and L17 to L19 in `docs/internals/read-leases.md`).
//!
//! The leader asks its followers to take part in no election for some time. While the promises of a quorum last, no
//! other leader can be elected, so the leader confirms its leadership without a message. [`Lease`] is the leader's
//! side, and [`Embargo`] that of every other member.
//!
//! Each member measures time on its own clock. The times in the messages are all on the leader's clock; a follower only
//! returns them, and compares them with each other.

use crate::{
    entry::Term,
    local::{Local, Timer},
    message::Body,
};
use base::{
    probe::{Mutant, planted},
    record::NodeId,
    time::{Instant, Millis},
};

/// The percentage of a promise's duration that the leader relies on. Clocks may be 10% fast or slow, and 80% on the
/// slowest clock still end before 100% on the fastest.
const RELIED_PERCENT: u64 = 80;
/// The leader asks for new promises at least this many times within the duration of one.
const RENEWALS: u64 = 4;

/// A leader's lease. All times are those at which a promise may run out, on the leader's clock.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Lease {
    /// The time up to which a quorum has promised.
    until: Timer,
    /// The time of the newest request. Promises up to `void` have been given up.
    asked: Timer,
    void: Timer,
}

impl Lease {
    /// Returns the time between heartbeats, each of which renews the lease.
    pub(crate) fn heartbeat(local: &Local) -> Millis {
        match local.lease {
            Millis(0) => local.config.heartbeat,
            Millis(duration) => local.config.heartbeat.min(Millis(duration.div_ceil(RENEWALS))),
        }
    }

    /// Whether the lease lasts beyond the arrival of all inputs so far.
    pub(crate) fn is_held(&self, local: &Local) -> bool {
        local.clock.0 < self.until.0
    }

    /// Returns a request for a promise. The lease counts from now, before any follower can have received the request.
    pub(crate) fn request(&mut self, local: &Local) -> Body {
        let percent = if planted(Mutant::LeaseWithoutMargin) { 100 } else { RELIED_PERCENT };
        let until = local.clock.0 + Millis(local.lease.0 * percent / 100);
        self.asked.0 = self.asked.0.max(until);
        Body::Lease { duration: local.lease, until }
    }

    pub(crate) fn was_asked(&self, until: Instant) -> bool {
        until <= self.asked.0
    }

    /// Records that a quorum has promised up to `until`. That counts only for a request since the lease last ended.
    pub(crate) fn extend(&mut self, until: Instant) {
        if until > self.void.0 || planted(Mutant::LatePromiseCounts) {
            self.until.0 = self.until.0.max(until);
        }
    }

    /// Ends the lease, and gives up all promises that have been requested so far, including those still in transit.
    pub(crate) fn end(&mut self) {
        (self.until, self.void) = (Timer::default(), self.asked);
    }

    /// Returns the message that frees an incarnation of a follower from all promises that have been requested so far,
    /// if there are any.
    pub(crate) fn release(&self, incarnation: u64) -> Option<Body> {
        (self.asked.0 > Instant::ZERO).then_some(Body::Release { incarnation, until: self.asked.0 })
    }
}

/// The time during which a member neither votes nor campaigns, because a leader may hold a lease.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Embargo {
    /// Covers this member's own promises, including those of its earlier incarnations.
    promised: Countdown,
    /// The newest request that this incarnation has answered: its term, and its time on that leader's clock.
    newest: (Term, Timer),
    /// Covers the promises of the members that a rescue has removed.
    rescued: Countdown,
}

/// A period that starts at the end of the turn. The time at which the turn began won't do: the process may have been
/// frozen since, and the message that causes the period may have been sent meanwhile.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Countdown {
    unstarted: Millis,
    until: Timer,
}

impl Countdown {
    fn add(&mut self, duration: Millis) {
        self.unstarted = self.unstarted.max(duration);
    }

    fn start(&mut self, clock: Instant) {
        self.until.0 = self.end(clock);
        self.unstarted = Millis(0);
    }

    fn end(self, clock: Instant) -> Instant {
        self.until.0.max(clock + self.unstarted)
    }
}

impl Embargo {
    /// Returns when the embargo ends, or `None` if it has ended by `clock`.
    pub(crate) fn end(&self, clock: Instant) -> Option<Instant> {
        Some(self.promised.end(clock).max(self.rescued.end(clock))).filter(|end| *end > clock)
    }

    pub(crate) fn end_turn(&mut self, clock: Instant) {
        self.promised.start(clock);
        self.rescued.start(clock);
    }

    /// Sets the longest promise that an earlier incarnation may have made just before it ended.
    pub(crate) const fn restore(&mut self, duration: Millis) {
        self.promised.unstarted = duration;
    }

    pub(crate) fn on_rescue(&mut self, longest_lease: Millis) {
        self.rescued.add(longest_lease);
    }

    /// Ends this member's promises, unless it has made one after the request `(term, until)`. Promises to the leaders
    /// of earlier terms end too, since their leases were over when the leader of `term` was elected.
    pub(crate) fn release(&mut self, term: Term, until: Instant) {
        if (self.newest.0, self.newest.1.0) <= (term, until) || planted(Mutant::LateReleaseCounts) {
            self.promised = Countdown::default();
        }
    }
}

/// Answers the leader's request for a promise. The answer is held until the duration is synced, so that a restart
/// finds it. A recovering member promises nothing, because it counts for no quorum.
pub(crate) fn promise(local: &mut Local, leader: NodeId, duration: Millis, until: Instant) {
    if local.is_recovering() {
        return;
    }
    let (embargo, term) = (&mut local.embargo, local.promise.term);
    embargo.promised.add(duration);
    if (embargo.newest.0, embargo.newest.1.0) < (term, until) {
        embargo.newest = (term, Timer(until));
    }
    if !planted(Mutant::PromiseNotStored) {
        local.promise.lease = local.promise.lease.max(duration);
        local.has_stored_lease = true;
    }
    local.send(leader, Body::Promised { until });
}
