//! Decides when a cache evicts keys because its process lacks memory. [`crate::reclaim`] decides how many.

use base::{shares, time::Instant};
use data::{command::parameters::Settings, store::Databases};

use crate::{
    Capacity,
    eviction::has_candidates,
    memory::{cold, counted},
    reclaim::{Lack, Reclaim},
};

impl Capacity {
    /// Has a cache evict what its process lacks, and what the oldest large write lacks, which needs `cost` bytes.
    pub fn reclaim_by_eviction(
        &mut self,
        now: Instant,
        databases: Databases<'_>,
        settings: &Settings,
        cost: u64,
    ) {
        if self.budget.members.is_too_small() {
            self.reclaim = Reclaim::default();
            return;
        }
        if databases.has_garbage() {
            // Deleted data that are still being freed make room.
            return;
        }
        let evicts_for_write =
            cost > 0 && self.may_evict(databases, settings) && self.has_spilled_all(databases);
        let cost = if evicts_for_write { cost } else { 0 };
        let lack = Some(self.budget.lack(cost)).filter(|lack| *lack != Lack::default());
        let lack = lack.filter(|_| has_candidates(databases, settings)).unwrap_or_default();
        // Evicting a cold key frees next to nothing, so the target stays above all cold data.
        let target_min =
            cold(databases.strong) + shares::KEPT_FROM_RECLAIM.of(self.held_in_memory(settings));
        self.reclaim.update(now, lack, counted(databases), target_min);
    }

    /// Returns the bytes of data that may make way for one large write, by being spilled or evicted.
    pub fn evictable_size(&self, databases: Databases<'_>, settings: &Settings) -> u64 {
        if !self.may_evict(databases, settings) || settings.policy_in_force().volatile {
            return 0;
        }
        let hot = counted(databases).saturating_sub(cold(databases.strong));
        hot.saturating_sub(shares::KEPT_FROM_EVICTION.of(self.held_in_memory(settings)))
    }

    /// Whether keys may be evicted for a large write. They are not while it is other programs that take the memory.
    fn may_evict(&self, databases: Databases<'_>, settings: &Settings) -> bool {
        has_candidates(databases, settings) && self.budget.neighbours.growth_max().is_none()
    }

    /// Whether spilling makes no more room: either no member spills, or this node has spilled all that it can and still
    /// has more hot data than it wants.
    fn has_spilled_all(&self, databases: Databases<'_>) -> bool {
        self.budget.members.spill_range().largest == 0
            || self.spilling.is_stuck_with(databases.strong.hot_memory())
    }

    /// Returns the part of the limit of the data that is in memory.
    fn held_in_memory(&self, settings: &Settings) -> u64 {
        settings.data_limit().min(self.limits(settings).hot_limit())
    }
}
