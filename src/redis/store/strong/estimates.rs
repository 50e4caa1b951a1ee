//! A cache of the counts that PFCOUNT has estimated. Redis keeps such a count in the value, which makes PFCOUNT a
//! write. Here each node keeps its own, for the version of the key that it was made from.

use crate::key::Key;
use base::record::Version;

/// Number of cached counts, which take 128 KiB. A key's hash selects its place.
const PLACES: usize = 4096;

#[derive(Clone, Debug, Default)]
pub struct Estimates {
    /// Empty until the first count is cached.
    places: Vec<Estimate>,
    /// The highest version in `places`.
    newest: Version,
}

#[derive(Clone, Copy, Debug, Default)]
struct Estimate {
    version: Version,
    key_hash: u64,
    count: i64,
}

impl Estimates {
    /// Returns the count of the HyperLogLog that a key has at this version, if it is cached.
    #[must_use]
    pub fn get(&self, key: Key<'_>, version: Version) -> Option<i64> {
        let cached = self.places.get(key.hash() as usize % PLACES)?;
        (cached.version == version && cached.key_hash == key.hash()).then_some(cached.count)
    }

    pub fn insert(&mut self, key: Key<'_>, version: Version, count: i64) {
        self.places.resize(PLACES, Estimate::default());
        self.places[key.hash() as usize % PLACES] =
            Estimate { version, key_hash: key.hash(), count };
        self.newest = self.newest.max(version);
    }

    /// Called when the changes after `version` are rolled back. Other values may then get their versions.
    pub(super) fn undo(&mut self, version: Version) {
        if self.newest > version {
            *self = Self::default();
        }
    }
}
