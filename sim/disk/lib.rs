//! An in-memory disk that guarantees no more than POSIX does, for tests, fuzzing and simulations.
//!
//! Each file has two copies: the cache, which reads return, and the storage medium. A write changes the cache and marks
//! its sectors as dirty; a sync copies dirty sectors to the medium. A power failure loses, keeps or tears each dirty
//! sector, and may lose the file's new size. Any prefix of the directory changes since the last directory sync may
//! survive. After a failed sync the sectors are clean, although they never reached the medium: they can be read until
//! the power fails. A write may also be misdirected: it lands in the wrong place, and the intended place keeps its old
//! contents.
//!
//! ```text
//!   write   cache  [a][b][C][D]   medium  [a][b][ ][ ]   dirty {2, 3}
//!   sync           [a][b][C][D]           [a][b][C][D]   dirty {}
//!   failed sync    [a][b][C][D]           [a][b][ ][ ]   dirty {}
//! ```

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt::Display,
};

use log::{Disk, DiskError, Stat};

mod shortcuts;

pub use shortcuts::{backup, open, verify};

/// Number of bytes that a disk writes as one unit. A power failure can still tear a sector.
pub const SECTOR_SIZE: usize = 512;

#[derive(Clone, Debug, Default)]
pub struct MemoryDisk {
    files: BTreeMap<u64, Inode>,
    /// The directory as the operating system shows it: inode numbers by file name.
    names: BTreeMap<String, u64>,
    /// The directory as it is stored on the medium.
    named: BTreeMap<String, u64>,
    /// Directory changes since the last directory sync.
    renames: Vec<Rename>,
    next_file: u64,
    changes: u64,
    injected: Option<InjectedFault>,
    /// Where the next write to a segment or a checkpoint lands instead of its intended place.
    misdirection: Option<Misdirection>,
    /// The ranges that misdirected writes have overwritten or failed to write: inode, offset and the correct bytes.
    misdirected: Vec<(u64, usize, Vec<u8>)>,
    /// Whether the last misdirected write replaced an earlier write of the same length (its "twin").
    on_twin: bool,
    /// The sectors that can't be read: inode and sector number.
    bad_sectors: BTreeSet<(u64, usize)>,
    /// The limit on the sizes of all files that have a name.
    capacity: Option<usize>,
    /// The time that written files get.
    now_ms: u64,
}

/// An open file. It stays readable after it is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryFile(u64);

/// A failure to inject. The numbers count changes as `MemoryDisk::changes` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedFault {
    /// The change with this number is applied only in part, and every later change fails.
    Crash(u64),
    /// The disk is full from the change with this number on: writes are partial, and no file can be created.
    Full(u64),
    /// All files are deleted just before the change with this number.
    Deleted(u64),
    /// Every read fails.
    ReadFails,
    /// The first file sync at or after the change with this number fails. Later syncs succeed.
    SyncFails(u64),
}

/// Where a misdirected write lands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Misdirection {
    pub file: String,
    pub offset: u64,
    /// If not 0, the write replaces a "twin": an earlier write to the same file that has the same length and was synced
    /// together with a later write. Only the first write after a sync can have a twin. After this many such writes
    /// without one, the next write lands at `offset`.
    pub twins: u32,
}

/// A write to a file, with the number of times that the file had been synced before it.
#[derive(Clone, Copy, Debug)]
struct Written {
    offset: usize,
    len: usize,
    syncs: u64,
}

/// Number of recent writes that are remembered for each file.
const RECENT_WRITES_MAX: usize = 16;

/// What a power failure does to one sector, or to a file's size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The change survives, as if it had been synced.
    Kept,
    /// The change is lost, as if it had not been written.
    Lost,
    /// The first half is new, the rest is old.
    TornAfter,
    /// The first half is old, the rest is new.
    TornBefore,
}

#[derive(Clone, Debug, Default)]
struct Inode {
    cache: Vec<u8>,
    medium: Vec<u8>,
    /// The numbers of the dirty sectors, sorted.
    dirty: Vec<usize>,
    resized: bool,
    syncs: u64,
    modified_ms: u64,
    writes: VecDeque<Written>,
}

