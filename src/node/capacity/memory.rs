//! What counts against the limit on memory.

use data::{command::parameters::Settings, store::Store};

/// So many bytes of tombstones don't count, so that a deletion makes room at once. There are more
/// only where they must wait for a member that is down, or after very many values have expired.
const TOMBSTONES_FREE: u64 = 64 << 20;

/// Bytes that count against the memory limit. They are the same on all replicas with the same data.
pub(crate) fn counted(store: &Store) -> u64 {
    let (values, tombstones) = store.memory();
    values + tombstones.saturating_sub(TOMBSTONES_FREE)
}

/// Bytes that eviction must free. Tombstones displace at most half of a cache: each eviction makes one
/// more, so going on would only empty it.
pub(super) fn excess(store: &Store, settings: &Settings) -> u64 {
    let (limit, (values, _)) = (settings.memory_max, store.memory());
    if limit == 0 { 0 } else { counted(store).min(values + limit / 2).saturating_sub(limit) }
}

/// Whether the limit is passed because tombstones take more than half of it.
pub(super) fn has_too_many_tombstones(store: &Store, settings: &Settings) -> bool {
    let (limit, counted) = (settings.memory_max, counted(store));
    limit > 0 && counted > limit && counted - store.memory().0 > limit / 2
}
