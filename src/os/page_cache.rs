//! Keeps log and checkpoints out of the system's page cache once they are synced.
//!
//! Only a restart reads them. Cached, they would push out what others need, and each write would take memory
//! that no processor has touched for long, which in a virtual machine is slower than the write itself.

use std::{
    fs::File,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

/// Pages are given back so many bytes at a time.
const STEP: u64 = 1024 * 1024;

/// What is cached of a file that is written from front to back.
#[derive(Debug, Default)]
pub(super) struct Cached {
    /// Where the last write began. Later ones may overwrite its padding, but nothing before it.
    finished: AtomicU64,
    released: AtomicU64,
}

impl Cached {
    pub(super) fn on_written(&self, offset: u64) {
        self.finished.store(offset, Relaxed);
    }

    /// Syncs the file's data, and with it its size. Another thread may write meanwhile.
    pub(super) fn sync(&self, file: &File) -> std::io::Result<()> {
        let end = self.finished.load(Relaxed) / STEP * STEP;
        file.sync_data()?;
        if self.released.swap(end, Relaxed) < end {
            release(file, end);
        }
        Ok(())
    }
}

#[cfg(target_os = "linux")]
fn release(file: &File, end: u64) {
    // It is only advice.
    let _ = rustix::fs::fadvise(file, 0, std::num::NonZero::new(end), rustix::fs::Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
const fn release(_: &File, _: u64) {}
