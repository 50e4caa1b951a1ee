//! A directory that is held open, so that file names refer to it even if its path leads elsewhere by now.
//!
//! A mount or a rename can put another directory at the path. Operations by path would then change that one's files.

use std::{
    fs::{self, File, Metadata},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use rustix::fs::{AtFlags, Dir, Mode, OFlags, Stat};

use crate::folders::sync_open_directory;

/// Clones share the handle, and so follow [`OpenDirectory::reopen`].
#[derive(Clone, Debug)]
pub struct OpenDirectory {
    path: PathBuf,
    handle: Arc<Mutex<Arc<File>>>,
}

/// What the path of an [`OpenDirectory`] leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtPath {
    Another,
    Nothing,
    /// The open directory, or the system can't tell at the moment.
    Same,
}

impl OpenDirectory {
    pub fn new(path: &Path) -> io::Result<Self> {
        Ok(Self { path: path.to_owned(), handle: Arc::new(Mutex::new(open_handle(path)?)) })
    }

    pub fn at_path(&self) -> AtPath {
        match (fs::metadata(&self.path), self.handle().metadata()) {
            (Err(error), _) if error.kind() == ErrorKind::NotFound => AtPath::Nothing,
            (Ok(found), Ok(own)) if !is_same_file(&found, &own) => AtPath::Another,
            (Ok(_), Err(error)) if error.kind() == ErrorKind::StaleNetworkFileHandle => {
                AtPath::Another
            }
            _ => AtPath::Same,
        }
    }

    /// Continues in the directory that is at the path now.
    pub fn reopen(&self) -> io::Result<()> {
        *self.lock() = open_handle(&self.path)?;
        Ok(())
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the names in any order. One that is not UTF-8 is not one of ours, and is left out.
    pub(super) fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(self.handle())? {
            let entry = entry?;
            let name = entry.file_name().to_str().ok().filter(|name| !matches!(*name, "." | ".."));
            names.extend(name.map(str::to_owned));
        }
        Ok(names)
    }

    /// Opens a file. If `flags` create it, only its owner may use it.
    pub(super) fn open(&self, name: &str, flags: OFlags) -> io::Result<File> {
        let (flags, mode) = (flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR);
        let open = || rustix::fs::openat(self.handle(), name, flags, mode);
        Ok(rustix::io::retry_on_intr(open)?.into())
    }

    pub(super) fn stat(&self, name: &str) -> io::Result<Stat> {
        Ok(rustix::fs::statat(self.handle(), name, AtFlags::empty())?)
    }

    /// Whether there is certainly no such file.
    pub(super) fn lacks(&self, name: &str) -> bool {
        self.stat(name).is_err_and(|error| is_gone(&error))
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let handle = self.handle();
        Ok(rustix::fs::renameat(&handle, from, &handle, to)?)
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(self.handle(), name, AtFlags::empty())?)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        sync_open_directory(&self.handle(), &self.path)
    }

    fn handle(&self) -> Arc<File> {
        Arc::clone(&self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, Arc<File>> {
        self.handle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether an error says that a file or its directory does not exist. NFS has its own error for a deleted directory.
pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle)
}

fn is_same_file(first: &Metadata, second: &Metadata) -> bool {
    (first.dev(), first.ino()) == (second.dev(), second.ino())
}

fn open_handle(path: &Path) -> io::Result<Arc<File>> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(Arc::new(rustix::fs::open(path, flags, Mode::empty())?.into()))
}
