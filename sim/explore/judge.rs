//! Checks the invariants in each world (`docs/protocol.md#invariants`).

use super::{host::Host, outcomes::Fate, world::World};

impl World {
    /// Checks this world. `before` is the one before the last step.
    pub(super) fn judge(&self, before: &Self) -> Result<(), String> {
        if self.outcomes != before.outcomes && !self.outcomes.is_legal(&self.acts, None) {
            return Err(format!("not linearizable: {}", self.outcomes.tell(&self.acts)));
        }
        Ok(())
    }

    /// Whether the terms are within the setup's limit.
    pub(super) fn is_within(&self) -> bool {
        self.hosts().filter_map(Host::node).all(|node| node.raft().term().0 <= self.setup.ballots)
    }

    /// Whether every operation was sent and answered.
    pub(super) fn is_told(&self) -> bool {
        let over = |fate: &Fate| !matches!(fate, Fate::Asked { .. } | Fate::Unasked);
        self.outcomes.fates.iter().all(over)
    }
}
