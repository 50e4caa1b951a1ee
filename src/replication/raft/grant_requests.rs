//! A follower's requests for a grant, as its leader sees them.

use crate::{entry::Index, local::Local, timer::Timer};
use base::time::{Instant, Millis};

/// A follower is too slow for a grant if an acknowledgement takes longer than the lease divided by this.
const SLOW_PART: u64 = 4;
/// A follower that was too slow gets no grant for this many times the lease.
const SLOW_PAUSE: u64 = 10;

/// The next request, and whether the follower keeps up with the leader's log.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct GrantRequests {
    /// The request that is answered at the end of this turn.
    pub(crate) pending: Option<Instant>,
    /// The end of the leader's log at an earlier check, and the time of that check.
    awaited: (Index, Timer),
    paused_until: Timer,
}

impl GrantRequests {
    /// Whether a follower with the log up to `matched` has not been too slow lately. The commit index would not show
    /// that, because it waits for the holders.
    pub(crate) fn keeps_up(&mut self, local: &Local, matched: Index) -> bool {
        self.check_pace(local, local.clock.0, matched);
        self.paused_until.0 <= local.clock.0
    }

    /// Pauses the grants of a follower that has owed an acknowledgement for too long at the time `clock`.
    pub(crate) fn check_pace(&mut self, local: &Local, clock: Instant, matched: Index) {
        let (index, since) = self.awaited;
        if index <= matched {
            self.awaited = (local.log.last().index, Timer(clock));
        } else if since.0 + Millis(local.lease.0 / SLOW_PART) <= clock {
            self.paused_until = Timer(clock + Millis(local.lease.0 * SLOW_PAUSE));
        }
    }
}
