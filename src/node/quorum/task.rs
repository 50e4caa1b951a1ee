//! A task: one operation on one key, or a flush, from the question to the reply. There is no input
//! or output here: [`Task::next_step`] says what comes next.

use crate::{
    inflight::{Number, Replicated},
    quorum::tally::{Report, Tally},
    reply_to::ReplyTo,
};
use base::{
    members::{Quorums, Votes},
    probe::claims::{HEARD, held_by},
    record::{Db, NodeId, Version},
    time::Instant,
};
use data::command::op::{Action, Answer, KeptOp, Op};

/// Bytes that a task takes besides its operation.
const TASK_SIZE: usize = 256;

#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct Task {
    pub(crate) origin: ReplyTo,
    pub(crate) since: Instant,
    /// None for a flush.
    op: Option<KeptOp>,
    /// It depends on what the key holds.
    pub(crate) looks: bool,
    pub(crate) stage: Stage,
    /// Members that were sent the record, on their present links.
    pub(crate) sent: Votes,
    /// Its part of the room for records that are moved outside the streams.
    pub(crate) charge: usize,
}

#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) enum Stage {
    Querying(Querying),
    Replicating(Replicating),
}

/// A majority is asked for its versions.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(crate) struct Querying {
    pub(crate) tally: Tally,
    /// The next task of the key, which waits for this one.
    pub(crate) next: Option<Number>,
    /// An earlier task of the key is not decided.
    pub(crate) behind: bool,
    /// Waits for room to move a record.
    pub(crate) queued: bool,
    /// The member that was asked for its record, and the version that it has shown.
    pub(crate) fetching: Option<(NodeId, Version)>,
}

/// A majority must have this version or a newer one before the answer is sent.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct Replicating {
    pub(crate) version: Version,
    pub(crate) answer: Answer<'static>,
    /// This node has assigned the version: the record is in all streams and can't be taken back.
    pub(crate) assigned: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// On this node's own copy.
    Decide,
    /// This node lacks the newest record.
    Fetch(Version),
    /// This node lacks a flush.
    TakeFlush(Version),
    Wait,
}

impl Replicated for Task {
    fn on_majority(&self, votes: Votes) {
        if HEARD && let (Some(op), Stage::Replicating(replicating)) = (self.op(), &self.stage) {
            held_by(votes.bits(), Db::QUORUM.number(), op.key, replicating.version.to_bits());
        }
    }
}

impl Task {
    pub(crate) fn new(origin: ReplyTo, op: Option<&Op<'_>>, since: Instant) -> Self {
        let looks = op.is_some_and(|op| op.is_read() || matches!(op.action, Action::Delete));
        let op = op.map(Op::kept);
        let stage = Stage::Querying(Querying::default());
        Self { origin, since, op, looks, stage, sent: Votes::default(), charge: 0 }
    }

    /// None for a flush.
    pub(crate) fn op(&self) -> Option<Op<'_>> {
        self.op.as_ref().map(KeptOp::op)
    }

    /// Empty for a flush.
    pub(crate) fn key(&self) -> &[u8] {
        self.op().map_or(&[], |op| op.key)
    }

    pub(crate) const fn is_flush(&self) -> bool {
        self.op.is_none()
    }

    pub(crate) fn size(&self) -> usize {
        let answer = match &self.stage {
            Stage::Querying(_) => 0,
            Stage::Replicating(replicating) => replicating.answer.size(),
        };
        TASK_SIZE + self.op.as_ref().map_or(0, KeptOp::size) + answer
    }

    pub(crate) const fn querying(&mut self) -> Option<&mut Querying> {
        match &mut self.stage {
            Stage::Querying(querying) => Some(querying),
            Stage::Replicating(_) => None,
        }
    }

    pub(crate) const fn is_querying(&self) -> bool {
        matches!(self.stage, Stage::Querying(_))
    }

    /// `own` is what this node has of the key. A SET only needs
    /// to know above which version to write; all others depend on what the key holds.
    pub(crate) fn next_step(&self, own: impl FnOnce() -> Report, quorums: Quorums) -> Step {
        let Stage::Querying(querying) = &self.stage else { return Step::Wait };
        let waits = querying.behind || querying.queued || querying.fetching.is_some();
        if waits || !quorums.is_met(querying.tally.answered()) {
            return Step::Wait;
        }
        let best = querying.tally.best();
        if !self.looks || own().reaches(best.version) {
            Step::Decide
        } else if best.record {
            Step::Fetch(best.version)
        } else {
            Step::TakeFlush(best.version)
        }
    }
}
