//! The lock of a data directory, and the files that its owner needs there.
//!
//! A cleaner or a person may delete these while the node runs. The node still has all data in memory, so the directory,
//! the lock and the identity file are made again, and the next checkpoint replaces the rest. Until then a start would
//! report damage.
//!
//! Files that the node has not written are never taken for that. If a mount, a rename or a copy brings them to its
//! path, they are probably the data that the operator wants, and the node must stop ([`Replaced`]).

use std::{
    collections::BTreeSet,
    fmt,
    fs::File,
    io::{self, ErrorKind, Read as _, Write as _},
    os::unix::fs::MetadataExt as _,
    path::Path,
};

use rustix::fs::OFlags;
use tracing::warn;

use super::open_directory::{AtPath, OpenDirectory, is_gone};
use crate::folders::{create_data_directory, create_private, sync_directory};
use base::probe::{Mutant, planted};
use log::{
    IDENTITY_SIZE_MAX,
    header::{Kind, UNFINISHED},
};

/// The name of the lock file. The process that holds its lock owns the directory. The file is never removed, because a
/// lock on a removed file would keep nobody out.
pub(super) const LOCK: &str = "lock";
pub(super) const IDENTITY: &str = "identity";
/// The name of an identity file that is being written from memory.
const REWRITTEN_IDENTITY: &str = "identity.rewritten.tmp";

#[derive(Debug)]
pub(super) struct Ownership {
    directory: OpenDirectory,
    lock: File,
    purpose: Purpose,
    /// The content of the identity file, if there is one.
    identity: Option<Vec<u8>>,
    /// The segments and checkpoints that a start would read, and the checkpoint in progress.
    live: BTreeSet<String>,
    /// Whether some of those or the identity file were deleted, and the node has yet to be told.
    has_lost_files: bool,
    /// Whether the last check found the directory moved away.
    is_moved: bool,
}

/// What an owned directory is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The data of the node in this process.
    Data,
    /// An archive, or the output of a tool, which may also write files by their paths.
    Other,
}

/// The error that the path of a directory has other data than its owner's.
#[derive(Debug)]
pub(super) enum Replaced {
    Directory,
    File(String),
}

impl Purpose {
    pub(super) fn create(self, path: &Path) -> io::Result<()> {
        match self {
            Self::Data => create_data_directory(path),
            Self::Other => create_private(path),
        }
    }
}

impl Ownership {
    /// Fails with [`ErrorKind::WouldBlock`] if another process has the lock.
    pub(super) fn take(directory: OpenDirectory, purpose: Purpose) -> io::Result<Self> {
        let lock = lock(&directory)?;
        let live = directory.names()?.into_iter().filter(|name| is_live(name)).collect();
        let (identity, has_lost_files, is_moved) = (None, false, false);
        Ok(Self { directory, lock, purpose, identity, live, has_lost_files, is_moved })
    }

