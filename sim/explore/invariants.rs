//! Checks the invariants in each world (`docs/internals/overview.md#invariants`). Those that compare a node with
//! earlier worlds are in [`history`](super::history).

use super::{history::position, host::Host, outcomes::OpState, world::World};
use base::{
    members::{Member, Stage},
    record::{Db, NodeId},
};
use node::Node;
use raft::{DataLoss, Position, Raft};

impl World {
    /// Checks this world. `before` is the world before the last step.
    pub(super) fn check(&self, before: &Self) -> Result<(), String> {
        let answered = self.outcomes != before.outcomes;
        if answered && !self.outcomes.is_linearizable(&self.operations, None) {
            return Err(format!("not linearizable: {}", self.outcomes.describe(&self.operations)));
        }
        self.check_leaders()?;
        self.check_quorums()?;
        if self.setup.db == Db::STRONG
            && (answered || self.history.committed_value() != before.history.committed_value())
        {
            self.check_committed_value()?;
        }
        Ok(())
    }

    /// Whether the terms are within the setup's limit.
    pub(super) fn is_within_terms(&self) -> bool {
        self.rafts().all(|raft| raft.term().0 <= self.setup.terms)
    }

    /// Checks that each leader has every entry that was committed up to its term.
    fn check_leaders(&self) -> Result<(), String> {
        for raft in self.rafts() {
            if let (Some(term), Some(leader)) = (raft.leads(), raft.leader())
                && let Some(at) = self.history.committed_by(term).filter(|at| !has(raft, *at))
            {
                return Err(format!(
                    "n{} leads {term:?} without the committed entry {at}",
                    leader.0
                ));
            }
        }
        Ok(())
    }

    /// Checks that committed entries cannot be lost: the voting members whose disks lack the last one must not form a
    /// quorum.
    fn check_quorums(&self) -> Result<(), String> {
        let (at, Some(map)) = (self.history.committed(), self.configurations.values().last())
        else {
            return Ok(());
        };
        let lacks = |id: NodeId| {
            let raft = self.node(id.index()).filter(|node| node.votes()).map(Node::raft);
            raft.is_some_and(|raft| {
                raft.promise().data_loss == DataLoss::None
                    && !(has(raft, at) && at.index <= raft.durable())
            })
        };
        if is_majority(map.voters(), lacks)
            && (map.stage != Stage::Joint || is_majority(map.those(Member::stays), lacks))
        {
            return Err(format!("a quorum lacks the committed entry {at}"));
        }
        Ok(())
    }

    /// Checks that a read which returned the committed value would be linearizable.
    fn check_committed_value(&self) -> Result<(), String> {
        let Some(value) = self.history.committed_value() else { return Ok(()) };
        if self.outcomes.is_linearizable(&self.operations, Some(value)) {
            return Ok(());
        }
        let value =
            value.map_or_else(|| "nothing".into(), |value| value.escape_ascii().to_string());
        Err(format!("{value} is committed after: {}", self.outcomes.describe(&self.operations)))
    }

    fn rafts(&self) -> impl Iterator<Item = &Raft> {
        self.hosts().filter_map(Host::node).map(Node::raft)
    }

    /// Whether all faults have happened, a leader of the newest term is serving, and every node that can reconnect is
    /// voting.
    pub(super) fn has_recovered(&self) -> bool {
        let (setup, counts) = (&self.setup, self.counts);
        let newest = self.rafts().map(Raft::term).max();
        let is_back = |host: &Host| host.node().is_some_and(Node::votes) || !setup.reconnects;
        (counts.crashes, counts.breaks, counts.mutes) == (setup.crashes, setup.breaks, setup.mutes)
            && self.rafts().any(|raft| raft.leads() == newest && raft.is_serving())
            && self.hosts().all(is_back)
    }

    /// Whether every operation was sent and answered.
    pub(super) fn all_are_answered(&self) -> bool {
        let over = |outcome: &OpState| !matches!(outcome, OpState::Sent { .. } | OpState::Unsent);
        self.outcomes.operations.iter().all(over)
    }
}

/// Whether a log contains the committed entry `at`. Entries that the member has committed itself were already compared
/// when it committed them.
fn has(raft: &Raft, at: Position) -> bool {
    at.index <= raft.commit() || position(raft, at.index) == Some(at)
}

fn is_majority(of: impl Iterator<Item = NodeId>, counts: impl Fn(NodeId) -> bool) -> bool {
    of.map(|id| if counts(id) { 1 } else { -1 }).sum::<i32>() > 0
}
