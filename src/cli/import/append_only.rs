//! Tells from the files around an RDB file whether append-only files have later writes.
//!
//! Those files are never read: they hold commands of all types, which only Redis can replay.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// How to import what append-only files have.
pub(super) const ADVICE: &str =
    "start Redis with --appendonly yes on a copy of its directory, and import that server";
/// Entries of one folder that are looked at.
const ENTRIES_MAX: usize = 1000;

/// Whether a file is the base of an append-only folder. Not each base says so itself: a server may move a
/// file that it has received or that an older release wrote into the folder.
pub(super) fn is_base(file: &Path) -> bool {
    file.as_os_str().as_encoded_bytes().ends_with(b".base.rdb")
        || file.with_added_extension("manifest").exists()
}

/// An append-only file beside a snapshot, or in Redis' usual folder beside it, that was written after the snapshot.
pub(super) fn newer_than(snapshot: &Path) -> Option<PathBuf> {
    let saved = snapshot.metadata().ok()?.modified().ok()?;
    let is_newer = |file: &PathBuf| {
        let written = file.metadata().ok().filter(|about| about.len() > 0);
        file.extension().is_some_and(|end| end == "aof" || end == "manifest")
            && written.and_then(|about| about.modified().ok()).is_some_and(|time| time > saved)
    };
    let folder = snapshot.parent()?;
    let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    let mut files = entries(folder).chain(entries(&folder.join("appendonlydir")));
    files.find(|file| file != snapshot && is_newer(file))
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.take(ENTRIES_MAX).map(|entry| entry.path())
}
