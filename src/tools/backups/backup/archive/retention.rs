//! Repeats a reading that has failed because a running cluster removed old files meanwhile, which looks like damage.

use std::path::Path;

use log::kept;

use crate::backup::source::Source;

/// How often something is read if old files keep being removed.
pub(super) const ATTEMPTS_MAX: usize = 5;

/// Calls `read`, and again while its result `has_failed` and a history at `path` has lost its oldest files meanwhile.
/// `path` is a data directory or an archive, and `read` must list it anew.
pub(crate) fn read_despite_retention<T>(
    path: Option<&Path>,
    mut read: impl FnMut() -> T,
    has_failed: impl Fn(&T) -> bool,
) -> T {
    let Some(path) = path else { return read() };
    let list = || Some(Vec::from_iter(super::list(path).ok()?.iter().map(oldest_files)));
    let mut before = list();
    for _ in 1..ATTEMPTS_MAX {
        let outcome = read();
        if before.is_none() || !has_failed(&outcome) {
            return outcome;
        }
        let after = list();
        if after.is_none() || after == before {
            return outcome;
        }
        before = after;
    }
    read()
}

/// Returns the names that the oldest checkpoint and the oldest segment of a copy had when they were written.
pub(super) fn oldest_files(source: &Source) -> Vec<String> {
    if let Source::S3(archive) = source {
        return Vec::from_iter(archive.oldest_object());
    }
    let files = source.files().ok().and_then(|mut files| kept::list(&mut files).ok());
    let files = files.unwrap_or_default();
    let oldest =
        [false, true].map(|is_segment| files.iter().find(|it| it.is_segment() == is_segment));
    oldest.into_iter().flatten().map(|file| file.kind.name(file.first)).collect()
}
