//! Finds, reads and updates the pages.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

pub(super) fn home() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub(super) fn folder() -> PathBuf {
    home().join("docs")
}

pub(super) fn readme() -> PathBuf {
    home().join("README.md")
}

pub(super) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the files below `folder` that have one of these extensions.
pub(super) fn files(folder: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            found.extend(files(&path, extensions));
        } else if extensions.iter().any(|wanted| path.extension().unwrap_or_default() == *wanted) {
            found.push(path);
        }
    }
    found
}

/// Returns all pages of the manual.
pub(super) fn pages() -> Vec<PathBuf> {
    files(&folder(), &["md"])
}

/// Shows the first difference between a page and its `current` text. `UPDATE_DOCS=1` writes that text instead.
pub(super) fn assert_current(path: &Path, current: &str) {
    if env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(path, current).expect("a writable document");
    }
    let written = read(path);
    let mut lines = current.lines().zip(written.lines());
    let difference = lines.find(|(current, written)| current != written);
    assert_eq!(difference, None, "{}: now and as it is written", path.display());
    assert_eq!(current.len(), written.len(), "{}: one is longer", path.display());
}
