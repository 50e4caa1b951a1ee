//! The methods by which a driver runs the feeder of a standby.

use crate::{FeederTask, Node, monitoring::problems::Kind};
use base::{shards::ShardId, time::Now};

impl Node {
    /// Records that the node has the setting `standby-of`.
    pub const fn configure_standby(&mut self) {
        self.standby.is_configured = true;
    }

    /// Returns what this node's feeder is to do, or `None` if it must not have one.
    #[inline]
    #[must_use]
    pub fn feeder_task(&self) -> Option<FeederTask> {
        let following = self.store().strong.following();
        if !self.standby.needs_feeder(following) || !self.is_in_first_shard() {
            return None;
        }
        let term = self.raft().leads().filter(|_| self.strong.is_serving())?.0;
        let source = following.standby_source().unwrap_or_default().to_owned();
        Some(FeederTask { term, epoch: following.epoch(), source })
    }

    /// Reports why the feeder does not get on, as one line, or that it does.
    pub fn set_feeder_failure(&mut self, failure: Option<String>) {
        self.standby.failure = failure;
    }

    pub(crate) fn standby_problem(&self, now: Now) -> Option<(Kind, String)> {
        self.standby.problem(self.store().strong.following(), self.is_in_first_shard(), now.wall_ms)
    }

    fn is_in_first_shard(&self) -> bool {
        self.shard_state().is_none_or(|own| own.me == ShardId::FIRST)
    }
}
