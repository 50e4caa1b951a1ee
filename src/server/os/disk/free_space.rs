//! Monitors free disk space, and handles a full disk.
//!
//! A node refuses writes while less than a reserve is free. Another program may use up the reserve, so the same amount
//! again is held in a ballast file, which is released when a write runs out of space. If that is used up as well, the
//! write is retried until it succeeds. Retrying is safe for a write, unlike for a sync.

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use rustix::{fs::FallocateFlags, io::Errno};

use crate::process::{in_memory, stop::Stopper};
use node::{Fullness, Space};

/// Space is low when less than a tenth is left, and less than [`LOW_MAX`].
const LOW_PART: u64 = 10;
const LOW_MAX: u64 = 4 << 30;
/// The pause between retries of a write to a full disk. The system has no event for space becoming free.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Monitors the free space on the disk that holds a directory. Shared by the event loop and the disk threads.
#[derive(Debug)]
pub(crate) struct FreeSpace {
    path: PathBuf,
    state: Mutex<State>,
    /// Whether the loop should call [`FreeSpace::measure`].
    has_changed: AtomicBool,
    waker: Stopper,
}

#[derive(Debug, Default)]
struct State {
    /// The ballast file. It has no name, so the system frees it when the process ends.
    ballast: Option<File>,
    fullness: Fullness,
    /// Number of bytes that can be written before free space must be checked again.
    bytes_until_check: u64,
    /// Number of writes that are waiting for space.
    waiting: usize,
    is_stopping: bool,
}

impl FreeSpace {
    pub(super) fn new(path: &Path, waker: &Stopper) -> Self {
        let (path, waker) = (path.to_owned(), waker.clone());
        Self { path, state: Mutex::default(), has_changed: AtomicBool::new(false), waker }
    }

    pub(crate) fn has_changed(&self) -> bool {
        self.has_changed.load(Ordering::Relaxed)
    }

    /// Measures the free space, and allocates the ballast file if it is missing and there is room for it. `history`
    /// is the size of the files that can be removed at any time, which count as free.
    pub(super) fn measure(&self, history: u64) -> Space {
        self.has_changed.store(false, Ordering::Relaxed);
        let bytes = free_and_total(&self.path);
        let (mut free, total) = bytes.unwrap_or((u64::MAX, u64::MAX));
        let (mut state, reserve) = (self.lock(), Space::reserve(total));
        let mut lacks_ballast = state.ballast.is_none();
        if lacks_ballast && state.waiting == 0 && free >= 2 * reserve {
            let taken = self.take_ballast(reserve);
            lacks_ballast = matches!(taken, Err(Some(Errno::NOSPC | Errno::DQUOT)));
            free -= if taken.is_ok() { reserve } else { 0 };
            state.ballast = taken.ok();
        }
        state.bytes_until_check = free.saturating_sub(reserve) / 2;
        state.fullness = match state.waiting {
            0 if lacks_ballast && history == 0 => Fullness::Full,
            0 => classify(state.fullness, free.saturating_add(history), total),
            _ => Fullness::Stalled,
        };
        Space {
            fullness: state.fullness,
            bytes: bytes.map(|(free, total)| (free + history, total)),
        }
    }

    /// Records that the log has grown, so that a fast writer cannot run past the reserve between two checks.
    pub(super) fn on_written(&self, bytes: usize) {
        let mut state = self.lock();
        state.bytes_until_check = state.bytes_until_check.saturating_sub(bytes as u64);
        if state.bytes_until_check == 0 && state.fullness < Fullness::Full {
            self.has_changed.store(true, Ordering::Relaxed);
        }
    }

    /// Whether this many bytes can be written without coming close to filling the disk.
    pub(super) fn has_spare(&self, bytes: u64) -> bool {
        self.lock().bytes_until_check > 4 * bytes
    }

