//! The state of a leader that announces long work to nodes of protocol 18.

use base::time::{Instant, Millis};
use raft::Term;

/// The notice that a leader has sent and not withdrawn.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Notice {
    pub(super) term: Term,
    pub(super) span: Millis,
    pub(super) sent_at: Instant,
    /// When requests may start to run. By then the turn that queued the first notice has ended, so the notice has been
    /// sent.
    pub(super) holds_from: Instant,
}
