//! Frees the blocks of removed files in small steps. A file system that discards a gigabyte at once can delay each sync
//! of the log by hundreds of milliseconds.

use std::{
    fs::File,
    os::unix::fs::MetadataExt as _,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::Instant,
};

use super::{
    directory::FreeBlocks,
    log_thread::{SyncTimes, lock},
    pacing::Pacer,
};

/// The number of bytes that are freed at a time.
const STEP: usize = 4 * 1024 * 1024;

#[derive(Debug, Default)]
pub(super) struct PacedRemoval {
    pub(super) log_syncs: Arc<SyncTimes>,
    /// The number of jobs that wait for the thread which removes the files. It sleeps only if there are none.
    pub(super) waiting_jobs: Arc<AtomicUsize>,
}

impl FreeBlocks for PacedRemoval {
    fn free(&self, file: File) {
        // A hard link, or a reader with its shared lock, still needs the contents.
        let Ok(metadata) = file.metadata() else { return };
        if metadata.nlink() > 0 || file.try_lock().is_err() {
            return;
        }
        let log_activity = || lock(&self.log_syncs).activity();
        let mut pacer = Pacer::new(false, log_activity().bytes);
        let mut size = metadata.len();
        // Closing the file frees the rest, also after an error.
        while size > STEP as u64 {
            size -= STEP as u64;
            let began = Instant::now();
            if file.set_len(size).is_err() {
                return;
            }
            pacer.on_progress(STEP);
            if self.waiting_jobs.load(Relaxed) == 0 {
                thread::sleep(pacer.sleep_after_freeing(began.elapsed(), log_activity()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;
    use crate::disk::directory::Directory;
    use log::Disk as _;

    const SIZE: u64 = 3 * STEP as u64 + 1;

    /// Removes the file `old` while the result of `hold` exists. Returns the size that the file is left with.
    fn size_after_removal<T>(hold: impl FnOnce(&Path) -> T) -> u64 {
        let folder = tempfile::tempdir().unwrap();
        let file = File::create(folder.path().join("old")).unwrap();
        file.set_len(SIZE).unwrap();
        let _held = hold(folder.path());
        let directory = Directory::own(folder.path()).unwrap();
        directory.freeing_with(PacedRemoval::default()).remove("old").unwrap();
        assert!(!folder.path().join("old").exists());
        file.metadata().unwrap().len()
    }

    #[test]
    fn a_removed_file_is_truncated_in_steps() {
        assert_eq!(size_after_removal(|_| ()), 1);
    }

    #[test]
    fn a_reader_keeps_the_whole_file() {
        let open = |folder: &Path| Directory::open_read_only(folder).unwrap().open("old").unwrap();
        assert_eq!(size_after_removal(open), SIZE);
    }

    #[test]
    fn a_hard_link_keeps_the_whole_file() {
        let link = |folder: &Path| fs::hard_link(folder.join("old"), folder.join("copy")).unwrap();
        assert_eq!(size_after_removal(link), SIZE);
    }
}
