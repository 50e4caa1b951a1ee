//! A data directory on a real [`Disk`], and the lock that keeps a second process out of it.

use std::{
    fmt::Debug,
    fs::{self, File},
    io::{self, ErrorKind, IoSlice},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{SystemTime, UNIX_EPOCH},
};

use rustix::{fs::OFlags, io::Errno};
use tracing::warn;

use super::{
    free_space::{FreeSpace, is_full},
    open_directory::{AtPath, OpenDirectory, is_gone},
    ownership::{IDENTITY, LOCK, Ownership, Purpose, Replaced, is_live},
    page_cache::CachedRange,
};
use crate::folders::{create_private, sync_directory};
use log::{
    Disk, DiskError, Stat, damaged,
    kept::{self, Kept, Policy},
};

/// The folder for the data of a removed member, and its name until it is complete.
const REMOVED: &str = "removed";
const UNFINISHED_REMOVED: &str = "removed.tmp";
/// How much of a file is dropped from the cache, so that reading its first byte needs the disk.
const PROBE_SIZE: u64 = 4 * 1024 * 1024;
/// The action of the error that other data are at the path of a directory. The disk has not failed.
pub(crate) const REPLACED: &str = "go on in";

/// The files of one data directory. Clones share its lock.
#[derive(Clone, Debug)]
pub struct Directory {
    held: OpenDirectory,
    /// The lock, held until the last clone is dropped or the process ends. `None` if the directory is opened read-only.
    ownership: Option<Arc<Mutex<Ownership>>>,
    when_full: WhenFull,
    /// Held while old files are removed.
    trimming: Arc<Mutex<()>>,
    /// Without this, the file system frees a removed file at once.
    free_blocks: Option<Arc<dyn FreeBlocks>>,
}

pub(super) trait FreeBlocks: Debug + Send + Sync {
    /// Takes a file whose name has been removed. Anyone who still reads it through a [`Directory`] holds a shared lock.
    fn free(&self, file: File);
}

/// What a write does that finds the disk full.
#[derive(Clone, Debug)]
enum WhenFull {
    Fail,
    /// The write removes damaged files and history, and fails when none are left.
    GiveUpHistory,
    /// The write uses the ballast, then removes damaged files and history, and waits for space when none are left.
    Wait(Arc<FreeSpace>),
}

/// An open file, with its name for errors.
#[derive(Clone, Debug)]
pub struct OpenFile {
    name: String,
    file: Arc<File>,
    cached: Arc<CachedRange>,
}

impl Directory {
    fn new(held: OpenDirectory, when_full: WhenFull) -> Self {
        Self { held, ownership: None, when_full, trimming: Arc::default(), free_blocks: None }
    }

    /// Opens and locks a directory, creating it if it does not exist.
    pub fn own(path: &Path) -> Result<Self, DiskError> {
        Self::own_with(path, Purpose::Other)
    }

    /// Like [`Self::own`], for the data directory of the node in this process.
    pub fn own_data(path: &Path) -> Result<Self, DiskError> {
        Self::own_with(path, Purpose::Data)
    }

