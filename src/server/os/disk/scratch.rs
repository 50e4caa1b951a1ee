//! The scratch file, to which a node or a tool spills values (`docs/internals/spilling.md`).
//!
//! The file has no name, so the system frees it when the process ends. No acknowledged write depends on it. A thread
//! syncs it all the same, because dirty pages count against the memory of a container and can't be reclaimed at once.

use std::{
    fs::File,
    io::{self, ErrorKind, Write as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use rustix::{fs::FallocateFlags, io::Errno};
use tracing::{error, warn};

use super::{
    free_space::{free_and_total, has_spare_room},
    slow_medium::SlowMedium,
};
use crate::{process::transfers, system};
use data::store::spill::{Scratch, SpillFile, SpillSizes};
use node::Space;

/// The file reserves this many times `max-spill`. The rest is for pages that are partly live, or held by snapshots.
const RESERVED_TIMES: u64 = 2;
/// A sync begins once this many bytes are not synced.
const SYNC_FROM: u64 = 4 << 20;
/// A write waits while this many bytes are not synced.
const UNSYNCED_MAX: u64 = 8 << 20;
/// The exit code for a disk that has failed.
const DISK_FAILED: i32 = 3;

/// Whether a node spills values, and where to.
#[derive(Clone, Debug, Default)]
pub struct SpillSettings {
    /// The setting `max-spill` in bytes. With 0 there is no file.
    pub size_max: u64,
    /// The setting `spill-dir`, if it is given.
    pub directory: Option<PathBuf>,
    /// For tests: spills every value that can be spilled, however much memory is free.
    pub spills_all: bool,
    /// For tests: how long the medium takes for a read.
    pub read_delay: Option<Duration>,
}

impl SpillSettings {
    /// Creates the file of a node, and reserves its space. `default` is the directory if none is given.
    ///
    /// # Errors
    /// If the directory can't hold the file. The text says why, and what to do.
    pub(crate) fn open(&self, default: &Path) -> Result<Option<node::SpillOptions>, String> {
        let Self { size_max: size_max @ 1.., .. } = *self else { return Ok(None) };
        let folder = self.directory.as_deref().unwrap_or(default);
        let refuse = |why: String| format!("can't spill to {}: {why}", folder.display());
        if system::is_in_memory(folder) {
            let why = "it is in memory (tmpfs); set spill-dir to a directory on a disk";
            return Err(refuse(why.to_owned()));
        }
        let mut scratch = ScratchFile::create(folder).map_err(|error| {
            refuse(format!(
                "{error}; set spill-dir to an existing directory that this user may write to"
            ))
        })?;
        scratch.reserve(size_max.saturating_mul(RESERVED_TIMES)).map_err(refuse)?;
        scratch.medium = self.read_delay.map(SlowMedium::new);
        let file = SpillFile::new(Arc::new(scratch), SpillSizes::DEFAULT);
        Ok(Some(node::SpillOptions { file, size_max, hot_max: self.spills_all.then_some(0) }))
    }
}

/// Creates the scratch file of a tool, which reserves nothing.
pub fn temporary_spill_file(folder: &Path) -> io::Result<Arc<SpillFile>> {
    Ok(SpillFile::new(Arc::new(ScratchFile::create(folder)?), SpillSizes::DEFAULT))
}

#[derive(Debug)]
struct ScratchFile {
    shared: Arc<Shared>,
    /// The bytes that can be written without asking the disk for more.
    allocated: AtomicU64,
    /// The limit on the size of a file. A write beyond it would kill the process.
    size_max: u64,
    waited_nanos: AtomicU64,
    has_warned: AtomicBool,
    medium: Option<SlowMedium>,
}

/// What the thread that syncs has too.
#[derive(Debug)]
struct Shared {
    file: File,
    folder: PathBuf,
    state: Mutex<SyncState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct SyncState {
    /// The bytes that were written since the last completed sync began.
    unsynced: u64,
    is_closed: bool,
}

impl ScratchFile {
    fn create(folder: &Path) -> io::Result<Self> {
        let file = tempfile::tempfile_in(folder)?;
        system::turn_off_read_ahead(&file);
        let (state, changed) = (Mutex::default(), Condvar::new());
        let shared = Arc::new(Shared { file, folder: folder.to_owned(), state, changed });
        let theirs = Arc::clone(&shared);
        thread::Builder::new().name("spill".to_owned()).spawn(move || theirs.keep_syncing())?;
        Ok(Self {
            shared,
            allocated: AtomicU64::new(0),
            size_max: rlimit::getrlimit(rlimit::Resource::FSIZE).map_or(u64::MAX, |(soft, _)| soft),
            waited_nanos: AtomicU64::new(0),
            has_warned: AtomicBool::new(false),
            medium: None,
        })
    }

    /// Allocates `size` bytes, unless that leaves too little for a log on the same disk.
    fn reserve(&mut self, size: u64) -> Result<(), String> {
        let too_small = |what: String| {
            format!(
                "the file needs {} MiB, which is twice max-spill, but {what}; lower max-spill, or set spill-dir to a \
                 larger disk",
                size.div_ceil(1 << 20)
            )
        };
        if size > self.size_max {
            return Err(too_small(format!("ulimit -f allows {} MiB", self.size_max >> 20)));
        }
        let spare = free_and_total(&self.shared.folder)
            .map_or(u64::MAX, |(free, total)| free.saturating_sub(2 * Space::reserve(total)));
        if size > spare {
            return Err(too_small(format!("the disk can spare {} MiB", spare >> 20)));
        }
        match rustix::fs::fallocate(&self.shared.file, FallocateFlags::empty(), 0, size) {
            Ok(()) => *self.allocated.get_mut() = size,
            Err(error @ (Errno::NOSPC | Errno::DQUOT | Errno::FBIG)) => {
                return Err(too_small(format!("the system says: {error}")));
            }
            Err(error) => {
                warn!("can't reserve space for max-spill, so the file may fill up early: {error}")
            }
        }
        Ok(())
    }

    fn try_write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let (shared, end) = (&self.shared, offset + bytes.len() as u64);
        if end > self.size_max {
            return Err(ErrorKind::FileTooLarge.into());
        } else if end > self.allocated.load(Relaxed) && !has_spare_room(&shared.folder) {
            return Err(ErrorKind::StorageFull.into());
        }
        drop(shared.wait_while(|state| state.unsynced >= UNSYNCED_MAX));
        shared.file.write_all_at(bytes, offset)?;
        self.allocated.fetch_max(end, Relaxed);
        let mut state = shared.lock();
        state.unsynced += bytes.len() as u64;
        if state.unsynced >= SYNC_FROM {
            shared.changed.notify_all();
        }
        Ok(())
    }

    /// Runs a call that may wait for the disk. Once it has returned, it counts as work of this thread (D8).
    fn timed<T>(&self, call: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let outcome = call();
        self.waited_nanos.fetch_add(began.elapsed().as_nanos() as u64, Relaxed);
        transfers::count();
        outcome
    }
}

impl Scratch for ScratchFile {
    fn write(&self, offset: u64, bytes: &[u8]) -> bool {
        self.medium.iter().for_each(|medium| medium.on_written(offset, bytes.len()));
        let written = self.timed(|| self.try_write(offset, bytes));
        if let Err(error) = &written
            && !self.has_warned.swap(true, Relaxed)
        {
            let folder = self.shared.folder.display();
            warn!("can't write the scratch file in {folder}, so values stay in memory: {error}");
        }
        written.is_ok()
    }

    fn read(&self, offset: u64, bytes: &mut [u8]) -> Result<(), String> {
        self.timed(|| {
            self.medium.iter().for_each(|medium| medium.wait_for(offset, bytes.len()));
            self.shared.file.read_exact_at(bytes, offset).map_err(|error| error.to_string())
        })
    }

    fn hint(&self, offset: u64, size: usize) {
        self.medium.iter().for_each(|medium| medium.on_hint(offset, size));
        // The call waits if the disk's queue is full.
        self.timed(|| system::read_ahead(&self.shared.file, offset, size as u64));
    }

    fn waited_nanos(&self) -> u64 {
        self.waited_nanos.load(Relaxed)
    }

    fn fail(&self, problem: &str) -> ! {
        self.shared.fail(problem)
    }
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        self.shared.lock().is_closed = true;
        self.shared.changed.notify_all();
    }
}

impl Shared {
    fn keep_syncing(&self) {
        loop {
            let state = self.wait_while(|state| state.unsynced < SYNC_FROM && !state.is_closed);
            let SyncState { unsynced, is_closed: false } = *state else { return };
            drop(state);
            // After a failed sync the system may drop the pages that it could not write.
            if let Err(error) = self.file.sync_data() {
                self.fail(&format!("it can't be synced: {error}"));
            }
            self.lock().unsynced -= unsynced;
            self.changed.notify_all();
        }
    }

    /// Exits and does not panic, because a script could catch a panic (D11).
    fn fail(&self, problem: &str) -> ! {
        let text = format!(
            "the scratch file in {} has failed: {problem}. No acknowledged write depends on it; check that disk, and \
             start again",
            self.folder.display()
        );
        error!("{text}");
        // The log is written by another thread, which may not get to it, and a tool has none.
        let _ = writeln!(io::stderr(), "quorate: {text}");
        process::exit(DISK_FAILED)
    }

    fn lock(&self) -> MutexGuard<'_, SyncState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait_while(&self, holds: impl FnMut(&mut SyncState) -> bool) -> MutexGuard<'_, SyncState> {
        self.changed.wait_while(self.lock(), holds).unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn the_file_has_no_name_grows_beyond_its_reserve_and_keeps_few_bytes_unsynced() {
        let folder = tempfile::tempdir().unwrap();
        let mut scratch = ScratchFile::create(folder.path()).unwrap();
        scratch.reserve(2 * MIB as u64).unwrap();
        for number in 0..40 {
            assert!(scratch.write(u64::from(number) * MIB as u64, &vec![number; MIB]));
            assert!(scratch.shared.lock().unsynced <= UNSYNCED_MAX);
        }
        let mut bytes = [0; 2];
        scratch.read(7 * MIB as u64 - 1, &mut bytes).unwrap();
        assert_eq!((bytes, folder.path().read_dir().unwrap().count()), ([6, 7], 0));
        scratch.read(40 * MIB as u64 - 1, &mut bytes).unwrap_err();
        assert!(scratch.waited_nanos() > 0);
    }
}
