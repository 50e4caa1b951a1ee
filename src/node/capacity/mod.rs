//! What a node does when memory or disk run out: it evicts keys, or refuses writes while reads go on.
//!
//! Only requests of this node's own clients are refused. What peers have acknowledged must be kept.

use std::hash::{Hash, Hasher};

use base::{
    proto::{Args, Stored},
    shards::ShardState,
    slot::Slot,
    time::Instant,
};
use data::{
    command::{Spec, eviction::Order, parameters::Settings},
    store::{RECORD_COST, Store},
};

pub(crate) mod disk;
pub(crate) mod eviction;
mod lowest;
pub(crate) mod memory;
pub(crate) mod stall;
mod timeline;
pub(crate) mod usage;

pub(crate) use eviction::{Cache, Candidate};
pub(crate) use memory::counted;

use base::record::Db;
use disk::Disk;
use eviction::Eviction;
use lowest::Lowest;
use memory::{excess, has_too_many_tombstones};
use usage::{Usage, UsageView};

const NO_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
const NOT_A_CACHE: &str = "OOM command not allowed when used memory > 'maxmemory'. Keys are \
    evicted only from the databases in max-memory-databases (default 1,2), and others hold data: add them there";
const TOO_MANY_TOMBSTONES: &str = "OOM command not allowed when used memory > 'maxmemory'. \
    Tombstones of deleted keys fill it, and wait for members that are down: see STATUS";
pub(crate) const NO_DISK: &str =
    "MISCONF the disk of this node is full; not written. Free some space, or use another node";

/// Eviction may fall behind the writes by an eighth of the limit, or by this many bytes if that is more.
const EXCESS_MIN: u64 = 32 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct Capacity {
    pub(crate) disk: Disk,
    pub(crate) eviction: Eviction,
    pub(crate) lowest: Lowest,
    pub(crate) stalls: stall::Stalls,
    pub(crate) usage: Usage,
}

/// Left out of the state's hash, because the exhaustive search has no memory or disk limits.
impl Hash for Capacity {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Capacity {
    /// Whether requests must pass [`Capacity::admit`], because there is a limit to check or a policy to serve.
    #[inline(always)]
    pub(crate) const fn is_watchful(&self, settings: &Settings) -> bool {
        settings.memory_max > 0 || self.disk.is_tight || tracks_usage(settings)
    }

    /// Checks that there is memory and disk space for a request.
    pub(crate) fn admit(
        &mut self,
        (store, settings): (&Store, &Settings),
        called: &Spec,
        args: Args<'_>,
    ) -> Result<(), &'static str> {
        let shortage = self.shortage(store, settings);
        if let Some(error) = shortage.or_else(|| shortage_for(store, settings, args.size()))
            && (called.is("denyoom")
                || self.disk.is_stalled() && (called.may_write || called.runs_script()))
            && !is_for_other_shards(store, called, args)
        {
            return Err(error);
        }
        self.eviction.is_asked |= !called.keys.is_empty();
        Ok(())
    }

    /// Records that a client uses the keys of a request in database `db`.
    pub(crate) fn touch(
        &mut self,
        now: Instant,
        (store, db): (&Store, Db),
        called: &Spec,
        args: Args<'_>,
    ) {
        let touch = if db == Db::STRONG { Usage::touch_and_report } else { Usage::touch };
        let mut touch = |key| touch(&mut self.usage, now, store, key);
        match called.only_key(args) {
            Some(key) => touch(key),
            None => called.keys_of(args).iter().for_each(|(key, _)| touch(key)),
        }
    }

