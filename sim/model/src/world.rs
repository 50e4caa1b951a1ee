//! What all models share: links, faults, the propagation of configurations (M2, M3, M11) and recovery (M8).
//!
//! A request and its response are one step, unless one of them is delayed. A delayed message arrives at any later time,
//! or is lost when the next message uses its link. Any request may be repeated or never sent, and a node may learn any
//! chosen configuration at any time.

use crate::{
    configuration::{ByNode, Configuration, Epoch, Node, Set},
    protocol::{At, Cluster, Protocol, Sender, Verdict},
    setup::{Budget, Rule, Setup},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step<A, Q> {
    Act(Node, A),
    Ask(Node, Node, Q, Delay),
    /// The first node asks the second for its disk.
    Recover(Node, Node, Delay),
    Deliver(usize),
    Learn(Node, Epoch),
    Restart(Node),
    LoseDisk(Node),
}

pub(crate) type StepOf<P> = Step<<P as Protocol>::Action, <P as Protocol>::Question>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delay {
    None,
    Question,
    Answer,
}

#[derive(Clone, Copy, Hash)]
struct Message<P: Protocol> {
    from: Sender,
    to: Node,
    body: Body<P>,
    /// Whether the sender has restarted since, so that a response would reach nobody.
    orphaned: bool,
}

#[derive(Clone, Copy, Hash)]
enum Body<P: Protocol> {
    Question(P::Question),
    Answer(P::Answer),
    Recover,
    Disk(P::Disk),
}

impl<P: Protocol> Message<P> {
    const fn is_answer(&self) -> bool {
        matches!(self.body, Body::Answer(_) | Body::Disk(_))
    }

    const fn link(&self) -> (Node, Node, bool) {
        (self.from.node, self.to, self.is_answer())
    }
}

#[derive(Clone, Copy, Hash)]
pub(crate) struct World<P: Protocol> {
    protocol: P,
    cluster: Cluster,
    /// For each recovering node, the nodes that have responded to it.
    sources: ByNode<Set>,
    delayed: [Option<Message<P>>; 2],
    left: Budget,
}

impl<P: Protocol> World<P> {
    pub(crate) fn new(setup: &Setup) -> Self {
        let members = setup.configuration(0).listed;
        let mut world = Self {
            protocol: P::new(setup),
            cluster: Cluster { recovering: Set::ALL - members, ..Cluster::default() },
            sources: ByNode::default(),
            delayed: [None; 2],
            left: setup.budget,
        };
        world.choose_maps(setup);
        world
    }

    pub(crate) fn has_changed_members(&self, setup: &Setup) -> bool {
        self.cluster.chosen == setup.last()
    }

    pub(crate) fn steps(&self, setup: &Setup, steps: &mut Vec<StepOf<P>>) {
        steps.clear();
        let delayed = (0..self.delayed.len()).filter(|index| self.delayed[*index].is_some());
        steps.extend(delayed.map(Step::Deliver));
        let may_delay = self.left.delays > 0 && steps.len() < self.delayed.len();
        let delays: &[Delay] =
            if may_delay { &[Delay::None, Delay::Question, Delay::Answer] } else { &[Delay::None] };
        for me in setup.ever_listed(self.cluster.chosen).iter() {
            let at = self.at(setup, me);
            let newer = at.epoch() + 1..=self.cluster.chosen;
            // A node that learns of its own removal just goes silent, which any node may do anyway.
            let newer = newer.filter(|epoch| setup.configuration(*epoch).listed.has(me));
            steps.extend(newer.map(|epoch| Step::Learn(me, epoch)));
            if !peers(at).has(me) {
                continue;
            }
            self.protocol.actions(at, self.left, |action| steps.push(Step::Act(me, action)));
            for to in (peers(at) - self.cluster.recovering - Set::only(me)).iter() {
                if at.is_recovering() && !self.sources[me].has(to) {
                    steps.extend(delays.iter().map(|delay| Step::Recover(me, to, *delay)));
                }
                self.protocol.questions(at, to, |question| {
                    steps.extend(delays.iter().map(|delay| Step::Ask(me, to, question, *delay)));
                });
            }
            if !at.is_recovering() {
                steps.extend((self.left.restarts > 0).then_some(Step::Restart(me)));
                steps.extend(self.left.disk_loss.then_some(Step::LoseDisk(me)));
            }
        }
    }

    pub(crate) fn take(&mut self, setup: &Setup, step: StepOf<P>) -> Verdict {
        match step {
            Step::Act(node, action) => {
                self.protocol.act(self.at(setup, node), &mut self.left, action);
                self.protocol.settle(self.at(setup, node))?;
            }
            Step::Ask(from, to, question, delay) => {
                self.send(setup, (from, to), Body::Question(question), delay)?;
            }
            Step::Recover(from, to, delay) => self.send(setup, (from, to), Body::Recover, delay)?,
            Step::Deliver(index) => {
                let message = self.delayed[index].take().expect("the step was offered");
                self.receive(setup, message, Delay::None)?;
            }
            Step::Learn(node, epoch) => {
                self.adopt(setup, node, epoch);
                self.protocol.settle(self.at(setup, node))?;
            }
            Step::Restart(node) => {
                self.left.restarts -= 1;
                self.restart(node);
                if !setup.obeys(Rule::M2Durable) {
                    self.cluster.epochs[node] = 0;
                }
            }
            Step::LoseDisk(node) => {
                self.left.disk_loss = false;
                self.restart(node);
                self.protocol.lose_disk(node);
                self.cluster.epochs[node] = 0;
                self.cluster.recovering.add(node);
                self.cluster.lost.add(node);
                self.cluster.aware_of_loss.add(node);
            }
        }
        self.choose_maps(setup);
        self.protocol.check(setup, &self.cluster)
    }

    const fn at<'a>(&self, setup: &'a Setup, me: Node) -> At<'a> {
        At { me, setup, cluster: self.cluster }
    }

    /// Chooses each configuration as early as allowed. No node has to learn it, so this excludes no run.
    fn choose_maps(&mut self, setup: &Setup) {
        while !self.has_changed_members(setup) && self.protocol.chooses_next(setup, &self.cluster) {
            self.cluster.chosen += 1;
        }
    }

    fn restart(&mut self, node: Node) {
        self.protocol.restart(node);
        for delayed in &mut self.delayed {
            delayed.take_if(|message| message.to == node);
            if let Some(message) = delayed {
                message.orphaned |= message.from.node == node;
            }
        }
    }

    fn send(
        &mut self,
        setup: &Setup,
        (node, to): (Node, Node),
        body: Body<P>,
        delay: Delay,
    ) -> Verdict {
        let aware_of_loss = self.cluster.aware_of_loss.has(node);
        let from = Sender { node, epoch: self.cluster.epochs[node], aware_of_loss };
        let message = Message { from, to, body, orphaned: false };
        for delayed in &mut self.delayed {
            delayed.take_if(|earlier| earlier.link() == message.link());
        }
        if delay != if message.is_answer() { Delay::Answer } else { Delay::Question } {
            return self.receive(setup, message, delay);
        }
        self.left.delays -= 1;
        let free = self.delayed.iter_mut().find(|delayed| delayed.is_none());
        *free.expect("a delay is offered only if there is room") = Some(message);
        Ok(())
    }

    fn receive(&mut self, setup: &Setup, message: Message<P>, delay: Delay) -> Verdict {
        let Message { from, to: me, body, orphaned } = message;
        if setup.obeys(Rule::M2MapFirst) {
            self.adopt(setup, me, from.epoch);
        }
        let peers = peers(self.at(setup, me));
        if !peers.has(me) || !peers.has(from.node) || !self.admit_incarnation(setup, me, from) {
            return Ok(());
        }
        let at = self.at(setup, me);
        let is_current = from.epoch >= at.epoch();
        let mut reply = None;
        match body {
            Body::Question(question) => {
                reply = self.protocol.answer(at, from, question).map(Body::Answer);
            }
            Body::Recover => reply = Some(Body::Disk(self.protocol.disk(me))),
            Body::Answer(answer) if is_current => {
                self.protocol.on_answer(at, from.node, answer);
            }
            Body::Disk(disk) if is_current && at.is_recovering() => {
                self.recover(at, from.node, disk)
            }
            Body::Answer(_) | Body::Disk(_) => {}
        }
        self.protocol.settle(self.at(setup, me))?;
        let reply = reply.filter(|_| !orphaned);
        reply.map_or(Ok(()), |reply| self.send(setup, (me, from.node), reply, delay))
    }

    /// Processes the news of a disk loss, which precedes all other messages. Returns false if the message is from an
    /// incarnation that is known to have ended.
    fn admit_incarnation(&mut self, setup: &Setup, me: Node, from: Sender) -> bool {
        let Cluster { lost, aware_of_loss, .. } = self.cluster;
        if aware_of_loss.has(me) {
            return from.aware_of_loss || !lost.has(from.node);
        }
        if from.aware_of_loss && setup.obeys(Rule::M8VoidLost) {
            self.cluster.aware_of_loss.add(me);
            self.protocol.void(me, lost);
            if self.sources[me].has_all(lost) {
                self.restart_recovery(self.at(setup, me));
            }
        }
        true
    }

    fn adopt(&mut self, setup: &Setup, me: Node, epoch: Epoch) {
        if epoch <= self.cluster.epochs[me] {
            return;
        }
        self.cluster.epochs[me] = epoch;
        let at = self.at(setup, me);
        self.protocol.on_map(at);
        if setup.obeys(Rule::M3VoidCounted) {
            self.protocol.void(me, Set::ALL);
        }
        if at.is_recovering() && setup.obeys(Rule::M8StartOver) {
            self.restart_recovery(at);
        }
    }

    fn restart_recovery(&mut self, at: At<'_>) {
        self.sources[at.me] = Set::NONE;
        self.protocol.restart_recovery(at);
    }

    fn recover(&mut self, at: At<'_>, source: Node, disk: P::Disk) {
        self.protocol.copy(at, disk);
        self.sources[at.me].add(source);
        let rest = Set::ALL - self.sources[at.me];
        let Configuration { voters, staying, .. } = at.configuration();
        let waits = |rule, members| at.setup.obeys(rule) && rest.is_majority_of(members);
        if !waits(Rule::M8Voters, voters) && !waits(Rule::M8Staying, staying) {
            self.sources[at.me] = Set::NONE;
            self.cluster.recovering = self.cluster.recovering - Set::only(at.me);
        }
    }
}

/// Returns the nodes that this node talks to. If it is not in the set itself, it talks to nobody.
fn peers(at: At<'_>) -> Set {
    if at.setup.obeys(Rule::M11Unlisted) {
        at.configuration().listed
    } else {
        at.setup.ever_listed(at.epoch())
    }
}
