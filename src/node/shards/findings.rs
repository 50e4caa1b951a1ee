//! What a node keeps about shards that have gone back to older data (S11).

use crate::strong::Setback;
use base::{
    shards::Plan,
    time::{Instant, Millis},
};

/// How long a reminder counts. A guest comes round to each member well within that.
pub(super) const REMINDER_LIFE: Millis = Millis(30_000);

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Review {
    /// Something was heard since this node last compared its layout.
    pub(super) is_due: bool,
    /// An operator wants this leader to go on in spite of it.
    pub(super) accepted: Option<Setback>,
    /// The last one, of a cluster that this node's log does not know, and when it came.
    pub(super) reminder: Option<(Instant, Plan)>,
}

/// What a guest has found of the shard at the other end of a relay.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Finding {
    /// By the last leader that it has met.
    pub(super) setback: Option<Setback>,
    pub(super) reminded_at: Instant,
}

impl Finding {
    /// Unless it is outdated.
    pub(super) fn setback(&self, now: Instant, has_leader: bool) -> Option<Setback> {
        self.setback.filter(|setback| match setback {
            Setback::Forgotten => now < self.reminded_at + REMINDER_LIFE,
            Setback::Orphans | Setback::Unsure => has_leader,
        })
    }
}