/// An atomic directory change: file names, each with its new inode, or `None` if the name is removed.
type Rename = Vec<(String, Option<u64>)>;

impl MemoryDisk {
    /// Returns the number of changes so far. Every operation counts except reading and opening.
    pub const fn changes(&self) -> u64 {
        self.changes
    }

    /// Sets the time that written files get from now on, in Unix milliseconds.
    pub const fn set_time(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
    }

    /// Sets the failure to inject, or clears it.
    pub const fn set_fault(&mut self, injected: Option<InjectedFault>) {
        self.injected = injected;
    }

    /// Misdirects the next write to a segment or a checkpoint, if the target `to` exists at that time.
    pub fn misdirect(&mut self, to: Option<Misdirection>) {
        self.misdirection = to;
    }

    /// Whether a misdirection is set and has not happened yet.
    pub const fn is_misdirected(&self) -> bool {
        self.misdirection.is_some()
    }

    /// Whether a write was misdirected since [`Self::forget_misdirected`].
    pub const fn has_misdirected(&self) -> bool {
        !self.misdirected.is_empty()
    }

    /// Whether a misdirected write has replaced a write of the same length since the last call.
    pub const fn take_twin(&mut self) -> bool {
        std::mem::replace(&mut self.on_twin, false)
    }

    /// Forgets past misdirected writes, so that `undo_misdirected` does not undo them.
    pub fn forget_misdirected(&mut self) {
        self.misdirected.clear();
    }

    fn overwrite_misdirected(&mut self, file: MemoryFile, offset: usize, bytes: &[u8]) {
        for (_, at, right) in self.misdirected.iter_mut().filter(|(id, ..)| *id == file.0) {
            let newer = bytes.iter().skip(at.saturating_sub(offset));
            let older = right.iter_mut().skip(offset.saturating_sub(*at));
            older.zip(newer).for_each(|(older, newer)| *older = *newer);
        }
    }

    /// Undoes misdirected writes. Returns whether there were any.
    pub fn undo_misdirected(&mut self) -> bool {
        let was_misdirected = self.has_misdirected();
        for (file, offset, bytes) in std::mem::take(&mut self.misdirected) {
            if let Some(inode) = self.files.get_mut(&file) {
                inode.overwrite(offset, &bytes);
            }
        }
        was_misdirected
    }

    /// Writes `bytes` to the wrong place. Returns false if there is no suitable place. Only the file that is being
    /// written can grow as a result.
    fn write_misdirected(&mut self, file: MemoryFile, offset: usize, bytes: &[u8]) -> bool {
        let named = |id: u64| self.names.iter().find(|(_, held)| **held == id);
        let is_data = named(file.0).is_some_and(|(name, _)| !name.starts_with("identity"));
        let Some(misdirection) = self.misdirection.as_mut().filter(|_| is_data) else {
            return false;
        };
        let inode = self.files.get(&file.0);
        let twin = inode.and_then(|inode| inode.twin(bytes.len()));
        if misdirection.twins > 0 && twin.is_none() {
            misdirection.twins -= u32::from(inode.is_some_and(Inode::is_synced));
            return false;
        }
        let Some(Misdirection { file: name, offset: to, twins }) = self.misdirection.take() else {
            return false;
        };
        let place = self.names.get(&name).copied().map(|id| (id, to));
        let twin = twin.filter(|_| twins > 0).map(|offset| (file.0, offset as u64));
        let Some((id, to)) = twin.or(place) else { return false };
        let Some(inode) = self.files.get_mut(&id) else { return false };
        let to = usize::try_from(to).unwrap_or(usize::MAX);
        let size = inode.cache.len();
        let own = id == file.0;
        if to >= size || (own && (to == offset || offset < size)) {
            return false;
        }
        let landed = if own { bytes } else { bytes.get(..size - to).unwrap_or(bytes) };
        let before = inode.cache.get(to..size.min(to + landed.len())).unwrap_or_default();
        self.misdirected = vec![(id, to, before.to_vec()), (file.0, offset, bytes.to_vec())];
        inode.write(to, landed);
        self.on_twin = twin.is_some();
        true
    }

