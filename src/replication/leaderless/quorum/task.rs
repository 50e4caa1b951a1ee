//! A task is one operation on one key, or a flush, from its query to its reply. This module does no I/O:
//! [`Task::next_step`] only returns what to do next.

use super::{
    inflight::{Number, Replicated},
    tally::{Report, Tally},
};

use base::{
    members::{Quorums, Votes},
    probe::claims::{HEARD, held_by},
    record::{Db, NodeId, Version},
    time::Instant,
};
use data::command::op::{Action, Answer, KeptOp, Op};

/// Bytes counted for a task in addition to its operation.
const TASK_SIZE: usize = 256;

#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct Task<T> {
    pub(crate) origin: T,
    pub(crate) since: Instant,
    /// The operation, or `None` for a flush.
    op: Option<KeptOp>,
    /// Whether the result depends on the key's current value, as for a read or a deletion.
    pub(crate) looks: bool,
    pub(crate) stage: Stage,
    /// Members to which the record was written back on their current links.
    pub(crate) sent: Votes,
    /// Bytes that this task has reserved in the budget for records that are transferred outside the streams.
    pub(crate) charge: usize,
}

#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) enum Stage {
    Querying(Querying),
    Replicating(Replicating),
}

/// The first stage of a task, in which a majority is queried for its versions.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(crate) struct Querying {
    pub(crate) tally: Tally,
    /// The next task on the same key, which waits for this one.
    pub(crate) next: Option<Number>,
    /// Whether an earlier task on the same key is still undecided.
    pub(crate) behind: bool,
    /// Whether the task is waiting for budget to transfer a record.
    pub(crate) queued: bool,
    /// The member from which the record is being fetched, and the version that it reported.
    pub(crate) fetching: Option<(NodeId, Version)>,
}

/// The second stage of a task: the reply waits until a majority has this version or a newer one.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct Replicating {
    pub(crate) version: Version,
    pub(crate) answer: Answer<'static>,
    /// Whether this node assigned the version. If so, the record is in all streams and can't be withdrawn.
    pub(crate) assigned: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// Execute the task on this node's replica.
    Decide,
    /// Fetch the newest record, which this node lacks.
    Fetch(Version),
    /// Apply a flush that this node lacks.
    TakeFlush(Version),
    Wait,
}

impl<T> Replicated for Task<T> {
    fn on_majority(&self, votes: Votes) {
        if HEARD && let (Some(op), Stage::Replicating(replicating)) = (self.op(), &self.stage) {
            held_by(votes.bits(), Db::QUORUM.number(), op.key, replicating.version.to_bits());
        }
    }
}

impl<T> Task<T> {
    pub(crate) fn new(origin: T, op: Option<&Op<'_>>, since: Instant) -> Self {
        let looks = op.is_some_and(|op| op.is_read() || matches!(op.action, Action::Delete));
        let op = op.map(Op::kept);
        let stage = Stage::Querying(Querying::default());
        Self { origin, since, op, looks, stage, sent: Votes::default(), charge: 0 }
    }

    /// Returns the operation, or `None` for a flush.
    pub(crate) fn op(&self) -> Option<Op<'_>> {
        self.op.as_ref().map(KeptOp::op)
    }

    /// Returns the key, which is empty for a flush.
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

    /// Returns what the task must do next. `own` returns this node's state of the key. A SET only needs to know which
    /// version to exceed, while other operations on a key need its newest record.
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
