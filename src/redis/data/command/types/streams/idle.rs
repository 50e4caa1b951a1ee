//! Finds the pending entries that XREADGROUP CLAIM takes over, and the time at which a blocked one must look again.
//!
//! Pending entries are stored by ID and not by delivery time, so the search reads all of a group's. It skips those that
//! the stream no longer has, which stay pending, as in Redis.

use std::collections::BTreeMap;

use super::{
    fields::Reader,
    id::Id,
    layout::{Group, Pending},
    stream::Stream,
};

/// A delivery to another consumer does not notify a blocked one. So it looks again after its minimum idle time, which
/// no entry that was delivered in the meantime can have exceeded. The lower bound keeps it from spinning. The upper
/// bound limits the delay after the clock has jumped or the stream was replaced.
const PERIOD_MIN_MS: u64 = 100;
const PERIOD_MAX_MS: u64 = 60_000;

/// The result of a search for idle entries.
#[derive(Debug)]
pub(super) struct Idle {
    /// The entries to claim, by delivery time and then by ID.
    pub(super) entries: Vec<Pending>,
    /// The time until the next search is due. It is at least 1.
    pub(super) recheck_ms: u64,
    /// Number of pending entries that were read.
    pub(super) examined: usize,
}

impl Idle {
    /// Finds the `count_max` oldest pending entries that have been idle for at least `idle_min_ms` at `wall_ms`.
    pub(super) fn find(
        (stream, group): (Stream<'_>, Group),
        (idle_min_ms, wall_ms): (u64, u64),
        count_max: usize,
    ) -> Self {
        let first = stream.all.get(stream.entries().start);
        let ids = first.map_or(Id::MAX, |entry| Reader(entry).id())..=Id::MAX;
        let all = stream.pending_in(group, None, ids);
        let (examined, mut oldest) = (all.len(), BTreeMap::new());
        let mut recheck_ms = idle_min_ms.clamp(PERIOD_MIN_MS, PERIOD_MAX_MS);
        for pending in all {
            let exists = || stream.entry(pending.id).is_some();
            let left_ms = idle_min_ms.saturating_sub(pending.idle_ms(wall_ms));
            if left_ms > 0 {
                if left_ms < recheck_ms && exists() {
                    recheck_ms = left_ms;
                }
                continue;
            }
            let order = (pending.delivered_ms, pending.id);
            let is_older = || oldest.last_key_value().is_some_and(|(last, _)| order < *last);
            if (oldest.len() < count_max || is_older()) && exists() {
                oldest.insert(order, pending);
                if oldest.len() > count_max {
                    oldest.pop_last();
                }
            }
        }
        Self { entries: oldest.into_values().collect(), recheck_ms, examined }
    }
}
