//! A model of the GC watermark (M9, M10), with one key that is written once and deleted once, by any nodes.
//!
//! Only one clock value matters, which is above both versions. So a mark (the clock up to which a node has applied a
//! peer's writes) is one bit, a node writes only until it has promised that clock value, and a watermark is the set of
//! writers that it covers.

use crate::{
    configuration::{ByNode, Node, Set},
    protocol::{At, Cluster, Protocol, Sender, Verdict},
    setup::{Budget, Rule, Setup},
};

#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct Watermark {
    replicas: ByNode<Replica>,
    marks: ByNode<Marks>,
    /// The last record that each node has put into its streams.
    streams: ByNode<Option<Record>>,
    promised: Set,
    has_donor: Set,
    deleted: bool,
    /// Whether some node has removed the tombstone.
    collected: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Record {
    deleted: bool,
    writer: Node,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Replica {
    record: Option<Record>,
    covered: Set,
}

impl Replica {
    fn refuses(self, record: Record) -> bool {
        self.record.is_none() && self.covered.has(record.writer)
    }

    fn merge(&mut self, record: Option<Record>) {
        self.record = self.record.max(record.filter(|record| !self.refuses(*record)));
    }
}

#[derive(Clone, Copy, Default, Hash)]
struct Marks {
    /// The nodes that have completed a repair pass to this node.
    passed: Set,
    /// This node's row of marks: the nodes whose writes it has applied.
    applied: Set,
    /// The nodes that have reported a full row of marks.
    full: Set,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Write,
    Delete,
    Promise,
    RemoveTombstone,
}

/// A heartbeat that follows either a repair pass or the sender's replication stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Heartbeat {
    pass: bool,
    record: Option<Record>,
    promised: bool,
    full: bool,
    covered: Set,
}

impl Watermark {
    fn has_full_row(&self, at: At<'_>) -> bool {
        self.promised.has(at.me) && self.marks[at.me].applied.has_all(awaited(at))
    }
}

/// Returns the other nodes whose marks this node needs.
fn awaited(at: At<'_>) -> Set {
    let all = if at.setup.obeys(Rule::M9Learners) {
        at.configuration().listed
    } else {
        at.configuration().voters
    };
    all - Set::only(at.me)
}

impl Protocol for Watermark {
    type Action = Action;
    type Question = Heartbeat;
    type Answer = ();
    type Disk = Replica;

    fn new(setup: &Setup) -> Self {
        let members = setup.configuration(0).listed;
        let passed = |node| if members.has(node) { members } else { Set::NONE };
        let marks = ByNode::new(|node| Marks { passed: passed(node), ..Marks::default() });
        Self { marks, ..Self::default() }
    }

    fn actions(&self, at: At<'_>, left: Budget, mut offer: impl FnMut(Action)) {
        let Replica { record, covered } = self.replicas[at.me];
        if record.is_some_and(|record| record.deleted && covered.has(record.writer)) {
            offer(Action::RemoveTombstone);
        }
        if self.promised.has(at.me) {
            return;
        }
        // Versions carry no incarnation in this model, so a node writes only in its first incarnation.
        let lost = at.cluster.lost.has(at.me);
        if !lost && left.writes > 0 {
            offer(Action::Write);
        }
        if !lost && left.deletion && record.is_some() {
            offer(Action::Delete);
        }
        if !at.is_recovering() && (!lost || self.marks[at.me].passed.has_all(awaited(at))) {
            offer(Action::Promise);
        }
    }

    fn act(&mut self, at: At<'_>, left: &mut Budget, action: Action) {
        match action {
            Action::Write => left.writes = 0,
            Action::Delete => (left.deletion, self.deleted) = (false, true),
            Action::Promise => return self.promised.add(at.me),
            Action::RemoveTombstone => {
                (self.replicas[at.me].record, self.collected) = (None, true);
                return;
            }
        }
        let record = Some(Record { deleted: self.deleted, writer: at.me });
        (self.replicas[at.me].record, self.streams[at.me]) = (record, record);
    }