    /// Simulates a power failure. `fate` is called for each dirty sector and each changed file size. `names_kept` gets
    /// the number of unsynced directory changes and returns how many of them survive.
    pub fn lose_power(
        &mut self,
        fate: &mut dyn FnMut() -> Fate,
        names_kept: &mut dyn FnMut(usize) -> usize,
    ) {
        self.injected = None;
        let kept = names_kept(self.renames.len());
        for change in self.renames.drain(..).take(kept) {
            apply(&mut self.named, &change);
        }
        self.names.clone_from(&self.named);
        let held: BTreeSet<u64> = self.names.values().copied().collect();
        self.files.retain(|file, _| held.contains(file));
        self.files.values_mut().for_each(|inode| inode.lose_power(fate));
    }

    /// Returns a file's contents as a read would see them.
    pub fn bytes(&self, name: &str) -> Option<&[u8]> {
        self.names.get(name).and_then(|file| self.files.get(file)).map(|inode| &inode.cache[..])
    }

    /// Creates or replaces a file, durably.
    pub fn put(&mut self, name: &str, bytes: &[u8]) {
        let file = self.named.get(name).copied().unwrap_or_else(|| self.fresh());
        self.names.insert(name.to_owned(), file);
        self.named.insert(name.to_owned(), file);
        let inode = Inode { cache: bytes.to_vec(), medium: bytes.to_vec(), ..Inode::default() };
        self.files.insert(file, inode);
    }

    /// Makes the sector of a file that contains `offset` unreadable.
    pub fn spoil_sector(&mut self, name: &str, offset: usize) {
        self.bad_sectors.extend(self.names.get(name).map(|file| (*file, offset / SECTOR_SIZE)));
    }

    /// Leaves room for `free` more bytes than the files have now.
    pub fn set_free_space(&mut self, free: usize) {
        self.capacity = Some(self.used().saturating_add(free));
    }

    fn used(&self) -> usize {
        self.names.values().filter_map(|file| self.files.get(file)).map(|it| it.cache.len()).sum()
    }

    fn has_room_up_to(&self, file: MemoryFile, end: usize) -> bool {
        self.capacity.is_none_or(|capacity| {
            let size = self.files.get(&file.0).map_or(0, |inode| inode.cache.len());
            self.used() + end.saturating_sub(size) <= capacity
        })
    }

    const fn fresh(&mut self) -> u64 {
        self.next_file += 1;
        self.next_file
    }

    fn change(&mut self, action: &'static str, file: impl Display) -> Result<(), DiskError> {
        self.changes += 1;
        match self.injected {
            Some(InjectedFault::Crash(at)) if self.changes >= at => {
                Err(failure(action, &file.to_string(), "crash"))
            }
            Some(InjectedFault::Deleted(at)) if self.changes == at => {
                self.rename_all(self.names.keys().map(|name| (name.clone(), None)).collect());
                Ok(())
            }
            Some(InjectedFault::Full(at)) if self.changes >= at && action == "create" => {
                Err(no_space(action, file))
            }
            _ => Ok(()),
        }
    }

    fn rename_all(&mut self, change: Rename) {
        apply(&mut self.names, &change);
        self.renames.push(change);
    }

    fn inode(&mut self, file: MemoryFile) -> Result<&mut Inode, DiskError> {
        let name = || failure("use", &file.0.to_string(), "it was lost in a power failure");
        self.files.get_mut(&file.0).ok_or_else(name)
    }
}

