//! The keys that entries in a follower's log will change once they are applied.

use super::{Change, Tables};
use crate::key::Key;
use base::{
    probe::{Mutant, planted},
    record::Version,
};

/// Keys are tracked in this many groups. With 100 keys in flight, one other key in 80 is taken for one of them.
const GROUPS: usize = 8 * 1024;

/// A change is in flight until the tables have reached its version, so nothing needs to be removed.
#[derive(Clone, Debug, Default, Hash)]
pub struct InFlight {
    /// For each group, the newest change of one of its keys in any database. Empty until the first such change.
    by_group: Vec<Version>,
    /// The newest change that names no key, such as a flush.
    unnamed: Version,
    newest: Version,
}

impl InFlight {
    /// Adds the changes of the next entry.
    pub fn add(&mut self, changes: &[u8], tables: &Tables) {
        for change in Change::all(changes) {
            let Some(change) = change else {
                return self.unnamed = Version::from_bits(u128::MAX);
            };
            let Some(version) = change.version() else { continue };
            self.newest = version;
            match change.key() {
                Some((_, key)) => {
                    self.by_group.resize(GROUPS, Version::NONE);
                    self.by_group[group_of(tables.keys.key(key))] = version;
                }
                None if planted(Mutant::OverlooksFlushInFlight) => {}
                None => self.unnamed = self.unnamed.max(version),
            }
        }
    }

    #[must_use]
    pub fn is_empty(&self, tables: &Tables) -> bool {
        self.newest.max(self.unnamed) <= tables.version()
    }

    /// Whether a change may affect any read.
    #[must_use]
    pub fn touches_all(&self, tables: &Tables) -> bool {
        self.unnamed > tables.version()
    }

    /// Whether a change that names its key may affect this one.
    #[must_use]
    pub fn touches(&self, key: Key<'_>, tables: &Tables) -> bool {
        self.by_group.get(group_of(key)).is_some_and(|version| *version > tables.version())
            && !planted(Mutant::ReadsKeyInFlight)
    }
}

const fn group_of(key: Key<'_>) -> usize {
    key.hash() as usize % GROUPS
}
