//! The files of a data directory, as the log uses them.
//!
//! [`Disk`] is implemented for a directory of the operating system, and by a disk in memory for tests and simulations.
//! It gives the guarantees of POSIX: data survives a power failure once its file is synced, and the creation, renaming
//! or removal of a file once [`Disk::sync_names`] has returned.

use std::fmt;

pub trait Disk {
    type File: fmt::Debug;

    /// The names of all files, sorted.
    fn names(&mut self) -> Result<Vec<String>, DiskError>;

    /// Creates an empty file. Fails if there is one of that name.
    fn create(&mut self, name: &str) -> Result<Self::File, DiskError>;

    /// Opens an existing file for reading and writing.
    fn open(&mut self, name: &str) -> Result<Self::File, DiskError>;

    fn size(&mut self, file: &Self::File) -> Result<u64, DiskError>;

    /// Returns the size and the time of a file. The default is for disks without a clock, whose times are 0.
    fn stat(&mut self, name: &str) -> Result<Stat, DiskError> {
        let file = self.open(name)?;
        Ok(Stat { size: self.size(&file)?, modified_ms: 0 })
    }

    /// Reads from `offset` on until `into` is full or the file ends. Returns the number of bytes
    /// read.
    fn read(&mut self, file: &Self::File, offset: u64, into: &mut [u8])
    -> Result<usize, DiskError>;

    /// Drops a file from the system's cache, so that the next read comes from the medium.
    fn evict(&mut self, _: &Self::File) {}

    /// Writes `bytes` at `offset`. After an error any part of them may have been written.
    fn write(&mut self, file: &Self::File, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;

    /// Like one [`Disk::write`] of the concatenation of `parts`.
    fn write_parts<const N: usize>(
        &mut self,
        file: &Self::File,
        offset: u64,
        parts: [&[u8]; N],
    ) -> Result<(), DiskError> {
        self.write(file, offset, &parts.concat())
    }

    fn truncate(&mut self, file: &Self::File, size: u64) -> Result<(), DiskError>;

    /// Syncs the file. After an error, what was written since the last sync may be lost, even if it can still be read
    /// and a later sync succeeds.
    fn sync(&mut self, file: &Self::File) -> Result<(), DiskError>;

    /// Renames a file, replacing any file that is called `to`.
    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError>;

    fn remove(&mut self, name: &str) -> Result<(), DiskError>;

    /// Syncs the directory, which makes created, renamed and removed names durable.
    fn sync_names(&mut self) -> Result<(), DiskError>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    pub size: u64,
    /// When the file was last written, in Unix milliseconds.
    pub modified_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskError {
    /// The operation that failed, as the verb in a message such as "can't sync".
    pub action: &'static str,
    pub file: String,
    pub reason: String,
    pub full: bool,
}

impl DiskError {
    /// The action with which a disk reports that it works, but that this one file is missing or damaged.
    pub const DAMAGE: &str = "use";
    /// The action with which a disk reports that it works, but can't return some of the bytes that were asked for. That
    /// is how damage shows on a bad sector, or on a file system with checksums.
    pub const UNREADABLE: &str = "read a part of";
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "can't {} {}: {}", self.action, self.file, self.reason)?;
        if self.full { write!(f, "; free some space and start again") } else { Ok(()) }
    }
}

impl std::error::Error for DiskError {}
