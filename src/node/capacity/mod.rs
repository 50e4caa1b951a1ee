//! What a node does when memory or disk run out: it evicts keys, or refuses writes while reads go on.
//!
//! Only requests of this node's own clients are refused. What peers have acknowledged must be kept.

use std::hash::{Hash, Hasher};

use crate::{
    command::{Spec, eviction::Order, parameters::Settings},
    proto::Args,
    store::Store,
};

pub(crate) mod disk;
pub(crate) mod eviction;
pub(crate) mod usage;

use disk::{Disk, Fullness};
use eviction::Eviction;
use usage::Usage;

const NO_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
const NO_DISK: &str =
    "MISCONF the disk of this node is full; not written. Free some space, or use another node";

/// So many bytes of tombstones don't count, so that a deletion makes room at once. There are more
/// only while a member is down.
const TOMBSTONES_FREE: u64 = 64 << 20;
/// Eviction may fall behind the writes by an eighth of the limit, or by this.
const EXCESS_MIN: u64 = 32 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct Capacity {
    pub(crate) disk: Disk,
    pub(crate) eviction: Eviction,
    pub(crate) usage: Usage,
}

/// The exhaustive search has no limits of memory or disk.
impl Hash for Capacity {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Capacity {
    /// See [`crate::conn::Host::admit`].
    #[inline]
    pub(crate) fn admit(
        &mut self,
        (store, settings): (&Store, &Settings),
        called: &Spec,
        args: Args<'_>,
    ) -> Result<(), &'static str> {
        if settings.memory_max == 0 && self.disk.space.fullness < Fullness::Full {
            return Ok(());
        }
        self.admit_within_limits((store, settings), called, args)
    }

    #[inline(never)]
    fn admit_within_limits(
        &mut self,
        (store, settings): (&Store, &Settings),
        called: &Spec,
        args: Args<'_>,
    ) -> Result<(), &'static str> {
        if let Some(error) = self.shortage(store, settings)
            && (called.is("denyoom")
                || self.disk.is_stalled() && (called.is("write") || called.runs_script()))
        {
            return Err(error);
        }
        if tracks_usage(settings) {
            match (called.key_range(), args.get(1)) {
                ([1, 1, _], Some(key)) => self.usage.touch(store, key),
                _ => called.keys_of(args).iter().for_each(|(key, _)| self.usage.touch(store, key)),
            }
        }
        self.eviction.is_asked |= !called.keys.is_empty();
        Ok(())
    }

    /// The error for writes that add data, if they are refused.
    pub(crate) fn shortage(&self, store: &Store, settings: &Settings) -> Option<&'static str> {
        let disk = (self.disk.space.fullness >= Fullness::Full).then_some(NO_DISK);
        disk.or_else(|| self.is_out_of_memory(store, settings).then_some(NO_MEMORY))
    }

    pub(crate) fn is_out_of_memory(&self, store: &Store, settings: &Settings) -> bool {
        let excess = excess(store, settings);
        excess > 0
            && (!eviction::has_candidates(store, settings)
                || excess > EXCESS_MIN.max(settings.memory_max / 8))
    }
}

/// Bytes that count against the memory limit. They are the same on all replicas with the same data.
pub(crate) fn counted(store: &Store) -> u64 {
    let (values, tombstones) = store.memory();
    values + tombstones.saturating_sub(TOMBSTONES_FREE)
}

/// Bytes above the memory limit.
fn excess(store: &Store, settings: &Settings) -> u64 {
    if settings.memory_max == 0 { 0 } else { counted(store).saturating_sub(settings.memory_max) }
}

pub(crate) const fn tracks_usage(settings: &Settings) -> bool {
    settings.memory_max > 0 && matches!(settings.policy.order, Some(Order::Lru | Order::Lfu))
}
