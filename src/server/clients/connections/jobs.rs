//! What a client has taken from job queues lately, and whether it may take more.
//!
//! Only [`crate::wind_down`] ends the taking, and explains why. Here a *pop* is a command that takes an element out of
//! a queue, such as BRPOP or LMOVE. A script may do the same, but the client's node can't see that.

use std::hash::{Hash, Hasher};

use base::time::{Instant, Millis};
use data::command::Spec;

/// How long a worker may need to record the job that it has just been handed.
pub const RECORDING_MAX: Millis = Millis(250);

/// One client's part in a wind-down.
#[derive(Clone, Copy, Debug, Default)]
pub struct Jobs {
    /// When a pop or a script of the client was last answered.
    pub(crate) taken_at: Option<Instant>,
    /// During a wind-down: the earliest time at which the connection is closed.
    pub(crate) closes_at: Option<Instant>,
    /// Whether a request stays without a reply until the connection is closed. No further input is executed, because
    /// the client would take the next reply for the missing one.
    pub is_held: bool,
}

/// Leaves out the times, so that the exhaustive search does not tell states apart by them.
impl Hash for Jobs {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.closes_at.is_some(), self.is_held).hash(state);
    }
}

impl Jobs {
    /// Records that a pop or a script has been answered. A pop that was under way when the wind-down began delays the
    /// close. A script does not, because some clients have one under way at all times.
    pub fn on_answered(&mut self, now: Instant, called: &Spec) {
        self.taken_at = Some(now);
        if called.pops {
            self.closes_at = self.closes_at.map(|at| at.max(now + RECORDING_MAX));
        }
    }

    /// Whether the connection is about to be closed.
    #[inline]
    pub const fn is_winding_down(&self) -> bool {
        self.closes_at.is_some()
    }

    /// Whether the command could hand out a job that the client would have no time to finish or record. Scripts run for
    /// as long as possible, because workers also acknowledge jobs with them.
    pub fn is_too_late_for(&self, now: Instant, called: &Spec) -> bool {
        let Some(closes_at) = self.closes_at else { return false };
        called.pops || (called.may_take_job() && closes_at <= now + RECORDING_MAX)
    }
}