    fn own_with(path: &Path, purpose: Purpose) -> Result<Self, DiskError> {
        let failed = |action, error| disk_error(action, path, &error);
        let made = ancestors(path).take_while(|folder| !folder.exists()).count();
        purpose.create(path).map_err(|e| failed("create", e))?;
        sync_parents(path, made).map_err(|e| failed("sync a parent folder of", e))?;
        let held = OpenDirectory::new(path).map_err(|e| failed("open", e))?;
        let mut directory = Self::new(held.clone(), WhenFull::GiveUpHistory);
        let ownership = Ownership::take(held, purpose).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => directory.error("lock", "", &error),
            _ => directory.error("lock", LOCK, &error),
        })?;
        directory.ownership = Some(Arc::new(Mutex::new(ownership)));
        Ok(directory)
    }

    /// Opens a directory read-only, without taking the lock.
    pub fn open_read_only(path: &Path) -> Result<Self, DiskError> {
        let held = OpenDirectory::new(path).map_err(|e| disk_error("read", path, &e))?;
        Ok(Self::new(held, WhenFull::Fail))
    }

    /// Returns a read-only clone that does not hold the lock, for a thread that may outlive its node.
    pub(super) fn reader(&self) -> Self {
        Self::new(self.held.clone(), WhenFull::Fail)
    }

    pub fn path(&self) -> &Path {
        self.held.path()
    }

    pub(super) const fn held(&self) -> &OpenDirectory {
        &self.held
    }

    /// Fails unless the path leads to this directory, as work by path needs it. A deleted directory is made again.
    pub(crate) fn check_path(&self) -> Result<(), DiskError> {
        self.restore()?;
        match self.held.at_path() {
            AtPath::Same => Ok(()),
            AtPath::Another | AtPath::Nothing => {
                Err(self.error("use", "", &io::Error::other("it has been moved or unmounted")))
            }
        }
    }

    /// Moves the data of a removed member to a subfolder, and deletes its history. The folder of an earlier removal
    /// gets a number. Returns the new folder. If this is interrupted, the identity file is still there, and it can be
    /// repeated.
    pub fn set_aside(&mut self) -> Result<PathBuf, DiskError> {
        self.check_path()?;
        let path = self.path().to_owned();
        let (unfinished, folder) = (path.join(UNFINISHED_REMOVED), path.join(REMOVED));
        let current = Vec::from_iter(kept::list(self)?.into_iter().filter(|file| !file.is_old));
        let move_files = || {
            create_private(&unfinished)?;
            for file in &current {
                self.ownership().into_iter().for_each(|mut it| it.on_unnamed(&file.name));
                fs::rename(path.join(&file.name), unfinished.join(&file.name))?;
            }
            let identity = unfinished.join("identity");
            fs::copy(path.join("identity"), &identity)?;
            File::open(identity)?.sync_all()?;
            sync_directory(&unfinished)?;
            if folder.exists() {
                let mut numbered = (1..=u32::MAX).map(|at| path.join(format!("{REMOVED}-{at}")));
                let free = numbered.find(|it| !it.exists()).ok_or(ErrorKind::AlreadyExists)?;
                fs::rename(&folder, free)?;
            }
            fs::rename(&unfinished, &folder)
        };
        if !current.is_empty() || unfinished.exists() {
            move_files().map_err(|e| self.error("move the data to", REMOVED, &e))?;
        }
        log::clear(self)?;
        Ok(folder)
    }

    /// Returns a clone whose writes wait for space while the disk is full.
    pub(crate) fn waiting_for_space(&self, free_space: &Arc<FreeSpace>) -> Self {
        Self { when_full: WhenFull::Wait(Arc::clone(free_space)), ..self.clone() }
    }

    /// Returns a clone whose writes fail at once if the disk is full. The event loop has no time to remove files.
    pub(super) fn failing_when_full(&self) -> Self {
        Self { when_full: WhenFull::Fail, ..self.clone() }
    }

    /// Returns a clone that passes the files it removes to `free_blocks`.
    pub(super) fn freeing_with(&self, free_blocks: impl FreeBlocks + 'static) -> Self {
        Self { free_blocks: Some(Arc::new(free_blocks)), ..self.clone() }
    }

    pub(super) fn trim_history(&self, policy: Policy, now_ms: u64) -> Result<Kept, DiskError> {
        let _alone = self.trimming.lock().unwrap_or_else(PoisonError::into_inner);
        kept::trim(&mut self.clone(), policy, now_ms)
    }

    /// Makes the lock and the identity file again if they were deleted. Fails with the action [`REPLACED`] if other
    /// data are at the path.
    pub(super) fn restore(&self) -> Result<(), DiskError> {
        let restored = self.ownership().map_or(Ok(()), |mut ownership| ownership.restore());
        restored.map_err(|e| self.error("restore the deleted", "", &e))
    }

    /// Calls [`Directory::restore`]. Returns true once if segments or checkpoints were deleted, so that only a new
    /// checkpoint makes the directory complete.
    pub(super) fn take_lost_files(&self) -> Result<bool, DiskError> {
        self.restore()?;
        Ok(self.ownership().is_some_and(|mut ownership| ownership.take_lost_files()))
    }

    /// Writes the identity file again, from memory. Returns whether that has worked.
    pub(super) fn rewrite_identity(&self) -> bool {
        self.ownership().is_some_and(|ownership| ownership.write_identity().is_ok())
    }

    /// Whether the next [`Directory::take_lost_files`] will return true.
    pub(super) fn has_lost_files(&self) -> bool {
        self.ownership().is_some_and(|mut it| it.restore().is_ok() && it.has_lost_files())
    }

    fn ownership(&self) -> Option<MutexGuard<'_, Ownership>> {
        Some(self.ownership.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn retry_if_deleted<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        match operation() {
            Err(error) if is_gone(&error) => {
                self.ownership().ok_or(error)?.restore()?;
                operation()
            }
            other => other,
        }
    }

    /// Removes the oldest of the [damaged files](damaged) that may go. Returns whether there was one.
    pub(super) fn give_up_damaged(&self) -> bool {
        let mut disk = self.clone();
        let oldest = damaged::expendable(&mut disk).unwrap_or_default().into_iter().next();
        let Some(name) = oldest.filter(|name| disk.remove(name).is_ok()) else { return false };
        warn!("removed {name}, which a repair had set aside, because the disk is short of room");
        true
    }

    fn give_up_history(&self) -> bool {
        let _alone = self.trimming.lock().unwrap_or_else(PoisonError::into_inner);
        kept::give_up_oldest(&mut self.clone()).unwrap_or(false)
    }

    fn retry_if_full<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut ballast = match &self.when_full {
            WhenFull::Wait(free_space) => Some(&**free_space),
            WhenFull::Fail | WhenFull::GiveUpHistory => None,
        };
        let mut making_room = || {
            loop {
                let mut outcome = operation();
                // The ballast lets the log go on while the checkpoint thread removes history, which can take seconds.
                if is_full(&outcome) && ballast.take().is_some_and(FreeSpace::release_ballast) {
                    outcome = operation();
                }
                if !is_full(&outcome) || !(self.give_up_damaged() || self.give_up_history()) {
                    return outcome;
                }
            }
        };
        match &self.when_full {
            WhenFull::Fail => operation(),
            WhenFull::GiveUpHistory => making_room(),
            WhenFull::Wait(free_space) => free_space.retry_while_full(making_room),
        }
    }

    /// Whether the disk still reads another file of the node. If not, the whole disk has failed, which may pass.
    fn can_read_other_than(&self, failed: &str) -> bool {
        let can_read = |name: &String| {
            self.held.open(name, OFlags::RDONLY).is_ok_and(|file| {
                crate::system::drop_cached_pages(&file, PROBE_SIZE);
                matches!(file.read_at(&mut [0], 0), Ok(1))
            })
        };
        let is_other = |name: &&String| *name != failed && (*name == IDENTITY || is_live(name));
        self.held.names().unwrap_or_default().iter().filter(is_other).any(can_read)
    }

    /// Runs a change of names. Only the owner may make one.
    fn change<T>(&self, change: impl FnOnce(&mut Ownership) -> io::Result<T>) -> io::Result<T> {
        change(&mut *self.ownership().ok_or(ErrorKind::ReadOnlyFilesystem)?)
    }

    fn error(&self, action: &'static str, name: &str, error: &io::Error) -> DiskError {
        match name {
            _ if Replaced::is_cause_of(error) => disk_error(REPLACED, self.path(), error),
            "" => disk_error(action, self.path(), error),
            name => disk_error(action, &self.path().join(name), error),
        }
    }
}

