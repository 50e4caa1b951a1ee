//! The time that a member stays out of elections for the sake of a [read lease](crate::lease) (L17 and L19).

use crate::{entry::Term, timer::Timer};
use base::{
    probe::{Mutant, planted},
    time::{Instant, Millis},
};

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

    /// Records a promise of `duration`, which answers the request `(term, until)`.
    pub(crate) fn promise(&mut self, duration: Millis, term: Term, until: Instant) {
        self.promised.add(duration);
        if (self.newest.0, self.newest.1.0) < (term, until) {
            self.newest = (term, Timer(until));
        }
    }
}