    /// Creates a file that must not exist. A segment or a checkpoint would spoil another node's files beside it.
    pub(super) fn create(&mut self, name: &str) -> io::Result<File> {
        if is_live(name) {
            self.check_files()?;
        }
        let file = self.directory.open(name, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?;
        self.on_named(name);
        Ok(file)
    }

    /// Renames a file. A new identity file or checkpoint supersedes other files, so those must be the owner's.
    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        if to == IDENTITY || is_live(to) {
            self.check_files()?;
        }
        let identity = (to == IDENTITY).then(|| read_identity(&self.directory, from));
        let identity = identity.transpose()?;
        self.directory.rename(from, to)?;
        self.on_unnamed(from);
        self.on_named(to);
        if identity.is_some() {
            self.identity = identity;
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &str) -> io::Result<()> {
        let removed = self.directory.remove(name);
        if removed.as_ref().err().is_none_or(is_gone) {
            self.on_unnamed(name);
        }
        removed
    }

    /// Must be called when a file loses this name by another way than the methods above.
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

    /// Makes the directory, the lock and the identity file again, if they were deleted. Fails with [`Replaced`], and
    /// changes nothing, if other data are at the path.
    pub(super) fn restore(&mut self) -> io::Result<()> {
        match self.try_restore() {
            // The deletion was still going on.
            Err(error) if error.kind() == ErrorKind::NotFound => self.try_restore(),
            outcome => outcome,
        }
    }

    /// Replaces the identity file by the content that it last got, if any.
    pub(super) fn write_identity(&self) -> io::Result<()> {
        let Some(content) = &self.identity else { return Ok(()) };
        self.check_files()?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC;
        let mut file = self.directory.open(REWRITTEN_IDENTITY, flags)?;
        file.write_all(content)?;
        file.sync_all()?;
        self.directory.rename(REWRITTEN_IDENTITY, IDENTITY)?;
        self.directory.sync()
    }

    fn on_named(&mut self, name: &str) {
        if is_live(name) {
            self.live.insert(name.to_owned());
        }
    }

    fn try_restore(&mut self) -> io::Result<()> {
        self.check_path()?;
        self.check_files()?;
        let (count, directory) = (self.live.len(), &self.directory);
        self.live.retain(|name| !directory.lacks(name));
        self.has_lost_files |= self.live.len() < count;
        if directory.lacks(LOCK) {
            self.lock = lock(directory)?;
        }
        if directory.lacks(IDENTITY) && self.identity.is_some() {
            self.has_lost_files = true;
            self.write_identity()?;
        }
        Ok(())
    }

    /// Makes a deleted directory again. One that was only moved stays in use, because its path may be about to get
    /// other data.
    fn check_path(&mut self) -> io::Result<()> {
        let (at_path, was_moved) = (self.directory.at_path(), std::mem::take(&mut self.is_moved));
        match at_path {
            AtPath::Same => Ok(()),
            AtPath::Another | AtPath::Nothing if self.directory.lacks(LOCK) => self.create_again(),
            AtPath::Another => Err(Replaced::Directory.into()),
            AtPath::Nothing => {
                if !was_moved {
                    warn!(
                        "{} has been moved or unmounted. This node goes on in that directory, but a restart will not \
                         find it",
                        self.directory.path().display()
                    );
                }
                self.is_moved = true;
                Ok(())
            }
        }
    }

    fn create_again(&self) -> io::Result<()> {
        let path = self.directory.path();
        let is_of_node = |name: &String| name == LOCK || name == IDENTITY || is_live(name);
        let names = OpenDirectory::new(path).and_then(|found| found.names());
        if names.is_ok_and(|names| names.iter().any(is_of_node)) {
            return Err(Replaced::Directory.into());
        }
        let nearest = path.ancestors().find_map(|folder| folder.join(".").metadata().ok());
        let own = self.lock.metadata().ok();
        if own.is_some_and(|own| nearest.is_none_or(|folder| folder.dev() != own.dev())) {
            return Err(io::Error::other("its file system is no longer mounted"));
        }
        self.purpose.create(path)?;
        sync_directory(&path.join(".."))?;
        self.directory.reopen()
    }

    /// Fails if somebody has put a node's files into a data directory. What can't be read now is checked next time.
    fn check_files(&self) -> io::Result<()> {
        if self.purpose == Purpose::Other || planted(Mutant::OverwritesOtherFiles) {
            return Ok(());
        }
        let is_foreign = |name: &String| match name.as_str() {
            LOCK => match (self.directory.stat(LOCK), rustix::fs::fstat(&self.lock)) {
                (Ok(found), Ok(own)) => found.st_ino != own.st_ino,
                (Err(_), _) | (_, Err(_)) => false,
            },
            IDENTITY => self.identity.as_ref().is_some_and(|own| {
                let found = read_identity(&self.directory, IDENTITY);
                found.is_ok_and(|found| found != *own && log::is_intact_identity(&found))
            }),
            name => is_live(name) && !self.live.contains(name),
        };
        let foreign = self.directory.names().unwrap_or_default().into_iter().find(is_foreign);
        foreign.map_or(Ok(()), |name| Err(Replaced::File(name).into()))
    }
}

impl Replaced {
    pub(super) fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }
}

impl fmt::Display for Replaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory => write!(
                f,
                "another directory has been mounted or moved there, and is left unchanged. The next start uses that \
                 one, without the writes that went to the earlier one"
            ),
            Self::File(name) => write!(
                f,
                "somebody else has written the file {name} there. Copy data only into an empty directory, while its \
                 node is stopped"
            ),
        }
    }
}

impl std::error::Error for Replaced {}

impl From<Replaced> for io::Error {
    fn from(replaced: Replaced) -> Self {
        Self::other(replaced)
    }
}

/// Whether a name is that of a segment or a checkpoint, finished or not, that is not history.
pub(super) fn is_live(name: &str) -> bool {
    Kind::of(name).is_some() || name == UNFINISHED
}

fn read_identity(directory: &OpenDirectory, name: &str) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    directory.open(name, OFlags::RDONLY)?.take(IDENTITY_SIZE_MAX).read_to_end(&mut content)?;
    Ok(content)
}

fn lock(directory: &OpenDirectory) -> io::Result<File> {
    let file = directory.open(LOCK, OFlags::WRONLY | OFlags::CREATE)?;
    file.try_lock().map_err(|error| match io::Error::from(error) {
        error if error.kind() == ErrorKind::WouldBlock => io::Error::new(
            ErrorKind::WouldBlock,
            "another process uses this data directory; stop that one first",
        ),
        other => other,
    })?;
    Ok(file)
}

#[cfg(test)]
mod tests;