fn disk_error(action: &'static str, path: &Path, error: &io::Error) -> DiskError {
    DiskError {
        action,
        file: path.display().to_string(),
        reason: error.to_string(),
        full: matches!(
            error.kind(),
            ErrorKind::FileTooLarge | ErrorKind::QuotaExceeded | ErrorKind::StorageFull
        ),
    }
}

/// Whether an error may mean a bad sector, or a wrong checksum in the file system.
pub fn is_medium_error(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::ILSEQ))
}

pub(super) fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Returns the ancestors of `path`, nearest first. Each holds the directory entry of the previous one, so all must be
/// synced to make a new directory durable.
fn ancestors(path: &Path) -> impl Iterator<Item = &Path> {
    let above = path.ancestors().skip(1);
    above.map(|folder| if folder.as_os_str().is_empty() { Path::new(".") } else { folder })
}

/// Makes the directory entry of `path` durable, and those of its `made` newly created ancestors.
///
/// An earlier start may have created more ancestors and ended before it synced them, so all are synced. It is not a
/// disk failure if this user may not read an ancestor, or if its file system cannot sync directories: that is common
/// above the volume of a container.
fn sync_parents(path: &Path, made: usize) -> io::Result<()> {
    let is_refusal = |error: &io::Error| {
        use ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
        matches!(error.kind(), InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported)
    };
    let mut is_refused = false;
    for (index, folder) in ancestors(path).enumerate() {
        match File::open(folder).and_then(|folder| folder.sync_all()) {
            Err(error) if index <= made && is_refusal(&error) => is_refused = true,
            Err(error) if index <= made => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    // Syncing the whole file system can be slow. If the lock file exists, an earlier start has already done it.
    if is_refused && !path.join(LOCK).exists() {
        return crate::system::sync_file_system(path)
            .or_else(|error| if is_refusal(&error) { Ok(()) } else { Err(error) });
    }
    Ok(())
}

fn write_all_at(file: &File, mut offset: u64, mut parts: &mut [IoSlice<'_>]) -> io::Result<()> {
    while parts.iter().any(|part| !part.is_empty()) {
        let count = rustix::io::retry_on_intr(|| rustix::io::pwritev(file, parts, offset))?;
        if count == 0 {
            return Err(ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut parts, count);
        offset += count as u64;
    }
    Ok(())
}

impl Disk for Directory {
    type File = OpenFile;

    fn names(&mut self) -> Result<Vec<String>, DiskError> {
        let names = self.retry_if_deleted(|| self.held.names());
        let mut names = names.map_err(|e| self.error("read", "", &e))?;
        names.retain(|name| name != LOCK);
        names.sort();
        Ok(names)
    }

    fn create(&mut self, name: &str) -> Result<OpenFile, DiskError> {
        let create = || self.change(|ownership| ownership.create(name));
        let file = self.retry_if_deleted(|| self.retry_if_full(create));
        let file = file.map_err(|e| self.error("create", name, &e))?;
        Ok(OpenFile { name: name.to_owned(), file: file.into(), cached: Arc::default() })
    }

    fn open(&mut self, name: &str) -> Result<OpenFile, DiskError> {
        // Without the lock we only read, and may have no right to write.
        let flags = if self.ownership.is_some() { OFlags::RDWR } else { OFlags::RDONLY };
        let file = self.retry_if_deleted(|| {
            let file = self.held.open(name, flags)?;
            // `FreeBlocks` truncates a file only after it is unlinked, and only with an exclusive lock. So the file is
            // safe if it still exists once we hold a shared lock, or if the file system has no locks.
            let _ = file.try_lock_shared();
            self.held.stat(name).map(|_| file)
        });
        let file = file.map_err(|e| self.error("open", name, &e))?;
        Ok(OpenFile { name: name.to_owned(), file: file.into(), cached: Arc::default() })
    }

    fn size(&mut self, file: &OpenFile) -> Result<u64, DiskError> {
        let metadata = file.file.metadata();
        let metadata = metadata.map_err(|e| self.error("read the size of", &file.name, &e))?;
        Ok(metadata.len())
    }

    fn stat(&mut self, name: &str) -> Result<Stat, DiskError> {
        let stat = self.held.stat(name).map_err(|e| self.error("read the size of", name, &e))?;
        let modified_ms =
            i128::from(stat.st_mtime) * 1000 + i128::from(stat.st_mtime_nsec) / 1_000_000;
        Ok(Stat { size: stat.st_size as u64, modified_ms: modified_ms.try_into().unwrap_or(0) })
    }

    fn read(&mut self, file: &OpenFile, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let mut filled = 0;
        while let Some(rest) = into.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match file.file.read_at(rest, offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) if is_medium_error(&e) && self.can_read_other_than(&file.name) => {
                    return Err(self.error(DiskError::UNREADABLE, &file.name, &e));
                }
                Err(e) => return Err(self.error("read", &file.name, &e)),
            }
        }
        Ok(filled)
    }

    fn evict(&mut self, file: &OpenFile) {
        if let Ok(size) = self.size(file) {
            crate::system::drop_cached_pages(&file.file, size);
        }
    }

    fn write(&mut self, file: &OpenFile, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.write_parts(file, offset, [bytes])
    }

    fn write_parts<const N: usize>(
        &mut self,
        file: &OpenFile,
        offset: u64,
        parts: [&[u8]; N],
    ) -> Result<(), DiskError> {
        file.cached.on_written(offset);
        self.retry_if_full(|| write_all_at(&file.file, offset, &mut parts.map(IoSlice::new)))
            .map_err(|e| self.error("write", &file.name, &e))
    }

    fn truncate(&mut self, file: &OpenFile, size: u64) -> Result<(), DiskError> {
        file.file.set_len(size).map_err(|e| self.error("truncate", &file.name, &e))
    }

    fn sync(&mut self, file: &OpenFile) -> Result<(), DiskError> {
        file.cached.sync(&file.file).map_err(|e| self.error("sync", &file.name, &e))
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.change(|ownership| ownership.rename(from, to))
            .map_err(|e| self.error("rename", from, &e))
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        let file = self.free_blocks.as_ref().map(|_| self.held.open(name, OFlags::WRONLY));
        // Removing a large file of the history takes long, and a new segment must not wait for that.
        let removed = if name == IDENTITY || is_live(name) {
            self.change(|ownership| ownership.remove(name))
        } else {
            self.held.remove(name)
        };
        match removed {
            Err(error) if is_gone(&error) => return Ok(()),
            removed => removed.map_err(|e| self.error("remove", name, &e))?,
        }
        // The directory is synced first, so that a power failure can't bring the name back with a truncated file.
        if let (Some(free_blocks), Some(Ok(file))) = (&self.free_blocks, file) {
            self.held.sync().map_err(|e| self.error("sync", "", &e))?;
            free_blocks.free(file);
        }
        Ok(())
    }

    fn sync_names(&mut self) -> Result<(), DiskError> {
        self.retry_if_deleted(|| self.held.sync()).map_err(|e| self.error("sync", "", &e))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_owner_is_kept_out_until_the_first_is_gone() {
        let parent = tempfile::tempdir().expect("a place for tests");
        let path = parent.path().join("data");
        let first = Directory::own(&path).expect("nobody has it");
        let error = Directory::own(&path).expect_err("it is taken").to_string();
        assert!(error.contains("another process uses this data directory"), "{error}");
        assert!(error.contains("data"), "{error}");
        drop(first.clone());
        Directory::own(&path).expect_err("one clone is still there");
        drop(first);
        Directory::own(&path).expect("nobody has it any more");
    }

    #[test]
    fn a_new_directory_lasts_with_all_folders_above_it() {
        let above = |path| ancestors(Path::new(path)).map(|f| f.display().to_string());
        assert!(above("/a/b/c").eq(["/a/b", "/a", "/"]));
        assert!(above("a/b").eq(["a", "."]) && above("a").eq(["."]));
        let parent = tempfile::tempdir().expect("a place for tests");
        Directory::own(&parent.path().join("a/b/c")).expect("all of them are made");
    }

    #[test]
    fn files_do_what_a_disk_promises() {
        let parent = tempfile::tempdir().expect("a place for tests");
        let mut disk = Directory::own(parent.path()).expect("nobody has it");
        let file = disk.create("b").expect("new");
        disk.create("b").expect_err("there is one");
        disk.write(&file, 0, b"hello").expect("room");
        disk.write(&file, 3, b"p!").expect("room");
        disk.sync(&file).expect("a disk");
        let mut bytes = [0; 9];
        assert_eq!(disk.read(&file, 1, &mut bytes).expect("a disk"), 4);
        assert_eq!(&bytes[..4], b"elp!");
        disk.truncate(&file, 2).expect("a disk");
        assert_eq!(disk.size(&file).expect("a disk"), 2);
        disk.create("a").expect("new");
        assert_eq!(disk.names().expect("a disk"), ["a", "b"]);
        disk.rename("b", "a").expect("a disk");
        disk.sync_names().expect("a disk");
        assert_eq!(disk.names().expect("a disk"), ["a"]);
        disk.remove("a").expect("a disk");
        disk.remove("a").expect("somebody else may have been first");
        let error = disk.open("a").expect_err("it is gone").to_string();
        assert!(error.starts_with("can't open ") && error.contains("No such file"), "{error}");
    }
}
