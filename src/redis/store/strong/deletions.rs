//! Tracks when keys were last deleted. There are no tombstones, so this is all that is known about an absent key.

use std::collections::VecDeque;

use crate::key::Key;
use base::record::Version;

/// Number of deletions that are remembered individually: one second's worth under heavy load, in 1 MiB.
const RECENT_MAX: usize = 32 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct Deletions {
    /// For each slot, an upper bound on the versions of its deletions in any database. Empty until the first deletion.
    by_slot: Vec<Version>,
    /// The latest deletions as (version, hash of database and key), oldest first.
    recent: VecDeque<(Version, u64)>,
    /// Deletions up to this version are recorded only in `by_slot`, and those up to `unknown` not even there.
    forgotten: Version,
    unknown: Version,
}

impl Deletions {
    /// Returns a tracker that knows nothing about the deletions up to `version`.
    pub(super) fn after(version: Version) -> Self {
        Self { forgotten: version, unknown: version, ..Self::default() }
    }

    pub(super) fn note(&mut self, (db, key): (u8, Key<'_>), version: Version, slots: u32) {
        self.by_slot.resize(slots as usize, Version::NONE);
        self.by_slot[key.slot.index()] = self.by_slot[key.slot.index()].max(version);
        if self.recent.len() == RECENT_MAX {
            self.forgotten = self
                .forgotten
                .max(self.recent.pop_front().map_or(Version::NONE, |(version, _)| version));
        }
        self.recent.push_back((version, key.hash ^ u64::from(db)));
    }

    /// Records that another shard owned `slot` until `version`, and may have deleted any key in it.
    pub(super) fn record_arrival(&mut self, slot: u32, version: Version, slots: u32) {
        self.by_slot.resize(slots as usize, Version::NONE);
        if let Some(bound) = self.by_slot.get_mut(slot as usize) {
            (*bound, self.forgotten) = (version.max(*bound), version.max(self.forgotten));
        }
    }

    /// Returns a version after which the key has certainly not been deleted.
    #[inline]
    pub(super) fn bound(&self, key: Key<'_>) -> Version {
        self.by_slot
            .get(key.slot.index())
            .map_or(self.unknown, |version| self.unknown.max(*version))
    }

    /// Whether a key may have been deleted after version `since`. Gives a false positive only if very many other keys
    /// were deleted, or if this shard has gained slots since then.
    pub(super) fn is_since(&self, (db, key): (u8, Key<'_>), since: Version) -> bool {
        let mut later = self.recent.iter().rev().take_while(|(version, _)| *version > since);
        self.bound(key) > since
            && (self.forgotten > since || later.any(|(_, hash)| *hash == key.hash ^ u64::from(db)))
    }

    /// Forgets the deletions after version `kept`, which were undone. The per-slot bounds stay, because a bound that is
    /// too high does no harm.
    pub(super) fn undo(&mut self, kept: Version) {
        while self.recent.pop_back_if(|(version, _)| *version > kept).is_some() {}
        self.forgotten = self.forgotten.min(kept);
    }
}
