//! What is fixed during a search: the maps, the bounds, and the rule that is taken out.

use crate::map::{Epoch, Map, Set};

/// A clause of a rule of `docs/reconfiguration.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    /// The map goes before all that is said under it.
    M2MapFirst,
    /// The map outlasts a restart.
    M2Durable,
    /// A new map voids the answers so far,
    M3VoidCounted,
    /// and what the node has read of its own copy.
    M3VoidOwn,
    /// The map before the last step has two majorities.
    M4Joint,
    /// A quorum has completed repair passes,
    M7Quorum,
    /// and so has every leaver that is not dead,
    M7Leavers,
    /// even if it is a learner,
    M7Learners,
    /// begun under that map,
    M7SameMap,
    /// by a node that was not recovering.
    M7Recovered,
    /// A leaver takes no writes under a joint map.
    M7NoWrites,
    /// Those whom a recovery has not heard are no majority of the voters,
    M8Voters,
    /// nor of those who stay.
    M8Staying,
    /// A recovery starts over with each new map,
    M8StartOver,
    /// takes a new donor,
    M8NewDonor,
    /// and drops the records that were written by nodes that are gone.
    M8DropGone,
    /// What a member said before it lost data is void.
    M8VoidLost,
    /// The removal of a tombstone waits for learners.
    M9Learners,
    /// A new map voids all marks.
    M10VoidMarks,
    /// A mark counts only between nodes with the same map,
    M10SameMap,
    /// after a repair pass under it.
    M10AfterPass,
    /// A watermark covers those that were gone when it was computed, and none that joined later.
    M10NoLaterMembers,
    /// Nodes that the map does not list are neither asked nor heard.
    M11Unlisted,
}

/// How often each may still happen in a run. All other steps are unbounded.
#[derive(Clone, Copy, Default, Hash)]
pub(crate) struct Budget {
    pub(crate) writes: u8,
    /// Of database 2.
    pub(crate) local_writes: u8,
    pub(crate) reads: u8,
    pub(crate) delays: u8,
    pub(crate) restarts: u8,
    pub(crate) deletion: bool,
    pub(crate) disk_loss: bool,
}

impl Budget {
    /// Each word allows one event, as in `write write read loss`.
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
    /// All members of the first one begin with it, and have caught up.
    maps: Vec<Map>,
    pub(crate) budget: Budget,
    without: Option<Rule>,
}

impl Setup {
    pub(crate) fn new(maps: &str, budget: &str, without: Option<Rule>) -> Self {
        let mut maps: Vec<Map> = maps.split_whitespace().map(Map::parse).collect();
        if without == Some(Rule::M4Joint) {
            maps.iter_mut().for_each(|map| map.staying = map.voters);
        }
        Self { maps, budget: Budget::parse(budget), without }
    }

    pub(crate) fn obeys(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    #[inline]
    pub(crate) fn map(&self, epoch: Epoch) -> Map {
        self.maps[usize::from(epoch)]
    }

    pub(crate) fn last(&self) -> Epoch {
        (self.maps.len() - 1) as Epoch
    }

    /// Whether the next map has other voters or fewer members, and so has to wait for M7.
    pub(crate) fn is_before_last_step(&self, epoch: Epoch) -> bool {
        let (map, next) = (self.map(epoch), self.map(self.last().min(epoch + 1)));
        map.voters != next.voters || !next.listed.has_all(map.listed)
    }

    /// The members of this map, and those that are gone.
    #[inline]
    pub(crate) fn ever_listed(&self, epoch: Epoch) -> Set {
        (0..=epoch).fold(Set::NONE, |all, epoch| all | self.map(epoch).listed)
    }
}
