//! A node's disk as the uploader of the archive sees it: read-only, and perhaps without history.
//!
//! A simulated disk keeps all old files, because other oracles need them. Hiding them stands for `keep-history 0`.

use log::{Disk, DiskError, Stat};
use memory_disk::MemoryDisk;

pub(super) type File = <MemoryDisk as Disk>::File;

pub(super) struct DiskView<'a> {
    pub(super) disk: &'a mut MemoryDisk,
    pub(super) has_history: bool,
}

impl Disk for DiskView<'_> {
    type File = File;

    fn names(&mut self) -> Result<Vec<String>, DiskError> {
        let mut names = self.disk.names()?;
        names.retain(|name| self.has_history || !name.starts_with("old-"));
        Ok(names)
    }

    fn open(&mut self, name: &str) -> Result<File, DiskError> {
        self.disk.open(name)
    }

    fn size(&mut self, file: &File) -> Result<u64, DiskError> {
        self.disk.size(file)
    }

    fn stat(&mut self, name: &str) -> Result<Stat, DiskError> {
        self.disk.stat(name)
    }

    fn read(&mut self, file: &File, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        self.disk.read(file, offset, into)
    }

    fn create(&mut self, _: &str) -> Result<File, DiskError> {
        forbidden()
    }

    fn write(&mut self, _: &File, _: u64, _: &[u8]) -> Result<(), DiskError> {
        forbidden()
    }

    fn truncate(&mut self, _: &File, _: u64) -> Result<(), DiskError> {
        forbidden()
    }

    fn sync(&mut self, _: &File) -> Result<(), DiskError> {
        forbidden()
    }

    fn rename(&mut self, _: &str, _: &str) -> Result<(), DiskError> {
        forbidden()
    }

    fn remove(&mut self, _: &str) -> Result<(), DiskError> {
        forbidden()
    }

    fn sync_names(&mut self) -> Result<(), DiskError> {
        forbidden()
    }
}

fn forbidden() -> ! {
    panic!("the uploader changes the data directory")
}
