//! What a node keeps of long work between turns.

use super::inbox::Job;
use base::time::Instant;
use data::tx::Staged;
use raft::Term;

/// What a request needs to be run again.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Needs {
    /// The time for so many keys, if it is a command on whole collections; else 0.
    pub(super) keys: usize,
    pub(super) staged: Option<Box<Staged>>,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Long {
    pub(super) job: Job,
    pub(super) needs: Needs,
    /// The notice has left by then.
    pub(super) at: Instant,
}

/// Until when the leader of a term has held up all requests, or will.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Held {
    pub(super) term: Term,
    pub(super) until: Option<Instant>,
    /// This node has said so, and has yet to say that it is no longer silent.
    pub(super) is_open: bool,
}
