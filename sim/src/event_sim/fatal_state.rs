//! What has become of the request that stops its leader.

use node::{Busy, Node};
use raft::Term;

use crate::case::{Case, FaultClass};

#[derive(Clone, Copy, Debug)]
pub(super) enum Fatal {
    /// Its fault has not begun, or has ended before any leader ran it.
    Harmless,
    /// The fault with this index has begun.
    Armed(usize),
    Struck(Strike),
    /// A leader has completed a turn with it, or the case has no such request.
    Over,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Strike {
    pub(super) fault: usize,
    pub(super) leader: usize,
    pub(super) term: Term,
    /// The node that got the request has received a frame that names it, while it was still in that term.
    pub(super) is_known: bool,
}

impl Fatal {
    pub(super) fn new(case: &Case) -> Self {
        if case.classes().contains(&FaultClass::FatalRequest) { Self::Harmless } else { Self::Over }
    }

    pub(super) fn on_frame(&mut self, receiver: &Node, frame: &Busy) {
        if let (Self::Struck(strike), Some(request)) = (self, frame.request) {
            let origin = (receiver.members().me(), receiver.incarnation());
            strike.is_known |=
                (request.member, request.origin) == origin && receiver.raft().term() == strike.term;
        }
    }

    /// The long turn of this fault has ended, so its leader goes on with what it has run.
    pub(super) const fn on_turn_completed(&mut self, fault: usize) {
        if matches!(self, Self::Struck(strike) if strike.fault == fault) {
            *self = Self::Over;
        }
    }
}