impl Inode {
    fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        self.writes.push_back(Written { offset, len: bytes.len(), syncs: self.syncs });
        if self.writes.len() > RECENT_WRITES_MAX {
            self.writes.pop_front();
        }
        if self.cache.len() == offset {
            self.cache.extend_from_slice(bytes);
            return self.mark_dirty(offset, end);
        }
        if self.cache.len() < end {
            self.mark_dirty(self.cache.len(), end);
            self.cache.resize(end, 0);
        }
        if let Some(place) = self.cache.get_mut(offset..end) {
            place.copy_from_slice(bytes);
        }
        self.mark_dirty(offset, end);
    }

    /// Whether nothing was written since the last sync.
    fn is_synced(&self) -> bool {
        self.writes.back().is_none_or(|last| last.syncs < self.syncs)
    }

    /// Returns the offset of an earlier write of this length that was synced together with a later write. Returns
    /// `None` if anything was written since the last sync.
    fn twin(&self, len: usize) -> Option<usize> {
        let last = self.writes.back().filter(|_| self.is_synced())?;
        let mut synced = self.writes.iter().filter(|write| write.syncs == last.syncs);
        let twin = synced.find(|write| write.len == len && write.offset < last.offset)?;
        Some(twin.offset)
    }

    /// Writes to the cache and the medium.
    fn overwrite(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        for checkpoint in [&mut self.cache, &mut self.medium] {
            checkpoint.resize(checkpoint.len().max(end), 0);
            if let Some(place) = checkpoint.get_mut(offset..end) {
                place.copy_from_slice(bytes);
            }
        }
    }

    fn truncate(&mut self, size: usize) {
        self.mark_dirty(size, self.cache.len().max(size));
        self.cache.resize(size, 0);
        self.resized = true;
    }

    fn mark_dirty(&mut self, start: usize, end: usize) {
        self.resized = true;
        for sector in start / SECTOR_SIZE..end.div_ceil(SECTOR_SIZE) {
            if self.dirty.last().is_none_or(|last| *last < sector) {
                self.dirty.push(sector);
            } else if let Err(place) = self.dirty.binary_search(&sector) {
                self.dirty.insert(place, sector);
            }
        }
    }

    fn sync(&mut self) {
        self.syncs += 1;
        self.write_back(&mut || Fate::Kept);
    }

    fn lose_power(&mut self, fate: &mut dyn FnMut() -> Fate) {
        self.write_back(fate);
        self.cache.clone_from(&self.medium);
    }

    fn write_back(&mut self, fate: &mut dyn FnMut() -> Fate) {
        if std::mem::take(&mut self.resized) && fate() == Fate::Kept {
            self.medium.resize(self.cache.len(), 0);
        }
        for sector in std::mem::take(&mut self.dirty) {
            let (start, half) = (sector * SECTOR_SIZE, sector * SECTOR_SIZE + SECTOR_SIZE / 2);
            let end = start + SECTOR_SIZE;
            let (from, to) = match fate() {
                Fate::Kept => (start, end),
                Fate::Lost => continue,
                Fate::TornAfter => (start, half),
                Fate::TornBefore => (half, end),
            };
            let to = to.min(self.medium.len()).min(self.cache.len());
            if let (Some(into), Some(new)) =
                (self.medium.get_mut(from..to), self.cache.get(from..to))
            {
                into.copy_from_slice(new);
            }
        }
    }
}

impl Disk for MemoryDisk {
    type File = MemoryFile;

    fn names(&mut self) -> Result<Vec<String>, DiskError> {
        Ok(self.names.keys().cloned().collect())
    }

    fn create(&mut self, name: &str) -> Result<MemoryFile, DiskError> {
        self.change("create", name)?;
        if self.names.contains_key(name) {
            return Err(failure("create", name, "it exists"));
        }
        let file = self.fresh();
        self.files.insert(file, Inode::default());
        self.rename_all(vec![(name.to_owned(), Some(file))]);
        Ok(MemoryFile(file))
    }

    fn open(&mut self, name: &str) -> Result<MemoryFile, DiskError> {
        let file = self.names.get(name).copied().map(MemoryFile);
        file.ok_or_else(|| failure("open", name, "it does not exist"))
    }

    fn size(&mut self, file: &MemoryFile) -> Result<u64, DiskError> {
        Ok(self.inode(*file)?.cache.len() as u64)
    }

    fn stat(&mut self, name: &str) -> Result<Stat, DiskError> {
        let file = self.open(name)?;
        let inode = self.inode(file)?;
        Ok(Stat { size: inode.cache.len() as u64, modified_ms: inode.modified_ms })
    }

