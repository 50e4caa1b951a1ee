//! What STATUS, INFO and the metrics report about shards.

use super::{problems::Kind, view::View};
use crate::shards::Report;
use base::shards::{Layout, Phase, Plan, ShardId};
use strong::Rollback;

impl<'a> View<'a> {
    /// Returns an overview of the shards, or `None` if there is only one.
    pub(super) fn shard_report(&self) -> Option<Report<'a>> {
        self.shards?.overview(self.now.mono)
    }

    /// Returns the problems of shards. A missing leader in this node's own shard is reported as a different problem.
    pub(super) fn shard_problems(&self) -> Vec<(Kind, String)> {
        if self.strong.is_forgotten() {
            return vec![(Kind::ShardBehind, Rollback::OF_THIS_CLUSTER.to_owned())];
        }
        self.shard_report().map(|report| report.problems(false)).unwrap_or_default()
    }

    /// Returns the name, description and value of each figure about shards, according to the log of this node's shard.
    pub(super) fn shard_figures(&self) -> [(&'static str, &'static str, u64); 5] {
        let alone = Layout::new(ShardId::FIRST, 0, Plan::first(0, self.setup.slots));
        let Layout { me, holding, plan, .. } =
            self.strong.committed_layout().map_or(&alone, |layout| &**layout);
        let (own, share) = (holding.owners.slots_of(*me), plan.targets.slots_of(*me));
        let count = plan.shards.len() - plan.those(Phase::Joining).count();
        [
            ("shards", "Shards of the cluster.", count as u64),
            ("shard_slots", "Slots that this node's shard owns.", own.len().into()),
            (
                "slots_leaving",
                "Slots that it has yet to give away.",
                own.without(&share).len().into(),
            ),
            ("slots_arriving", "Slots that it has yet to get.", share.without(&own).len().into()),
            ("moves_stopped", "Whether an operator has stopped the moves.", plan.is_stopped.into()),
        ]
    }

    /// Returns the number of cross-slot requests, not counting blocking commands that are still blocked.
    pub(super) const fn cross_slot_requests(&self) -> u64 {
        self.stats.cross_slot.found.count() + self.strong.lua().crossings.count()
    }
}
