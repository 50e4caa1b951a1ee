//! Database 0 (M5, M6, M9): one key of one slot, which A leads at first.
//!
//! Every write builds on the record before it, as an increment does, so a value is the set of the
//! writes that made it. Replies are linearizable if their sets form a chain, and each includes all
//! that was shown before its request came.

use crate::{
    map::{Ballot, ByNode, Node, Set},
    protocol::{At, Cluster, Protocol, Sender, Verdict},
    setup::{Budget, Rule, Setup},
};

#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct Strong {
    replicas: ByNode<Replica>,
    roles: ByNode<Role>,
    read: Option<Read>,
    /// A leader has reported the slot as synced. Nothing takes a report back.
    synced: bool,
    /// All that clients have seen.
    shown: Writes,
}

/// A bit for each write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Writes(u8);

impl Writes {
    const DELETION: Self = Self(1);

    const fn includes(self, other: Self) -> bool {
        other.0 & !self.0 == 0
    }
}

type Version = Option<(Ballot, u8)>;

/// An absent key has no version. It keeps the `writes` of its tombstone, for the checks alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Record {
    version: Version,
    writes: Writes,
    deleted: bool,
}

impl Record {
    fn is_tombstone_of(self, ballot: Ballot) -> bool {
        self.deleted && self.version.is_some_and(|(of, _)| of == ballot)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Replica {
    promise: Ballot,
    record: Record,
    copied: bool,
}

impl Replica {
    fn has_accepted(self, version: Version) -> bool {
        self.record.version == version && !self.copied
    }
}

/// The ballot of a candidate or leader is its own promise.
#[derive(Clone, Copy, Default, Hash)]
enum Role {
    #[default]
    Follower,
    Candidate {
        promised: Set,
        newest: Record,
        undecided: bool,
    },
    Leader(Leader),
}

#[derive(Clone, Copy, Default, Hash)]
struct Leader {
    seq: u8,
    /// What has to be re-proposed.
    undecided: Option<Record>,
    /// While the leader's record is inflight: what had been shown before it.
    inflight: Option<Writes>,
    acked: Set,
    /// Whom a survey has found with the leader's tombstone.
    has_tombstone: Set,
    /// Who counts for M5, and who for M6.
    equal: Set,
    promised: Set,
}

impl Leader {
    const fn may_show(self) -> bool {
        self.undecided.is_none() && self.inflight.is_none()
    }
}

#[derive(Clone, Copy, Hash)]
struct Read {
    node: Node,
    question: Question,
    record: Record,
    shown_before: Writes,
    confirmed: Set,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Stand,
    Write,
    Delete,
    Repropose,
    RemoveTombstone,
    Read,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Question {
    Prepare(Ballot),
    /// With a record of an earlier ballot it is a fill.
    Accept(Ballot, Record),
    Survey(Ballot, Version),
    Clean(Ballot, Version),
    Drop(Version),
    ReadIndex {
        ballot: Ballot,
        id: u8,
    },
    Query {
        id: u8,
    },
}

impl Strong {
    /// Returns false if the node has promised more.
    fn promise(&mut self, node: Node, ballot: Ballot) -> bool {
        if ballot > self.replicas[node].promise {
            self.replicas[node].promise = ballot;
            self.roles[node] = Role::Follower;
        }
        ballot == self.replicas[node].promise
    }

    fn propose(&mut self, node: Node, change: impl FnOnce(&mut Record)) {
        let (Role::Leader(leader), replica) = (&mut self.roles[node], &mut self.replicas[node])
        else {
            unreachable!("only leaders are offered writes");
        };
        let seq = leader.seq + 1;
        replica.record = leader.undecided.unwrap_or(replica.record);
        replica.record.version = Some((replica.promise, seq));
        change(&mut replica.record);
        *leader = Leader { seq, inflight: Some(self.shown), ..Leader::default() };
    }

    fn show(&mut self, writes: Writes, shown_before: Writes) -> Verdict {
        if writes.includes(self.shown) {
            self.shown = writes;
        }
        let in_order = self.shown.includes(writes) && writes.includes(shown_before);
        if in_order { Ok(()) } else { Err("I15: a reply is not linearizable") }
    }

    /// Offers only what can have an effect, judged by the member's state.
    fn leader_questions(
        &self,
        at: At<'_>,
        leader: Leader,
        to: Node,
        mut offer: impl FnMut(Question),
    ) {
        let (Replica { promise: ballot, record, .. }, theirs) =
            (self.replicas[at.me], self.replicas[to]);
        let (equal, decided) =
            (theirs.record.version == record.version, leader.undecided.is_none());
        let awaited = leader.inflight.is_some() && !leader.acked.has(to);
        if theirs.promise < ballot {
            offer(Question::Prepare(ballot));
        }
        if decided
            && theirs.promise <= ballot
            && (awaited || theirs.record.version < record.version)
        {
            offer(Question::Accept(ballot, record));
        }
        let syncs = may_sync(at) && !(leader.equal & leader.promised).has(to);
        let removes = record.is_tombstone_of(ballot) && !leader.has_tombstone.has(to);
        if syncs || (equal && (awaited || removes)) {
            offer(Question::Survey(ballot, record.version));
        }
        if decided && equal && theirs.copied {
            offer(Question::Clean(ballot, record.version));
        }
        if record.version.is_none() && theirs.record.is_tombstone_of(ballot) {
            offer(Question::Drop(theirs.record.version));
        }
    }

    fn on_surveyed(&mut self, at: At<'_>, from: Node, theirs: Replica) {
        let (Role::Leader(leader), own) = (&mut self.roles[at.me], self.replicas[at.me]) else {
            return;
        };
        let equal = theirs.record.version == own.record.version;
        if leader.inflight.is_some() && theirs.has_accepted(own.record.version) {
            leader.acked.add(from);
        }
        if equal && own.record.is_tombstone_of(own.promise) {
            leader.has_tombstone.add(from);
        }
        let equal = equal || !at.setup.obeys(Rule::M5Equal);
        let promised = theirs.promise == own.promise || !at.setup.obeys(Rule::M6Promised);
        if !may_sync(at) || (equal != promised && at.setup.obeys(Rule::M6PromisedFirst)) {
            return;
        }
        if equal {
            leader.equal.add(from);
        }
        if promised {
            leader.promised.add(from);
        }
    }
}

fn may_sync(at: At<'_>) -> bool {
    at.is_syncing() || !at.setup.obeys(Rule::M5SameMap)
}

impl Protocol for Strong {
    type Action = Action;
    type Question = Question;
    type Answer = (Question, Replica);
    type Disk = Replica;

    fn new(setup: &Setup) -> Self {
        let record = Record { version: Some((Ballot::FIRST, 0)), ..Record::default() };
        let mut strong = Self::default();
        for node in setup.map(0).listed.iter() {
            strong.replicas[node] = Replica { promise: Ballot::FIRST, record, copied: false };
        }
        strong.roles[Node::A] = Role::Leader(Leader::default());
        if setup.budget.deposed {
            for node in (setup.map(0).voters - Set::only(Node::A)).iter() {
                strong.promise(node, Ballot::FIRST.next(Node::B));
            }
            strong.roles[Node::B] = Role::Leader(Leader::default());
        }
        strong
    }

    fn actions(&self, at: At<'_>, left: Budget, mut offer: impl FnMut(Action)) {
        let mut offer_if = |possible: bool, action| {
            if possible && !at.is_recovering() {
                offer(action);
            }
        };
        let own = self.replicas[at.me];
        let Role::Leader(leader) = self.roles[at.me] else {
            offer_if(left.elections > 0, Action::Stand);
            return offer_if(left.reads > 0 && !own.copied, Action::Read);
        };
        offer_if(left.writes > 0, Action::Write);
        offer_if(left.deletion, Action::Delete);
        offer_if(left.reads > 0 && leader.may_show(), Action::Read);
        let old = leader.seq == 0 && own.promise != Ballot::FIRST;
        offer_if(leader.undecided.is_some() || (old && left.reproposals > 0), Action::Repropose);
        let all = if at.setup.obeys(Rule::M9Learners) { at.map().listed } else { at.map().voters };
        let everywhere = leader.has_tombstone.has_all(all - Set::only(at.me));
        offer_if(everywhere && own.record.is_tombstone_of(own.promise), Action::RemoveTombstone);
    }

    fn act(&mut self, at: At<'_>, left: &mut Budget, action: Action) {
        let (node, Replica { promise, record, copied }) = (at.me, self.replicas[at.me]);
        let write = |write: Writes| {
            move |record: &mut Record| {
                record.writes.0 |= write.0;
                record.deleted = write == Writes::DELETION;
            }
        };
        match action {
            Action::Stand => {
                left.elections -= 1;
                self.promise(node, promise.next(node));
                self.roles[node] =
                    Role::Candidate { promised: Set::NONE, newest: record, undecided: copied };
            }
            Action::Write => {
                self.propose(node, write(Writes(1 << left.writes)));
                left.writes -= 1;
            }
            Action::Delete => {
                left.deletion = false;
                self.propose(node, write(Writes::DELETION));
            }
            Action::Repropose => {
                if let Role::Leader(Leader { undecided: None, .. }) = self.roles[node] {
                    left.reproposals -= 1;
                }
                self.propose(node, |_| {});
            }
            Action::RemoveTombstone => self.replicas[node].record.version = None,
            Action::Read => {
                left.reads -= 1;
                let question = match self.roles[node] {
                    Role::Leader(_) => Question::ReadIndex { ballot: promise, id: left.reads },
                    Role::Follower | Role::Candidate { .. } => Question::Query { id: left.reads },
                };
                let (shown_before, confirmed) = (self.shown, Set::NONE);
                self.read = Some(Read { node, question, record, shown_before, confirmed });
            }
        }
    }

    fn questions(&self, at: At<'_>, to: Node, mut offer: impl FnMut(Question)) {
        if let Some(read) = self.read.filter(|read| read.node == at.me && !read.confirmed.has(to)) {
            offer(read.question);
        }
        match self.roles[at.me] {
            Role::Candidate { promised, .. } if !promised.has(to) => {
                offer(Question::Prepare(self.replicas[at.me].promise));
            }
            Role::Leader(leader) => self.leader_questions(at, leader, to, offer),
            Role::Follower | Role::Candidate { .. } => {}
        }
    }

    fn answer(&mut self, at: At<'_>, _from: Sender, question: Question) -> Option<Self::Answer> {
        if let Question::Prepare(ballot) | Question::Accept(ballot, _) = question
            && !self.promise(at.me, ballot)
        {
            return None;
        }
        let own = &mut self.replicas[at.me];
        match question {
            Question::Accept(_, record) => own.record = own.record.max(record),
            Question::Clean(ballot, version) => {
                own.copied &= (ballot, version) != (own.promise, own.record.version);
                return None;
            }
            Question::Drop(version) => {
                own.record.version.take_if(|held| Some(*held) == version);
                return None;
            }
            Question::ReadIndex { ballot, .. } if ballot < own.promise => return None,
            Question::Prepare(_)
            | Question::Survey(..)
            | Question::ReadIndex { .. }
            | Question::Query { .. } => {}
        }
        Some((question, *own))
    }

    fn on_answer(&mut self, at: At<'_>, from: Node, (question, theirs): Self::Answer) {
        let own = self.replicas[at.me];
        if let Some(read) = self.read.as_mut().filter(|read| read.question == question) {
            let by_leader = matches!(question, Question::ReadIndex { .. });
            if by_leader || theirs.has_accepted(read.record.version) {
                read.confirmed.add(from);
            }
        } else if question == Question::Survey(own.promise, own.record.version) {
            self.on_surveyed(at, from, theirs);
        } else if question == Question::Prepare(own.promise)
            && let Role::Candidate { promised, newest, undecided } = &mut self.roles[at.me]
        {
            promised.add(from);
            *undecided |= !theirs.has_accepted(newest.version);
            *newest = theirs.record.max(*newest);
        } else if question == Question::Accept(own.promise, own.record)
            && let Role::Leader(Leader { inflight: Some(_), acked, .. }) = &mut self.roles[at.me]
        {
            acked.add(from);
        }
    }

    fn settle(&mut self, at: At<'_>) -> Verdict {
        if let Some(read) =
            self.read.take_if(|read| read.node == at.me && at.has_quorum(read.confirmed))
        {
            self.show(read.record.writes, read.shown_before)?;
        }
        let role = &mut self.roles[at.me];
        if let Role::Candidate { promised, newest, undecided } = *role
            && at.has_quorum(promised)
        {
            *role = Role::Leader(Leader {
                undecided: undecided.then_some(newest),
                ..Leader::default()
            });
        }
        let Role::Leader(leader) = role else { return Ok(()) };
        if may_sync(at) && at.has_quorum(leader.equal) && at.has_quorum(leader.promised) {
            (leader.equal, leader.promised) = (Set::NONE, Set::NONE);
            self.synced = true;
        }
        let Some(shown_before) = leader.inflight.take_if(|_| at.has_quorum(leader.acked)) else {
            return Ok(());
        };
        leader.acked = Set::NONE;
        self.show(self.replicas[at.me].record.writes, shown_before)
    }

    fn void(&mut self, node: Node, members: Set) {
        let void = |answered: &mut Set| *answered = *answered - members;
        if let Some(read) = self.read.as_mut().filter(|read| read.node == node) {
            void(&mut read.confirmed);
        }
        match &mut self.roles[node] {
            Role::Follower => {}
            Role::Candidate { promised, .. } => void(promised),
            Role::Leader(Leader { acked, has_tombstone, equal, promised, .. }) => {
                [acked, has_tombstone, equal, promised].into_iter().for_each(void);
            }
        }
    }

    /// A read goes on if the node itself would answer the same again.
    fn on_map(&mut self, at: At<'_>) {
        let own = self.replicas[at.me];
        let outdated = |read: &Read| {
            if let Question::ReadIndex { ballot, .. } = read.question {
                ballot < own.promise
            } else {
                !own.has_accepted(read.record.version) && at.setup.obeys(Rule::M3VoidOwn)
            }
        };
        self.read.take_if(|read| read.node == at.me && outdated(read));
    }

    fn restart(&mut self, node: Node) {
        self.roles[node] = Role::Follower;
        self.read.take_if(|read| read.node == node);
    }

    fn lose_disk(&mut self, node: Node) {
        self.replicas[node] = Replica::default();
    }

    fn disk(&self, node: Node) -> Replica {
        self.replicas[node]
    }

    fn copy(&mut self, at: At<'_>, disk: Replica) {
        let own = &mut self.replicas[at.me];
        own.promise = own.promise.max(disk.promise);
        own.record = own.record.max(disk.record);
        own.copied = true;
    }

    fn restart_recovery(&mut self, at: At<'_>) {
        self.replicas[at.me].record = Record::default();
    }

    fn chooses_next(&mut self, setup: &Setup, cluster: &Cluster) -> bool {
        !setup.is_before_last_step(cluster.chosen) || std::mem::take(&mut self.synced)
    }

    /// No election and no read that could begin now may find less than clients have seen.
    fn check(&self, setup: &Setup, cluster: &Cluster) -> Verdict {
        let stale = (Set::ALL - cluster.recovering)
            .filter(|node| !self.replicas[node].record.writes.includes(self.shown));
        if stale == Set::NONE {
            return Ok(());
        }
        let members = setup.map(cluster.chosen).listed - cluster.recovering;
        let removed = |node| self.replicas[node].record.version.is_none();
        if members.iter().any(removed)
            && (members & stale)
                .iter()
                .any(|node| !self.replicas[node].record.writes.includes(Writes::DELETION))
        {
            return Err("I18: a member has a value whose tombstone was removed");
        }
        for (map, members) in cluster.electorates(setup) {
            for node in (members & stale).iter() {
                let Replica { promise, record, .. } = self.replicas[node];
                if map.is_quorum(members.filter(|other| self.replicas[other].record <= record)) {
                    return Err("I16: the newest record of a quorum lacks a write that was shown");
                }
                if matches!(self.roles[node], Role::Leader(leader) if leader.may_show())
                    && map
                        .is_quorum(members.filter(|other| self.replicas[other].promise <= promise))
                {
                    return Err("I15: a quorum would confirm a leader's stale read");
                }
            }
        }
        Ok(())
    }
}
