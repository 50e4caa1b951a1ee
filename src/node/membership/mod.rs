//! A node's part in membership changes (`docs/reconfiguration.md`). The crate `cluster` decides their steps.
//!
//! A command goes to [`requests`], which suggests a configuration (a `Map`) to the leader. The leader appends it to the
//! log, and every node [`adopt`]s it once it is committed. Members then [`report`] their progress, until the leader can
//! propose the next step.

use crate::{LinkId, conn::Ticket};
use base::{members::Change, time::Instant};
use log::Batch;

mod adopt;
pub(crate) mod report;
mod requests;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Membership {
    requests: Vec<Request>,
    /// Since when the current step has had all the members that it needs.
    since: Instant,
    /// The log batch that contains a new configuration, until the driver is asked to save that configuration.
    unsaved: Option<Batch>,
    /// When to check on the pending work next, or `None` if there is none.
    pub(crate) due_at: Option<Instant>,
}

/// A client's pending command to change the membership. Its connection submits no other command meanwhile.
#[derive(Clone, Debug, Hash)]
struct Request {
    place: (LinkId, Ticket),
    change: Change,
    until: Instant,
    is_suggested: bool,
}

impl Membership {
    /// Extends the deadlines of all requests to at least `until`.
    pub(crate) fn postpone(&mut self, until: Instant) {
        self.requests.iter_mut().for_each(|request| request.until = request.until.max(until));
    }
}
