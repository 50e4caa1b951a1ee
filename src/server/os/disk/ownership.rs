//! The lock of a data directory, and the files that its owner needs there.
//!
//! A cleaner or a person may delete these while the node runs. The node still has all data in memory, so the directory,
//! the lock and the identity file are made again, and the next checkpoint replaces the rest. Until then a start would
//! report damage.

use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::Path,
};

use crate::folders::{PRIVATE_FILE_MODE, sync_directory};
use log::header::{Kind, UNFINISHED};

/// The name of the lock file. The process that holds its lock owns the directory. The file is never removed, because a
/// lock on a removed file would keep nobody out.
pub(super) const LOCK: &str = "lock";
pub(super) const IDENTITY: &str = "identity";

#[derive(Debug)]
pub(super) struct Ownership {
    lock: File,
    /// Creates the directory again after it was deleted.
    create: fn(&Path) -> io::Result<()>,
    /// The content of the identity file, if there is one.
    identity: Option<Vec<u8>>,
    /// The segments and checkpoints that a start would read, and the checkpoint in progress.
    live: BTreeSet<String>,
    /// Whether some of those or the identity file were deleted, and the node has yet to be told.
    has_lost_files: bool,
}

impl Ownership {
    /// Fails with [`ErrorKind::WouldBlock`] if another process has the lock.
    pub(super) fn take(path: &Path, create: fn(&Path) -> io::Result<()>) -> io::Result<Self> {
        let lock = lock(path)?;
        let names = fs::read_dir(path)?.flatten().flat_map(|it| it.file_name().into_string());
        let live = names.filter(|name| Kind::of(name).is_some()).collect();
        Ok(Self { lock, create, identity: None, live, has_lost_files: false })
    }

    /// Must be called after a file has got this name.
    pub(super) fn on_named(&mut self, name: &str) {
        if Kind::of(name).is_some() || name == UNFINISHED {
            self.live.insert(name.to_owned());
        }
    }

    /// Must be called after the identity file has got this content, which every start gives it.
    pub(super) fn on_identity(&mut self, content: Vec<u8>) {
        self.identity = Some(content);
    }

    /// Must be called before a file loses this name.
    pub(super) fn on_unnamed(&mut self, name: &str) {
        self.live.remove(name);
        self.identity.take_if(|_| name == IDENTITY);
    }

    pub(super) const fn has_lost_files(&self) -> bool {
        self.has_lost_files
    }

    /// Returns true once after files were found to be deleted.
    pub(super) fn take_lost_files(&mut self) -> bool {
        std::mem::take(&mut self.has_lost_files)
    }

    /// Makes the directory, the lock and the identity file again, if they were deleted.
    pub(super) fn restore(&mut self, path: &Path) -> io::Result<()> {
        match self.try_restore(path) {
            // The deletion was still going on.
            Err(error) if error.kind() == ErrorKind::NotFound => self.try_restore(path),
            outcome => outcome,
        }
    }

    fn try_restore(&mut self, path: &Path) -> io::Result<()> {
        let is_gone = |name: &str| matches!(path.join(name).try_exists(), Ok(false));
        let count = self.live.len();
        self.live.retain(|name| !is_gone(name));
        self.has_lost_files |= self.live.len() < count;
        if is_gone(LOCK) {
            let nearest = path.ancestors().find_map(|folder| folder.join(".").metadata().ok());
            if nearest.map(|folder| folder.dev()) != Some(self.lock.metadata()?.dev()) {
                return Err(io::Error::other("its file system is no longer mounted"));
            }
            (self.create)(path)?;
            sync_directory(&path.join(".."))?;
            self.lock = lock(path)?;
        }
        if is_gone(IDENTITY) && self.identity.is_some() {
            self.has_lost_files = true;
            self.write_identity(path)?;
        }
        Ok(())
    }

    /// Replaces the identity file by the content that it last got, if any.
    pub(super) fn write_identity(&self, path: &Path) -> io::Result<()> {
        let Some(content) = &self.identity else { return Ok(()) };
        let mut file = tempfile::NamedTempFile::new_in(path)?;
        file.write_all(content)?;
        file.as_file().sync_all()?;
        file.persist(path.join(IDENTITY))?;
        sync_directory(path)
    }
}

fn lock(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.create(true).truncate(false).write(true).mode(PRIVATE_FILE_MODE);
    let file = options.open(path.join(LOCK))?;
    file.try_lock().map_err(|error| match io::Error::from(error) {
        error if error.kind() == ErrorKind::WouldBlock => io::Error::new(
            ErrorKind::WouldBlock,
            "another process uses this data directory; stop that one first",
        ),
        other => other,
    })?;
    Ok(file)
}
