//! A follower's read lease (L23 to L26 in `docs/internals/read-leases.md`). [`Grants`](crate::grants::Grants) is the
//! leader's side.
//!
//! While the lease lasts, no entry is committed anywhere before this follower has it. A request is identified by the
//! time at which it was sent, on the follower's clock; the leader only returns such times, and compares them.

use crate::{entry::Index, lease::RELIED_PERCENT, local::Local, message::Body, timer::Timer};
use base::{
    probe::{Mutant, planted},
    record::NodeId,
    time::{Instant, Millis},
};

/// A follower stops renewing its lease after this long without a read, so that writes no longer wait for it.
const IDLE: Millis = Millis(10_000);

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct FollowerLease {
    /// The newest request. Those up to `void` have been given up.
    asked: Instant,
    void: Instant,
    until: Instant,
    /// The lease is usable once the log matches the leader's up to this index.
    index: Index,
    wanted_until: Timer,
    /// When the lease was last renewed before it ran out, or else when it began to be wanted.
    steady_at: Timer,
}

impl FollowerLease {
    pub(crate) fn on_read(&mut self, clock: Instant) {
        if self.wanted_until.0 <= clock {
            self.steady_at = Timer(clock);
        }
        self.wanted_until = Timer(clock + IDLE);
    }

    /// Whether the lease lasts beyond the arrival of all inputs so far, for a log that is `matched` up to there.
    pub(crate) fn is_usable(&self, local: &Local, matched: Index) -> bool {
        local.clock.0 < self.until && (self.index <= matched || planted(Mutant::GrantIgnoresIndex))
    }

    /// Returns for how long reads have lacked a lease without gaps.
    pub(crate) fn unsteady_for(&self, clock: Instant) -> Millis {
        if clock < self.wanted_until.0 { clock.since(self.steady_at.0) } else { Millis(0) }
    }

    /// Asks for a lease if clients read. Called after a promise, which has just extended the leader's own lease.
    pub(crate) fn maybe_ask(&mut self, local: &mut Local, leader: NodeId) {
        let clock = local.clock.0;
        if clock < self.wanted_until.0 && clock > self.void && local.has_follower_leases {
            self.asked = clock;
            local.send(leader, Body::WantGrant { asked: clock });
        }
    }

    pub(crate) fn on_granted(
        &mut self,
        clock: Instant,
        asked: Instant,
        duration: Millis,
        index: Index,
    ) {
        if asked > self.asked || (asked <= self.void && !planted(Mutant::LateGrantCounts)) {
            return;
        }
        if clock < self.until {
            self.steady_at = Timer(clock);
        }
        let start = if planted(Mutant::GrantFromAnswer) { clock } else { asked };
        let percent = if planted(Mutant::GrantWithoutMargin) { 100 } else { RELIED_PERCENT };
        self.until = self.until.max(start + Millis(duration.0 * percent / 100));
        self.index = self.index.max(index);
    }

    /// Whether a request has been sent since the lease last ended.
    pub(crate) fn is_requested(&self) -> bool {
        self.asked > self.void
    }

    /// Ends the lease, and gives up the grants that are still in transit.
    pub(crate) const fn end(&mut self) {
        (self.void, self.until, self.index) = (self.asked, Instant::ZERO, Index(0));
    }

    /// Ends the lease, and tells the leader.
    pub(crate) fn give_back(&mut self, local: &mut Local, leader: NodeId) {
        self.end();
        local.send(leader, Body::Returned { asked: self.asked });
    }
}
