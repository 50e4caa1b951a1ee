//! The state of a leader that announces long work to nodes of protocol 18.

use base::time::{Instant, Millis};
use raft::Term;

/// The notice that a leader has sent and not withdrawn.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Notice {
    pub(super) term: Term,
    pub(super) span: Millis,
    pub(super) sent_at: Instant,
    /// By this time the turn that sent the first notice is over, so the notice has left.
    pub(super) holds_from: Instant,
}
