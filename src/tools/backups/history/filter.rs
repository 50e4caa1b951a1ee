//! The keys and databases that the user has selected.
//!
//! Mass deletions are found among all keys, so that they have the same positions with any selection.

use std::ffi::OsString;

use client::loader::is_incomplete_name;
use data::{command::glob, store::strong::StrongDb};

/// The default selects everything.
#[derive(Clone, Default)]
pub(super) struct Filter<'a> {
    pub(super) patterns: &'a [OsString],
    pub(super) excluded: &'a [OsString],
    pub(super) only_db: Vec<StrongDb>,
    /// Whether each change of a selected key is an event, and mass deletions are not.
    pub(super) lists_changes: bool,
}

impl Filter<'_> {
    pub(super) fn has_db(&self, db: StrongDb) -> bool {
        self.only_db.is_empty() || self.only_db.contains(&db)
    }

    /// The temporary keys of a restore are never selected.
    pub(super) fn has(&self, db: StrongDb, key: &[u8]) -> bool {
        let matches = |pattern: &OsString| glob::matches(pattern.as_encoded_bytes(), key);
        self.has_db(db)
            && (self.patterns.is_empty() || self.patterns.iter().any(matches))
            && !self.excluded.iter().any(matches)
            && !is_incomplete_name(key)
    }
}
