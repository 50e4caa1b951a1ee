//! When keys were last deleted. Without tombstones this is all that is known of an absent key.

use std::collections::VecDeque;

use crate::store::key::Key;
use base::record::Version;

/// Deletions that are remembered one by one: those of a second under heavy load, in a mebibyte.
const RECENT_MAX: usize = 32 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct Deletions {
    /// By slot, in any database: no deletion there is newer. Empty until the first deletion.
    by_slot: Vec<Version>,
    /// With a hash of database and key, oldest first.
    recent: VecDeque<(Version, u64)>,
    /// Deletions up to this version are only in `by_slot`, and those up to `unknown` not even there.
    forgotten: Version,
    unknown: Version,
}

impl Deletions {
    /// Nothing is known of the deletions up to a version.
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

    /// Another shard had this slot until a version, and may have deleted any key there.
    pub(super) fn note_arrival(&mut self, slot: u32, version: Version, slots: u32) {
        self.by_slot.resize(slots as usize, Version::NONE);
        if let Some(bound) = self.by_slot.get_mut(slot as usize) {
            (*bound, self.forgotten) = (version.max(*bound), version.max(self.forgotten));
        }
    }

    /// The key was not deleted after this version.
    #[inline]
    pub(super) fn bound(&self, key: Key<'_>) -> Version {
        self.by_slot
            .get(key.slot.index())
            .map_or(self.unknown, |version| self.unknown.max(*version))
    }

    /// Whether a key may have been deleted after a version. It errs only if very many others were, or if this shard
    /// has gained slots since.
    pub(super) fn is_since(&self, (db, key): (u8, Key<'_>), since: Version) -> bool {
        let mut later = self.recent.iter().rev().take_while(|(version, _)| *version > since);
        self.bound(key) > since
            && (self.forgotten > since || later.any(|(_, hash)| *hash == key.hash ^ u64::from(db)))
    }

    /// The deletions after a version were taken back. The bounds stay, for too high ones do no harm.
    pub(super) fn undo(&mut self, kept: Version) {
        while self.recent.pop_back_if(|(version, _)| *version > kept).is_some() {}
        self.forgotten = self.forgotten.min(kept);
    }
}
