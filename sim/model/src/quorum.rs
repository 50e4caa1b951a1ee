//! A model of the weaker databases (M7), with one key in each and no deletions.
//!
//! The quorum database is linearizable if no operation ends with a version below one that a client saw before the
//! operation started. A write to the eventual database must remain on some member, unless the node that accepted it is
//! dead or a disk is lost.

use crate::{
    configuration::{ByNode, Node, Set},
    protocol::{At, Cluster, Protocol, Sender, Verdict},
    setup::{Budget, Rule, Setup},
};

#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct Quorum {
    tables: ByNode<Table>,
    operations: ByNode<Option<Operation>>,
    passes: ByNode<Option<Pass>>,
    /// The nodes whose repair passes the coordinator knows to be complete.
    reported: Set,
    /// Whether the coordinator knows of the disk loss. It learns of it as late as possible: with a report.
    loss_reported: bool,
    /// The highest version of the quorum database that a client has seen.
    shown: Version,
    /// A bit for each write to the eventual database that must survive.
    acknowledged: u8,
}

/// A logical clock that advances as slowly as allowed, and the id of the write.
type Version = (u8, u8);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Table {
    version: Version,
    /// A bit for each write of the eventual database.
    local: u8,
}

impl Table {
    fn merge(&mut self, other: Self) {
        self.version = self.version.max(other.version);
        self.local |= other.local;
    }
}

#[derive(Clone, Copy, Hash)]
struct Operation {
    question: Question,
    writes: bool,
    newest: Version,
    shown_before: Version,
    answered: Set,
}

/// A node's repair passes. They transfer only the required minimum: the table as it was when the first pass could
/// start.
#[derive(Clone, Copy, Hash)]
struct Pass {
    table: Table,
    completed: Set,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Write,
    Read,
    WriteLocally,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Question {
    Query { id: u8 },
    Store(Version),
    Pass(Table),
}

impl Quorum {
    fn settle_pass(&mut self, at: At<'_>) {
        let may_begin = (at.is_syncing() || !at.setup.obeys(Rule::M7SameMap))
            && (!at.is_recovering() || !at.setup.obeys(Rule::M7Recovered));
        let pass = &mut self.passes[at.me];
        if may_begin && (!self.reported.has(at.me) || at.cluster.lost.has(at.me)) {
            pass.get_or_insert(Pass { table: self.tables[at.me], completed: Set::NONE });
        }
        if pass.take_if(|pass| at.is_syncing() && at.has_quorum(pass.completed)).is_none() {
            return;
        }
        if at.cluster.aware_of_loss.has(at.me) && !self.loss_reported {
            self.loss_reported = true;
            self.reported = self.reported - at.cluster.lost;
        }
        self.reported.add(at.me);
    }
}

impl Protocol for Quorum {
    type Action = Action;
    type Question = Question;
    type Answer = (Question, Version);
    type Disk = Table;

    fn new(_setup: &Setup) -> Self {
        Self::default()
    }

    fn actions(&self, at: At<'_>, left: Budget, mut offer: impl FnMut(Action)) {
        let idle = self.operations[at.me].is_none() && !at.is_recovering();
        if idle && left.reads > 0 {
            offer(Action::Read);
        }
        if at.configuration().leaving.has(at.me) && at.setup.obeys(Rule::M7NoWrites) {
            return;
        }
        if idle && left.writes > 0 {
            offer(Action::Write);
        }
        if left.local_writes > 0 {
            offer(Action::WriteLocally);
        }
    }

    fn act(&mut self, at: At<'_>, left: &mut Budget, action: Action) {
        match action {
            Action::Write => left.writes -= 1,
            Action::Read => left.reads -= 1,
            Action::WriteLocally => {
                left.local_writes -= 1;
                self.tables[at.me].local |= 1 << left.local_writes;
                if (0..=at.setup.last()).all(|epoch| !at.setup.configuration(epoch).dead.has(at.me))
                {
                    self.acknowledged |= 1 << left.local_writes;
                }
                return;
            }
        }
        self.operations[at.me] = Some(Operation {
            question: Question::Query { id: left.writes + left.reads },
            writes: action == Action::Write,
            newest: self.tables[at.me].version,
            shown_before: self.shown,
            answered: Set::NONE,
        });
    }

    fn questions(&self, at: At<'_>, to: Node, mut offer: impl FnMut(Question)) {
        if let Some(operation) = self.operations[at.me].filter(|it| !it.answered.has(to)) {
            offer(operation.question);
        }
        if let Some(pass) = self.passes[at.me].filter(|pass| !pass.completed.has(to)) {
            offer(Question::Pass(pass.table));
        }
    }

