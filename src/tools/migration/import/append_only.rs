//! Detects, from the files next to an RDB file, whether append-only files contain later writes.
//!
//! The import does not read append-only files: their commands can only be replayed into empty databases.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Advice for the user on how to import the contents of append-only files.
pub(super) const ADVICE: &str =
    "start Redis with --appendonly yes on a copy of its directory, and import that server";
/// Maximum number of entries that are examined in one directory.
const ENTRIES_MAX: usize = 1000;

/// Returns whether a file is the base file of an append-only directory, judging by file names. Not every base file is
/// marked as one in its contents: a server may move a file that it has received, or that an older release wrote, into
/// the directory.
pub(super) fn is_base(file: &Path) -> bool {
    file.as_os_str().as_encoded_bytes().ends_with(b".base.rdb")
        || file.with_added_extension("manifest").exists()
}

/// Returns an append-only file that was modified after the RDB file `snapshot`. Looks in the same directory and in its
/// subdirectory `appendonlydir`.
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
