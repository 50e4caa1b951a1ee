//! The state of the fatal request, a request that stops the leader that runs it.

use base::record::NodeId;
use node::{Busy, Node, Sender};
use raft::Term;

use crate::case::{Case, Fault, FaultKind};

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
    /// `term` or on its link to the leader's shard.
    pub(super) is_known: bool,
}

impl Fatal {
    pub(super) fn new(case: &Case) -> Self {
        let is_fatal = |fault: &Fault| matches!(fault.kind, FaultKind::FatalRequest { .. });
        if case.faults.iter().any(is_fatal) { Self::Harmless } else { Self::Over }
    }

    /// Notes a frame that `receiver` has got. `route` is what it has dialed, if the connection is its own.
    pub(super) fn on_frame(&mut self, receiver: &Node, route: Option<NodeId>, frame: &Busy) {
        let (Self::Running(run), Some(request)) = (self, frame.request) else { return };
        let own = receiver.busy_frame();
        run.is_known |= match request.sender {
            Sender::Follower { member, incarnation } => {
                (frame.cluster, member, incarnation) == (own.cluster, own.member, own.incarnation)
                    && receiver.raft().term() == run.term
            }
            Sender::Origin(id) => {
                id.0 == own.origin_id
                    && route
                        .is_some_and(|route| receiver.members().ids().all(|member| member != route))
            }
        };
    }

    /// Records that the long turn of this fault has ended, so that the leader continues with the requests it has run.
    pub(super) const fn on_turn_completed(&mut self, fault: usize) {
        if matches!(self, Self::Running(run) if run.fault == fault) {
            *self = Self::Over;
        }
    }
}
