//! The choice of maps (M1): an instance of Paxos for each epoch, with one promise for all of them.
//!
//! The scenario fixes the quorums of each epoch. What else a map says differs with the ballot that
//! first proposed it, so that ballot stands for its content. No two contents may be chosen.

use crate::{
    map::{Ballot, ByNode, Node, Set},
    protocol::{At, Cluster, Protocol, Sender, Verdict},
    setup::{Budget, Rule, Setup},
};

const EPOCHS_MAX: usize = 8;

#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct Choice {
    acceptors: ByNode<Acceptor>,
    coordinators: ByNode<Option<Coordinator>>,
    /// By epoch: the content of the map after it.
    chosen: [Option<Ballot>; EPOCHS_MAX],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Acceptor {
    promise: Ballot,
    /// For the epoch after the node's own.
    accepted: Option<Proposal>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Proposal {
    ballot: Ballot,
    content: Ballot,
}

#[derive(Clone, Copy, Default, Hash)]
struct Coordinator {
    /// The highest proposal that others have accepted.
    found: Option<Proposal>,
    proposed: Option<Ballot>,
    answered: Set,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Stand;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Question {
    Prepare(Ballot),
    Accept(Proposal),
}

impl Choice {
    fn question(&self, node: Node) -> Option<Question> {
        let ballot = self.acceptors[node].promise;
        let accept = |content| Question::Accept(Proposal { ballot, content });
        Some(self.coordinators[node]?.proposed.map_or(Question::Prepare(ballot), accept))
    }

    fn propose(&mut self, node: Node, found: Option<Proposal>) {
        let ballot = self.acceptors[node].promise;
        let content = found.map_or(ballot, |proposal| proposal.content);
        self.acceptors[node].accepted = Some(Proposal { ballot, content });
        self.coordinators[node] =
            Some(Coordinator { proposed: Some(content), ..Coordinator::default() });
    }
}

impl Protocol for Choice {
    type Action = Stand;
    type Question = Question;
    type Answer = (Question, Option<Proposal>);
    type Disk = Acceptor;

    fn new(_setup: &Setup) -> Self {
        let mut choice = Self::default();
        choice.acceptors[Node::A].promise = Ballot::FIRST;
        choice.coordinators[Node::A] = Some(Coordinator::default());
        choice
    }

    fn actions(&self, at: At<'_>, left: Budget, mut offer: impl FnMut(Stand)) {
        if left.elections > 0 && !at.is_recovering() {
            offer(Stand);
        }
    }

    fn act(&mut self, at: At<'_>, left: &mut Budget, _action: Stand) {
        left.elections -= 1;
        self.acceptors[at.me].promise = self.acceptors[at.me].promise.next(at.me);
        self.coordinators[at.me] = Some(Coordinator::default());
    }

    fn questions(&self, at: At<'_>, to: Node, offer: impl FnMut(Question)) {
        if self.coordinators[at.me].is_some_and(|coordinator| !coordinator.answered.has(to)) {
            self.question(at.me).into_iter().for_each(offer);
        }
    }

    fn answer(&mut self, at: At<'_>, from: Sender, question: Question) -> Option<Self::Answer> {
        let (Question::Prepare(ballot) | Question::Accept(Proposal { ballot, .. })) = question;
        let acceptor = &mut self.acceptors[at.me];
        if from.epoch != at.epoch() || ballot < acceptor.promise {
            return None;
        }
        acceptor.promise = ballot;
        self.coordinators[at.me] = None;
        if let Question::Accept(proposal) = question {
            acceptor.accepted = Some(proposal);
        }
        Some((question, acceptor.accepted))
    }

    fn on_answer(&mut self, at: At<'_>, from: Node, (question, accepted): Self::Answer) {
        if self.question(at.me) == Some(question)
            && let Some(coordinator) = &mut self.coordinators[at.me]
        {
            coordinator.answered.add(from);
            coordinator.found = coordinator.found.max(accepted);
        }
    }

    fn settle(&mut self, at: At<'_>) -> Verdict {
        let coordinator = self.coordinators[at.me].filter(|it| at.has_quorum(it.answered));
        let Some(Coordinator { found, proposed, .. }) = coordinator else { return Ok(()) };
        let Some(content) = proposed else {
            let found = found.max(self.acceptors[at.me].accepted);
            self.propose(at.me, found.filter(|_| at.setup.obeys(Rule::M1AskFirst)));
            return self.settle(at);
        };
        let first = *self.chosen[usize::from(at.epoch())].get_or_insert(content);
        if first == content { Ok(()) } else { Err("two maps have one epoch") }
    }

    fn void(&mut self, node: Node, members: Set) {
        if let Some(coordinator) = &mut self.coordinators[node] {
            coordinator.answered = coordinator.answered - members;
        }
    }

    fn on_map(&mut self, at: At<'_>) {
        self.acceptors[at.me].accepted = None;
        if let Some(coordinator) = &mut self.coordinators[at.me] {
            *coordinator = Coordinator::default();
        }
    }

    fn restart(&mut self, node: Node) {
        self.coordinators[node] = None;
    }

    fn lose_disk(&mut self, node: Node) {
        self.acceptors[node] = Acceptor::default();
    }

    fn disk(&self, node: Node) -> Acceptor {
        self.acceptors[node]
    }

    fn copy(&mut self, at: At<'_>, disk: Acceptor) {
        let acceptor = &mut self.acceptors[at.me];
        acceptor.promise = acceptor.promise.max(disk.promise);
        if at.setup.obeys(Rule::M1CopyProposal) {
            acceptor.accepted = acceptor.accepted.max(disk.accepted);
        }
    }

    fn chooses_next(&mut self, _setup: &Setup, cluster: &Cluster) -> bool {
        self.chosen[usize::from(cluster.chosen)].is_some()
    }
}