    fn questions(&self, at: At<'_>, _to: Node, mut offer: impl FnMut(Heartbeat)) {
        if at.is_recovering() {
            return;
        }
        let Replica { record, covered } = self.replicas[at.me];
        let (promised, full) = (self.promised.has(at.me), self.has_full_row(at));
        offer(Heartbeat { pass: true, record, promised, full, covered });
        // After a disk loss, a node's promise counts only once it has passed on the records that it received.
        if promised && !at.cluster.lost.has(at.me) {
            offer(Heartbeat { pass: false, record: self.streams[at.me], promised, full, covered });
        }
    }

    fn answer(&mut self, at: At<'_>, from: Sender, heartbeat: Heartbeat) -> Option<()> {
        let (own, marks) = (&mut self.replicas[at.me], &mut self.marks[at.me]);
        own.merge(heartbeat.record);
        if marks.passed.has_all(awaited(at)) {
            own.covered = own.covered | heartbeat.covered;
        }
        if from.epoch != at.epoch() && at.setup.obeys(Rule::M10SameMap) {
            return None;
        }
        if heartbeat.pass {
            marks.passed.add(from.node);
        }
        if heartbeat.promised
            && (marks.passed.has(from.node) || !at.setup.obeys(Rule::M10AfterPass))
        {
            marks.applied.add(from.node);
        }
        if heartbeat.full {
            marks.full.add(from.node);
        }
        None
    }

    fn on_answer(&mut self, _at: At<'_>, _from: Node, (): ()) {}

    fn settle(&mut self, at: At<'_>) -> Verdict {
        if self.has_full_row(at) && self.marks[at.me].full.has_all(awaited(at)) {
            let covered = if at.setup.obeys(Rule::M10NoLaterMembers) {
                at.setup.ever_listed(at.epoch())
            } else {
                Set::ALL
            };
            self.replicas[at.me].covered = self.replicas[at.me].covered | covered;
        }
        Ok(())
    }

    fn void(&mut self, node: Node, members: Set) {
        let marks = &mut self.marks[node];
        marks.full = marks.full - members;
    }

    fn on_map(&mut self, at: At<'_>) {
        if at.setup.obeys(Rule::M10VoidMarks) {
            self.marks[at.me] = Marks::default();
        }
    }

    fn restart(&mut self, node: Node) {
        self.marks[node] = Marks::default();
    }

    fn lose_disk(&mut self, node: Node) {
        (self.replicas[node], self.streams[node]) = (Replica::default(), None);
        self.promised = self.promised - Set::only(node);
        self.has_donor = self.has_donor - Set::only(node);
    }

    fn disk(&self, node: Node) -> Replica {
        self.replicas[node]
    }

    /// Merges the disk of a recovery source. The first source is the donor, which also determines which of the node's
    /// own records were deleted.
    fn copy(&mut self, at: At<'_>, mut disk: Replica) {
        let own = &mut self.replicas[at.me];
        if !self.has_donor.has(at.me) {
            self.has_donor.add(at.me);
            std::mem::swap(own, &mut disk);
        }
        own.merge(disk.record);
    }

    fn restart_recovery(&mut self, at: At<'_>) {
        if at.setup.obeys(Rule::M8DropGone) {
            self.replicas[at.me]
                .record
                .take_if(|record| !at.configuration().listed.has(record.writer));
        }
        if at.setup.obeys(Rule::M8NewDonor) {
            self.has_donor = self.has_donor - Set::only(at.me);
        }
    }

    /// The only part of M7 that the watermark needs is that a quorum knows the joint configuration.
    fn chooses_next(&mut self, setup: &Setup, cluster: &Cluster) -> bool {
        let informed =
            (Set::ALL - cluster.recovering).filter(|node| cluster.epochs[node] == cluster.chosen);
        !setup.is_before_last_step(cluster.chosen)
            || setup.configuration(cluster.chosen).is_quorum(informed)
    }

    fn check(&self, setup: &Setup, cluster: &Cluster) -> Verdict {
        let members = setup.configuration(cluster.chosen).listed - cluster.recovering;
        let mut records = members.iter().filter_map(|node| self.replicas[node].record);
        let Some(value) = records.find(|record| !record.deleted) else { return Ok(()) };
        if self.collected {
            return Err("I10: a member has the value whose tombstone was removed");
        }
        if !self.deleted && members.iter().any(|node| self.replicas[node].refuses(value)) {
            return Err("I4: a member refuses for ever a write that another has");
        }
        Ok(())
    }
}
