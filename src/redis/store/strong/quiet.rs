//! Quiet edits, which WATCH must not see: those of a stream's consumer groups and counters.
//!
//! Every edit gives its key a new version. So for each key whose last edits were quiet, the leader remembers the
//! version that the key had before them. This is not logged. A member that lacks the information treats the key as
//! changed, which aborts a transaction needlessly but never misses a write.

use hashbrown::HashTable;

use crate::key::Key;
use base::record::Version;

/// Maximum number of keys that are remembered, in about 3 MiB. When one more is added, all others are forgotten.
const KEYS_MAX: usize = 56 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct QuietEdits {
    runs: HashTable<Run>,
    /// An upper bound on `last` of all runs.
    newest: Version,
}

/// A run of consecutive quiet edits of one key.
#[derive(Clone, Copy, Debug)]
struct Run {
    /// Hash of the database and the key. A collision only makes one key's run replace the other's, because a lookup
    /// must match `last` too.
    hash: u64,
    /// The versions of the key before the first of these edits, and after the last.
    before: Version,
    last: Version,
}

impl QuietEdits {
    /// Records that a quiet edit has changed a key's version from `from` to `to`.
    pub(super) fn note(&mut self, key: (u8, Key<'_>), (from, to): (Version, Version)) {
        let hash = hash_of(key);
        self.newest = self.newest.max(to);
        if let Some(run) = self.runs.find_mut(hash, |run| run.hash == hash) {
            *run = Run { hash, before: if run.last == from { run.before } else { from }, last: to };
            return;
        }
        if self.runs.len() == KEYS_MAX {
            self.runs.clear();
        }
        self.runs.insert_unique(hash, Run { hash, before: from, last: to }, |run| run.hash);
    }

    /// Returns the version of the last change that WATCH must see, for a key whose record has the version `current`.
    pub(super) fn watched_version(&self, key: (u8, Key<'_>), current: Version) -> Version {
        let hash = hash_of(key);
        let run = self.runs.find(hash, |run| run.hash == hash && run.last == current);
        run.map_or(current, |run| run.before)
    }

    /// Forgets the runs that end after version `kept`. Their changes were undone, and other changes will reuse their
    /// versions.
    pub(super) fn undo(&mut self, kept: Version) {
        if self.newest > kept {
            self.runs.retain(|run| run.last <= kept);
            self.newest = kept;
        }
    }
}

fn hash_of((db, key): (u8, Key<'_>)) -> u64 {
    key.hash ^ u64::from(db)
}
