//! The fixed parameters of a search: the configurations, the bounds, and the rule that is disabled.

use crate::configuration::{Configuration, Epoch, Set};

/// A clause of a rule of `docs/internals/membership.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// A node receives a configuration before any message that was sent under it.
    M2MapFirst,
    /// The configuration survives a restart.
    M2Durable,
    /// A new configuration invalidates the responses counted so far.
    M3VoidCounted,
    /// A new configuration invalidates what the node has read from its own replica.
    M3VoidOwn,
    /// The last step of a membership change, which switches the voters or removes members, is preceded by a joint
    /// configuration. That needs a majority of both the old and the new voters.
    M4Joint,
    /// The last step waits until a quorum has completed repair passes.
    M7Quorum,
    /// The last step also waits for the passes of every leaving member that is not dead.
    M7Leavers,
    /// The last step waits for a leaving member even if it is a learner.
    M7Learners,
    /// A repair pass counts only if it started under the configuration before the last step.
    M7SameMap,
    /// A repair pass counts only if its node was not recovering when it started.
    M7Recovered,
    /// A leaving member accepts no writes under a joint configuration.
    M7NoWrites,
    /// A recovery ends only when the nodes that have not responded are not a majority of the voters.
    M8Voters,
    /// A recovery ends only when the nodes that have not responded are not a majority of the members that stay.
    M8Staying,
    /// A recovery starts over with each new configuration.
    M8StartOver,
    /// A recovery that starts over picks a new donor: the first member that it copies from, whose watermark decides
    /// which of the node's own records were deleted.
    M8NewDonor,
    /// A recovery that starts over drops the records written by nodes that are no longer members.
    M8DropGone,
    /// The responses that a member sent before it lost data are invalid.
    M8VoidLost,
    /// The removal of a tombstone waits for learners.
    M9Learners,
    /// A new configuration invalidates all marks (the clocks up to which peers have applied writes).
    M10VoidMarks,
    /// A mark counts only between nodes with the same configuration.
    M10SameMap,
    /// A mark counts only after a repair pass under that configuration.
    M10AfterPass,
    /// The GC watermark applies to versions written by current and former members, but not to those written by members
    /// that join after it was computed.
    M10NoLaterMembers,
    /// A node exchanges no messages with nodes that its configuration does not list.
    M11Unlisted,
}

/// How many more times each kind of event may happen in a run. All other steps are unbounded.
#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct Budget {
    pub(crate) writes: u8,
    /// Writes to the eventual database.
    pub(crate) local_writes: u8,
    pub(crate) reads: u8,
    pub(crate) delays: u8,
    pub(crate) restarts: u8,
    pub(crate) deletion: bool,
    pub(crate) disk_loss: bool,
}

impl Budget {
    /// Parses a budget. Each word allows one event, as in `write write read loss`.
    fn parse(text: &str) -> Self {
        let mut budget = Self::default();
        for word in text.split_whitespace() {
            match word {
                "write" => budget.writes += 1,
                "local" => budget.local_writes += 1,
                "read" => budget.reads += 1,
                "delay" => budget.delays += 1,
                "restart" => budget.restarts += 1,
                "delete" => budget.deletion = true,
                "loss" => budget.disk_loss = true,
                _ => panic!("no such event: {word}"),
            }
        }
        budget
    }
}

pub(crate) struct Setup {
    /// The configurations in order. All members of the first one start with it, and are caught up.
    configurations: Vec<Configuration>,
    pub(crate) budget: Budget,
    without: Option<Rule>,
}

impl Setup {
    pub(crate) fn new(configurations: &str, budget: &str, without: Option<Rule>) -> Self {
        let mut configurations: Vec<Configuration> =
            configurations.split_whitespace().map(Configuration::parse).collect();
        if without == Some(Rule::M4Joint) {
            configurations
                .iter_mut()
                .for_each(|configuration| configuration.staying = configuration.voters);
        }
        Self { configurations, budget: Budget::parse(budget), without }
    }

    pub(crate) fn obeys(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    #[inline]
    pub(crate) fn configuration(&self, epoch: Epoch) -> Configuration {
        self.configurations[usize::from(epoch)]
    }

    pub(crate) fn last(&self) -> Epoch {
        (self.configurations.len() - 1) as Epoch
    }

    /// Whether the next configuration has different voters or fewer members, and so has to wait for M7.
    pub(crate) fn is_before_last_step(&self, epoch: Epoch) -> bool {
        let (configuration, next) =
            (self.configuration(epoch), self.configuration(self.last().min(epoch + 1)));
        configuration.voters != next.voters || !next.listed.has_all(configuration.listed)
    }

    /// Returns the members of this configuration and of all earlier ones.
    #[inline]
    pub(crate) fn ever_listed(&self, epoch: Epoch) -> Set {
        (0..=epoch).fold(Set::NONE, |all, epoch| all | self.configuration(epoch).listed)
    }
}