    /// Runs `operation`, and retries it while the disk is full, until it succeeds, fails for another reason, or the
    /// node stops.
    pub(super) fn retry_while_full<T>(
        &self,
        mut operation: impl FnMut() -> std::io::Result<T>,
    ) -> std::io::Result<T> {
        let mut outcome = operation();
        if !is_full(&outcome) {
            return outcome;
        }
        self.change(|state| {
            state.ballast = None;
            state.waiting += 1;
        });
        outcome = operation();
        while is_full(&outcome) && !self.lock().is_stopping {
            thread::sleep(RETRY_PAUSE);
            outcome = operation();
        }
        self.change(|state| state.waiting -= 1);
        outcome
    }

    /// Frees the space of the ballast file. Returns whether there was one.
    pub(super) fn release_ballast(&self) -> bool {
        let mut ballast = None;
        self.change(|state| ballast = state.ballast.take());
        ballast.is_some()
    }

    /// Stops all writes from waiting for space, because the node is shutting down.
    pub(super) fn stop_waiting(&self) {
        self.lock().is_stopping = true;
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.has_changed.store(true, Ordering::Relaxed);
        self.waker.wake();
    }

    fn take_ballast(&self, size: u64) -> Result<File, Option<Errno>> {
        let file =
            tempfile::tempfile_in(&self.path).map_err(|error| Errno::from_io_error(&error))?;
        // Exceeding the limit on file size would kill the process.
        let allowed = rlimit::getrlimit(rlimit::Resource::FSIZE).map_or(size, |(soft, _)| soft);
        match rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, size.min(allowed)) {
            Err(error @ (Errno::NOSPC | Errno::DQUOT)) => Err(Some(error)),
            // Not all file systems can preallocate space.
            Ok(()) | Err(_) => Ok(file),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the free bytes and the size of the disk that holds `path`, if the system reports them.
pub(super) fn free_and_total(path: &Path) -> Option<(u64, u64)> {
    let found = rustix::fs::statvfs(path).ok().filter(|found| found.f_blocks > 0);
    let space = found.map(|it| (it.f_bavail * it.f_frsize, it.f_blocks * it.f_frsize));
    in_memory::within_limit(path, space)
}

/// Whether the disk that holds `path` has room beyond what a node's log needs.
pub fn has_spare_room(path: &Path) -> bool {
    free_and_total(path).is_none_or(|(free, total)| free > 2 * Space::reserve(total))
}

/// Whether an operation has failed for lack of space.
pub(super) fn is_full<T>(outcome: &std::io::Result<T>) -> bool {
    let error = outcome.as_ref().err().and_then(Errno::from_io_error);
    matches!(error, Some(Errno::NOSPC | Errno::DQUOT))
}

/// Returns the free bytes from which a disk is not low, whatever its state was before.
pub(super) fn comfortable(total: u64) -> u64 {
    low(total) / 2 * 3
}

fn low(total: u64) -> u64 {
    LOW_MAX.min(total / LOW_PART)
}

/// Classifies the free space, with hysteresis: a state is left only at 1.5 times the free space at which it is entered.
fn classify(was: Fullness, free: u64, total: u64) -> Fullness {
    let bounds = [(Fullness::Full, Space::reserve(total)), (Fullness::Low, low(total))];
    let holds =
        |(state, bound): &(Fullness, u64)| free < bound + if was >= *state { bound / 2 } else { 0 };
    bounds.into_iter().find(holds).map_or(Fullness::Fine, |(state, _)| state)
}

#[cfg(test)]
mod tests {
    use super::{
        Fullness::{Fine, Full, Low},
        classify,
    };

    #[test]
    fn a_state_lasts_until_there_is_clearly_more_room() {
        let mut state = Fine;
        let states = [500, 101, 99, 120, 31, 45, 48, 149, 151, 101].map(|mib: u64| {
            state = classify(state, mib << 20, 1000 << 20);
            state
        });
        assert_eq!(states, [Fine, Fine, Low, Low, Full, Full, Low, Low, Fine, Fine]);
        let large = [5000, 4000, 65, 63].map(|mib: u64| classify(Fine, mib << 20, 10_000 << 30));
        assert_eq!(large, [Fine, Low, Low, Full]);
    }
}