    fn read(
        &mut self,
        file: &MemoryFile,
        offset: u64,
        into: &mut [u8],
    ) -> Result<usize, DiskError> {
        if self.injected == Some(InjectedFault::ReadFails) {
            return Err(failure("read", &file.0.to_string(), "input/output error"));
        }
        let offset = usize::try_from(offset).unwrap_or(usize::MAX);
        let bytes = self.inode(*file)?.cache.get(offset..).unwrap_or_default();
        let size = bytes.len().min(into.len());
        into.split_at_mut(size).0.copy_from_slice(bytes.split_at(size).0);
        let sectors = (file.0, offset / SECTOR_SIZE)
            ..(file.0, offset.saturating_add(size).div_ceil(SECTOR_SIZE));
        if size > 0 && self.bad_sectors.range(sectors).next().is_some() {
            return Err(failure(DiskError::UNREADABLE, &file.0.to_string(), "input/output error"));
        }
        Ok(size)
    }

    fn write(&mut self, file: &MemoryFile, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        if !self.has_room_up_to(*file, offset as usize + bytes.len()) {
            return Err(no_space("write", file.0));
        }
        let before = self.changes;
        let changed = self.change("write", file.0);
        let full = matches!(self.injected, Some(InjectedFault::Full(at)) if self.changes >= at);
        let stopped = matches!(self.injected, Some(InjectedFault::Crash(at)) if before >= at);
        let part = if full || changed.is_err() { bytes.len() / 2 } else { bytes.len() };
        if !stopped {
            if part == bytes.len() && self.write_misdirected(*file, offset as usize, bytes) {
                return changed;
            }
            let part = bytes.get(..part).unwrap_or_default();
            self.inode(*file)?.write(offset as usize, part);
            self.inode(*file)?.modified_ms = self.now_ms;
            // This write may replace the padding of a misdirected write. `undo_misdirected` must not bring that padding
            // back.
            self.overwrite_misdirected(*file, offset as usize, part);
        }
        changed?;
        if full {
            return Err(no_space("write", file.0));
        }
        Ok(())
    }

    fn truncate(&mut self, file: &MemoryFile, size: u64) -> Result<(), DiskError> {
        self.change("truncate", file.0)?;
        self.inode(*file)?.truncate(size as usize);
        for (_, at, right) in self.misdirected.iter_mut().filter(|(id, ..)| *id == file.0) {
            right.truncate((size as usize).saturating_sub(*at));
            *at = (*at).min(size as usize);
        }
        Ok(())
    }

    fn sync(&mut self, file: &MemoryFile) -> Result<(), DiskError> {
        self.change("sync", file.0)?;
        if matches!(self.injected, Some(InjectedFault::SyncFails(at)) if self.changes >= at) {
            self.injected = None;
            let inode = self.inode(*file)?;
            inode.dirty.clear();
            inode.resized = false;
            return Err(failure("sync", &file.0.to_string(), "input/output error"));
        }
        self.inode(*file)?.sync();
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.change("rename", from)?;
        let file = self.names.get(from).copied();
        let file = file.ok_or_else(|| failure("rename", from, "it does not exist"))?;
        self.rename_all(vec![(from.to_owned(), None), (to.to_owned(), Some(file))]);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.change("remove", name)?;
        if !self.names.contains_key(name) {
            return Err(failure("remove", name, "it does not exist"));
        }
        self.rename_all(vec![(name.to_owned(), None)]);
        Ok(())
    }

    fn sync_names(&mut self) -> Result<(), DiskError> {
        self.change("sync the names in", "the directory")?;
        for change in self.renames.drain(..) {
            apply(&mut self.named, &change);
        }
        Ok(())
    }
}

fn apply(names: &mut BTreeMap<String, u64>, change: &Rename) {
    for (name, file) in change {
        match file {
            Some(file) => names.insert(name.clone(), *file),
            None => names.remove(name),
        };
    }
}

fn no_space(action: &'static str, file: impl Display) -> DiskError {
    DiskError { full: true, ..failure(action, &file.to_string(), "no space left") }
}

fn failure(action: &'static str, file: &str, reason: &str) -> DiskError {
    DiskError { action, file: file.to_owned(), reason: reason.to_owned(), full: false }
}
