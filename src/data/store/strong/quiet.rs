//! Edits that WATCH must not see: those of a stream's groups and counters.
//!
//! Every edit gives its key a new version. So the leader remembers, for each key whose last edits were quiet, the
//! version that the key had before them. The log does not have this. A member that lacks it takes the key for changed,
//! which aborts a transaction needlessly but never misses a write.

use hashbrown::HashTable;

use crate::store::key::Key;
use base::record::Version;

/// Keys that are remembered, in about 3 MiB. With one more, all are forgotten.
const KEYS_MAX: usize = 56 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct QuietEdits {
    runs: HashTable<Run>,
    /// No run ends after this version.
    newest: Version,
}

/// The quiet edits in a row of one key.
#[derive(Clone, Copy, Debug)]
struct Run {
    /// Of the database and the key. A collision only makes one key replace the other, because `last` must match too.
    hash: u64,
    /// The versions of the key before the first of these edits, and after the last.
    before: Version,
    last: Version,
}

impl QuietEdits {
    /// A quiet edit has taken a key from one version to another.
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

    /// The version of the last change that WATCH must see, of a key whose record has the version `held`.
    pub(super) fn watched_version(&self, key: (u8, Key<'_>), held: Version) -> Version {
        let hash = hash_of(key);
        let run = self.runs.find(hash, |run| run.hash == hash && run.last == held);
        run.map_or(held, |run| run.before)
    }

    /// The changes after a version were taken back. Other changes will get their versions.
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
