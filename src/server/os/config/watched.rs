//! Tells when files that belong together have changed, such as a certificate and its key.
//!
//! Contents are compared, because neither times nor notifications are reliable with swapped links and network disks.

use std::{
    fs::{self, File},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io::Read as _,
    os::unix::fs::MetadataExt as _,
    path::PathBuf,
};

use crate::text_file::SIZE_MAX;

/// Files that were refused are tried again after this many polls, because a certificate may become valid later.
const RETRY_POLLS: u32 = 60;

#[derive(Clone, Debug, Default)]
pub struct WatchedFiles {
    paths: Vec<PathBuf>,
    /// The hash of the files when they were last loaded, and at the last poll.
    loaded: Option<u64>,
    polled: Option<u64>,
    /// If they were refused, the number of polls since then.
    refused: Option<u32>,
}

impl WatchedFiles {
    /// Notes the contents of files that the caller is about to load.
    #[must_use]
    pub fn new(paths: Vec<PathBuf>) -> Self {
        let files = Self::unloaded(paths);
        Self { loaded: files.hash(), ..files }
    }

    /// Returns files that count as changed.
    pub(super) fn unloaded(paths: Vec<PathBuf>) -> Self {
        Self { paths, ..Self::default() }
    }

    pub(super) fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// Calls `load` if `is_forced`, or if the files have changed and then stayed the same from one call to the next.
    /// The files may otherwise be half written.
    pub(super) fn poll<T>(
        &mut self,
        is_forced: bool,
        load: impl FnOnce() -> Result<T, String>,
    ) -> Option<Result<T, String>> {
        let hash = self.hash();
        let is_stable = hash.is_some() && hash == self.polled;
        self.polled = hash;
        self.refused = self.refused.map(|polls| polls.saturating_add(1));
        let is_due = is_stable && (hash != self.loaded || self.refused >= Some(RETRY_POLLS));
        if !is_due && !is_forced {
            return None;
        }
        let outcome = load();
        if !is_forced && self.hash() != hash {
            return None;
        }
        (self.loaded, self.refused) = (hash, outcome.is_err().then_some(0));
        Some(outcome)
    }

    /// Returns `None` if one of the files is a pipe or a device, which can be read only once.
    fn hash(&self) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        for path in &self.paths {
            let (metadata, mut bytes) = (fs::metadata(path).ok(), Vec::new());
            if metadata.as_ref().is_some_and(|it| !it.is_file() && !it.is_dir()) {
                return None;
            }
            let read =
                File::open(path).and_then(|it| it.take(SIZE_MAX + 1).read_to_end(&mut bytes));
            (metadata.map(|it| it.mode()), read.is_ok(), bytes).hash(&mut hasher);
        }
        Some(hasher.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_loaded_once_it_has_stopped_changing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |text| fs::write(file.path(), text).unwrap();
        let mut watched = WatchedFiles::new(vec![file.path().to_owned()]);
        let steps = [
            ("", false),
            ("", false),
            ("a", false),
            ("ab", false),
            ("ab", true),
            ("ab", false),
            ("c", false),
        ];
        for (text, is_loaded) in steps {
            write(text);
            assert_eq!(watched.poll(false, || Ok(())).is_some(), is_loaded, "{text}");
        }
        let change_meanwhile = || {
            write("cd");
            Ok(())
        };
        assert_eq!(watched.poll(false, change_meanwhile), None);
        let tries =
            (0..2 + RETRY_POLLS).filter_map(|_| watched.poll::<()>(false, || Err("no".into())));
        assert_eq!(tries.count(), 2);
    }
}