    #[inline]
    pub(crate) const fn usage_view(&self, now: Instant, settings: &Settings) -> UsageView<'_> {
        UsageView { usage: &self.usage, order: settings.policy.order, now }
    }

    /// Returns the error for writes that add data, if they are currently refused.
    pub(crate) fn shortage(&self, store: &Store, settings: &Settings) -> Option<&'static str> {
        if self.disk.is_full(store) {
            return Some(NO_DISK);
        }
        self.is_out_of_memory(store, settings).then(|| {
            if has_too_many_tombstones(store, settings) {
                TOO_MANY_TOMBSTONES
            } else if eviction::spares_a_database(store, settings) {
                NOT_A_CACHE
            } else {
                NO_MEMORY
            }
        })
    }

    pub(crate) fn is_out_of_memory(&self, store: &Store, settings: &Settings) -> bool {
        let excess = excess(store, settings);
        let is_over = excess > 0
            && (!eviction::has_candidates(store, settings)
                || excess > EXCESS_MIN.max(settings.memory_max / 8));
        let fits_no_key = (1..RECORD_COST as u64).contains(&settings.memory_max);
        is_over || fits_no_key || has_too_many_tombstones(store, settings)
    }
}

/// Returns the error for a write of `size` bytes, if it would take the data far beyond the limit. A write of at most
/// [`EXCESS_MIN`] bytes is refused only when the limit is already exceeded.
pub(crate) fn shortage_for(
    store: &Store,
    settings: &Settings,
    size: usize,
) -> Option<&'static str> {
    let (size, limit) = (size as u64, settings.memory_max);
    if size <= EXCESS_MIN || limit == 0 {
        return None;
    }
    let kept = if eviction::has_candidates(store, settings) { 0 } else { counted(store) };
    (kept + size > limit).then_some(NO_MEMORY)
}

/// Like `shortage_for`, for all writes of a transaction together.
pub(crate) fn shortage_for_all(
    store: &Store,
    settings: &Settings,
    requests: &Stored,
) -> Option<&'static str> {
    if settings.memory_max == 0 {
        return None;
    }
    let adds_data = |args: &Args<'_>| {
        Spec::of(*args)
            .is_ok_and(|called| called.is("denyoom") && !is_for_other_shards(store, called, *args))
    };
    shortage_for(store, settings, requests.iter().filter(adds_data).map(Args::size).sum())
}

pub(crate) const fn tracks_usage(settings: &Settings) -> bool {
    matches!(settings.policy.order, Some(Order::Lru | Order::Lfu))
}

/// Whether other shards own all keys of the request, in every database. Those shards then decide whether they have
/// room.
fn is_for_other_shards(store: &Store, called: &Spec, args: Args<'_>) -> bool {
    let Some(ShardState { me, holding, .. }) = store.strong.sharded() else { return false };
    let (keys, all_owners) = (called.keys_of(args), [&holding.owners, &holding.levels.owners]);
    let is_own =
        |key| all_owners.iter().any(|all| all.of(Slot::of(key, all.slots()).0).shard == *me);
    !keys.is_empty() && !keys.iter().any(|(key, _)| is_own(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::record::{Db, NodeId, Record, Version};
    use data::command::eviction::Policy;

    #[test]
    fn tombstones_displace_half_of_a_cache_and_then_stop_writes() {
        let mut store = Store::new(4, 1, 2);
        let mut put = |key: &[u8], value| {
            let version = Version::at(1, NodeId(0), 1);
            store.merge(&Record {
                db: Db::EVENTUAL,
                key,
                version,
                expires_at_ms: None,
                value,
                is_collection: false,
            });
        };
        put(b"live", Some(&[0; 400_000][..]));
        (0..1200).for_each(|n| put(format!("{n:060000}").as_bytes(), None));
        let policy = Policy { order: Some(Order::Lru), volatile: false };
        let with = |memory_max| Settings {
            memory_max,
            policy,
            ..Settings::new(&base::limits::Limits::DEFAULT, true)
        };
        let shortage = |limit| Capacity::default().shortage(&store, &with(limit));
        assert_eq!(excess(&store, &with(1 << 20)), 0, "the value stays");
        assert_eq!(shortage(1 << 20), Some(TOO_MANY_TOMBSTONES));
        assert_eq!(shortage(8 << 20), None);
    }
}
