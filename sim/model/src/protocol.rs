//! What a model has to define, and what it may know of the cluster around it.

use std::{fmt::Debug, hash::Hash};

use crate::{
    configuration::{ByNode, Configuration, Epoch, Node, Set},
    setup::{Budget, Setup},
};

/// The error names the invariant that is broken.
pub(crate) type Verdict = Result<(), &'static str>;

pub(crate) trait Value: Copy + Debug + Eq + Hash {}

impl<T: Copy + Debug + Eq + Hash> Value for T {}

/// The state of all nodes in one part of the protocol. [`crate::world`] adds links, faults, the propagation of
/// configurations, and recovery.
pub(crate) trait Protocol: Copy + Hash {
    /// What a node does by itself, or for a client.
    type Action: Value;
    type Question: Value;
    type Answer: Value;
    /// What a recovery copies.
    type Disk: Value;

    fn new(setup: &Setup) -> Self;

    fn actions(&self, at: At<'_>, left: Budget, offer: impl FnMut(Self::Action));
    fn act(&mut self, at: At<'_>, left: &mut Budget, action: Self::Action);

    fn questions(&self, at: At<'_>, to: Node, offer: impl FnMut(Self::Question));
    fn answer(
        &mut self,
        at: At<'_>,
        from: Sender,
        question: Self::Question,
    ) -> Option<Self::Answer>;
    fn on_answer(&mut self, at: At<'_>, from: Node, answer: Self::Answer);
    /// Completes every operation for which the node has enough responses.
    fn settle(&mut self, at: At<'_>) -> Verdict;
    /// Makes `node` discard the responses that it has counted from `members`.
    fn void(&mut self, node: Node, members: Set);

    fn on_map(&mut self, _at: At<'_>) {}
    fn restart(&mut self, node: Node);
    fn lose_disk(&mut self, node: Node);
    fn disk(&self, node: Node) -> Self::Disk;
    fn copy(&mut self, at: At<'_>, disk: Self::Disk);
    fn restart_recovery(&mut self, _at: At<'_>) {}

    /// Whether the configuration after the newest chosen one can be chosen too.
    fn chooses_next(&mut self, setup: &Setup, cluster: &Cluster) -> bool;
    fn check(&self, _setup: &Setup, _cluster: &Cluster) -> Verdict {
        Ok(())
    }
}

#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct Cluster {
    /// The newest configuration that any node can learn.
    pub(crate) chosen: Epoch,
    pub(crate) epochs: ByNode<Epoch>,
    /// The nodes that are recovering, including new nodes.
    pub(crate) recovering: Set,
    /// The node that has lost its disk, if any.
    pub(crate) lost: Set,
    pub(crate) aware_of_loss: Set,
}

impl Cluster {
    /// Returns each chosen configuration that can still reach a quorum, with the members that would respond under it.
    pub(crate) fn electorates(&self, setup: &Setup) -> impl Iterator<Item = (Configuration, Set)> {
        (0..=self.chosen).filter_map(|epoch| {
            let configuration = setup.configuration(epoch);
            let members =
                (configuration.listed - self.recovering).filter(|node| self.epochs[node] <= epoch);
            configuration.is_quorum(members).then_some((configuration, members))
        })
    }
}

/// The context of an event: the node at which it happens, and the cluster around it.
#[derive(Clone, Copy)]
pub(crate) struct At<'a> {
    pub(crate) me: Node,
    pub(crate) setup: &'a Setup,
    pub(crate) cluster: Cluster,
}

impl At<'_> {
    #[inline]
    pub(crate) fn epoch(self) -> Epoch {
        self.cluster.epochs[self.me]
    }

    #[inline]
    pub(crate) fn configuration(self) -> Configuration {
        self.setup.configuration(self.epoch())
    }

    #[inline]
    pub(crate) fn is_recovering(self) -> bool {
        self.cluster.recovering.has(self.me)
    }

    /// Whether these members and this node are a quorum.
    #[inline]
    pub(crate) fn has_quorum(self, others: Set) -> bool {
        self.configuration().is_quorum(others | Set::only(self.me))
    }

    /// Whether the last step of a membership change is waiting for repair reports under this node's configuration.
    #[inline]
    pub(crate) fn is_syncing(self) -> bool {
        self.epoch() == self.cluster.chosen && self.setup.is_before_last_step(self.epoch())
    }
}

/// The sender of a message, and its state when it sent it.
#[derive(Clone, Copy, Hash)]
pub(crate) struct Sender {
    pub(crate) node: Node,
    pub(crate) epoch: Epoch,
    pub(crate) aware_of_loss: bool,
}
