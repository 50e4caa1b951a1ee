//! The state of the fatal request, a request that stops the leader that runs it.

use node::{Busy, Node, Sender};
use raft::Term;

use crate::case::{Case, FaultClass};

#[derive(Clone, Copy, Debug)]
pub(super) enum Fatal {
    /// The fault has not begun, or it ended before any leader ran the request.
    Harmless,
    /// The fault with this index has begun.
    Armed(usize),
    Running(FatalRun),
    /// A leader has completed a turn with the request, or the case has no fatal request.
    Over,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct FatalRun {
    pub(super) fault: usize,
    pub(super) leader: usize,
    pub(super) term: Term,
    /// Whether the node that got the request from its client has received a `Busy` frame that names it, while still in
    /// `term`.
    pub(super) is_known: bool,
}

impl Fatal {
    pub(super) fn new(case: &Case) -> Self {
        if case.classes().contains(&FaultClass::FatalRequest) { Self::Harmless } else { Self::Over }
    }

    pub(super) fn on_frame(&mut self, receiver: &Node, frame: &Busy) {
        if let (Self::Running(run), Some(request)) = (self, frame.request) {
            let sender = Sender::Follower {
                member: receiver.members().me(),
                incarnation: receiver.incarnation(),
            };
            run.is_known |= request.sender == sender && receiver.raft().term() == run.term;
        }
    }

    /// Records that the long turn of this fault has ended, so that the leader continues with the requests it has run.
    pub(super) const fn on_turn_completed(&mut self, fault: usize) {
        if matches!(self, Self::Running(run) if run.fault == fault) {
            *self = Self::Over;
        }
    }
}