    fn answer(&mut self, at: At<'_>, _from: Sender, question: Question) -> Option<Self::Answer> {
        let own = &mut self.tables[at.me];
        match question {
            Question::Query { .. } => {}
            Question::Store(version) => own.merge(Table { version, local: 0 }),
            Question::Pass(table) => own.merge(table),
        }
        Some((question, own.version))
    }

    fn on_answer(&mut self, at: At<'_>, from: Node, (question, version): Self::Answer) {
        if let Some(operation) =
            self.operations[at.me].as_mut().filter(|it| it.question == question)
        {
            operation.answered.add(from);
            if let Question::Query { .. } = question {
                operation.newest = operation.newest.max(version);
            }
        }
        if let Some(pass) =
            self.passes[at.me].as_mut().filter(|it| question == Question::Pass(it.table))
        {
            pass.completed.add(from);
        }
    }

    fn settle(&mut self, at: At<'_>) -> Verdict {
        self.settle_pass(at);
        while let Some(operation) = self.operations[at.me].take_if(|it| at.has_quorum(it.answered))
        {
            let Question::Query { id } = operation.question else {
                self.shown = self.shown.max(operation.newest);
                break;
            };
            let found = operation.newest;
            let newest = if operation.writes { (found.0 + 1, id) } else { found };
            if newest < operation.shown_before {
                return Err("I15: an operation misses a version that was shown before it");
            }
            self.tables[at.me].merge(Table { version: newest, local: 0 });
            let (question, answered) = (Question::Store(newest), Set::NONE);
            self.operations[at.me] = Some(Operation { question, newest, answered, ..operation });
        }
        Ok(())
    }

    fn void(&mut self, node: Node, members: Set) {
        if let Some(operation) = &mut self.operations[node] {
            operation.answered = operation.answered - members;
        }
        if let Some(pass) = &mut self.passes[node] {
            pass.completed = pass.completed - members;
        }
    }

    fn on_map(&mut self, at: At<'_>) {
        self.passes[at.me].take_if(|_| at.setup.obeys(Rule::M7SameMap));
        if let Some(Operation { question: Question::Query { .. }, newest, .. }) =
            &mut self.operations[at.me]
            && at.setup.obeys(Rule::M3VoidOwn)
        {
            *newest = self.tables[at.me].version.max(*newest);
        }
    }

    fn restart(&mut self, node: Node) {
        (self.operations[node], self.passes[node]) = (None, None);
    }

    fn lose_disk(&mut self, node: Node) {
        self.acknowledged &= !std::mem::take(&mut self.tables[node]).local;
    }

    fn disk(&self, node: Node) -> Table {
        self.tables[node]
    }

    fn copy(&mut self, at: At<'_>, disk: Table) {
        self.tables[at.me].merge(disk);
    }

    fn chooses_next(&mut self, setup: &Setup, cluster: &Cluster) -> bool {
        if !setup.is_before_last_step(cluster.chosen) {
            return true;
        }
        let configuration = setup.configuration(cluster.chosen);
        let awaited =
            if setup.obeys(Rule::M7Learners) { configuration.listed } else { configuration.voters };
        let leavers = (configuration.leaving & awaited) - configuration.dead;
        let ready = (configuration.is_quorum(self.reported) || !setup.obeys(Rule::M7Quorum))
            && (self.reported.has_all(leavers) || !setup.obeys(Rule::M7Leavers));
        if ready {
            (self.reported, self.passes) = (Set::NONE, ByNode::default());
        }
        ready
    }

    fn check(&self, setup: &Setup, cluster: &Cluster) -> Verdict {
        let stale = Set::ALL.filter(|node| self.tables[node].version < self.shown);
        if cluster
            .electorates(setup)
            .any(|(configuration, members)| configuration.is_quorum(members & stale))
        {
            return Err("I15: a quorum lacks a version that was shown");
        }
        let members = setup.configuration(cluster.chosen).listed;
        let held = members.iter().fold(0, |held, node| held | self.tables[node].local);
        // A node that has lost its disk has forgotten that it is leaving, and nothing can remind it.
        let excused = cluster.lost.iter().fold(0, |held, node| held | self.tables[node].local);
        if self.acknowledged & !(held | excused) != 0 {
            return Err("I4: no member has an acknowledged write of database 2");
        }
        Ok(())
    }
}
