//! Decides how much history ([`log::kept`]) a disk has room for.
//!
//! Old files count as free space in everything that the node is told, so history never causes a warning or a refusal.
//! They are removed while the space that is really free is still well above the level of the first warning. If the disk
//! fills faster than that, the write that finds it full removes them ([`Directory`]). The
//! [damaged files](log::damaged) of a member go before any history.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant, SystemTime},
};

use tracing::warn;

use super::{
    directory::{Directory, unix_ms},
    free_space::{comfortable, free_and_total},
    log_thread::lock,
};
use base::time::Millis;
use data::command::parameters::HistorySize;
use log::{
    DiskError, damaged,
    kept::{Kept, Policy},
};
use node::History;

/// The shortest and the longest time between two checks of the history's age.
const CHECK_EVERY_MIN: Duration = Duration::from_secs(1);
const CHECK_EVERY_MAX: Duration = Duration::from_secs(10);

/// What the node wants, and what its data directory has. Shared by the event loop and the disk threads.
#[derive(Debug)]
pub(super) struct Retention {
    /// The value of `keep-history`. It is unlimited until the node's settings are known.
    pub(super) keep_ms: AtomicU64,
    /// The value of `max-history-size`, which is unlimited until then too.
    size_max: Mutex<HistorySize>,
    /// The free bytes that the node wants for its next checkpoint.
    pub(super) room: AtomicU64,
    /// When the directory was created, in Unix milliseconds.
    created_ms: u64,
    last: Mutex<Option<(Trimmed, Option<Kept>)>>,
    /// Whether the checkpoint thread was asked to trim the history, and has not begun yet.
    is_requested: AtomicBool,
    /// Whether the last trim has left damaged files that may be removed.
    has_damaged_files: AtomicBool,
}

/// When a directory's history was trimmed, and with which settings.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trimmed {
    at: Instant,
    keep_ms: u64,
    size_max: HistorySize,
}

impl Retention {
    pub(super) fn new(created_ms: u64) -> Self {
        Self {
            keep_ms: AtomicU64::new(u64::MAX),
            size_max: Mutex::new(HistorySize::Bytes(u64::MAX)),
            room: AtomicU64::new(0),
            created_ms,
            last: Mutex::new(None),
            is_requested: AtomicBool::new(false),
            has_damaged_files: AtomicBool::new(false),
        }
    }

    pub(super) fn set_size_max(&self, size_max: HistorySize) {
        *lock(&self.size_max) = size_max;
    }

    /// Returns how large the history may be after the next checkpoint. `space` has the free bytes, including those of
    /// the history, and the disk's size.
    pub(super) fn bytes_max(&self, space: (u64, u64), room: u64) -> u64 {
        if shortfall(space, room) > 0 { 0 } else { lock(&self.size_max).on_disk_of(space.1) }
    }

    /// Returns the history of the data directory, or `None` if it could not be trimmed. The caller measures the disk,
    /// and sets [`History::bytes_max`] by [`Retention::bytes_max`].
    pub(super) fn history(&self) -> Option<History> {
        let (_, kept) = (*lock(&self.last))?;
        let Kept { bytes, since_ms } = kept?;
        let (since_ms, keep) = (since_ms.unwrap_or(self.created_ms), self.keep_ms.load(Relaxed));
        Some(History { since_ms, bytes, bytes_max: u64::MAX, keep: Millis(keep) })
    }

    /// Whether [`Retention::trim`] should be called. `space` has the bytes that are really free, and the disk's size.
    /// Returns true only once for each such call.
    pub(super) fn wants_trim(&self, space: Option<(u64, u64)>) -> bool {
        let Some((trimmed, kept)) = *lock(&self.last) else { return false };
        let is_short = space.is_some_and(|space| shortfall(space, self.room.load(Relaxed)) > 0);
        let has_history = kept.is_some_and(|kept| kept.bytes > 0);
        let is_in_the_way = is_short && (has_history || self.has_damaged_files.load(Relaxed));
        (is_in_the_way || self.is_due(trimmed)) && !self.is_requested.swap(true, Relaxed)
    }

    pub(super) fn is_due(&self, Trimmed { at, keep_ms, size_max }: Trimmed) -> bool {
        let every = Duration::from_millis(keep_ms).clamp(CHECK_EVERY_MIN, CHECK_EVERY_MAX);
        keep_ms != self.keep_ms.load(Relaxed)
            || size_max != *lock(&self.size_max)
            || at.elapsed() >= every
    }

    /// Trims the history of the data directory. A failure does not stop the node, which needs none of these files.
    pub(super) fn trim(&self, directory: &Directory) {
        self.is_requested.store(false, Relaxed);
        let (keep_ms, size_max) = (self.keep_ms.load(Relaxed), *lock(&self.size_max));
        let kept = trim(directory, Millis(keep_ms), size_max, self.room.load(Relaxed));
        let left = damaged::expendable(&mut directory.clone());
        self.has_damaged_files.store(left.is_ok_and(|names| !names.is_empty()), Relaxed);
        let trimmed = Trimmed { at: Instant::now(), keep_ms, size_max };
        let before = lock(&self.last).replace((trimmed, kept.as_ref().ok().copied()));
        if let Err(error) = kept
            && before.is_none_or(|(_, kept)| kept.is_some())
        {
            warn!("can't give up old history: {error}");
        }
    }

    /// Trims an archive, so that `room` bytes can be written without a warning. `max-history-size` does not apply.
    pub(super) fn trim_leaving(
        &self,
        directory: &Directory,
        room: u64,
    ) -> (Trimmed, Result<Kept, DiskError>) {
        let (keep_ms, size_max) = (self.keep_ms.load(Relaxed), *lock(&self.size_max));
        let kept = trim(directory, Millis(keep_ms), HistorySize::DEFAULT, room);
        (Trimmed { at: Instant::now(), keep_ms, size_max }, kept)
    }
}

/// Trims the history of any directory to an age and a size, and so that `room` bytes can be written without a warning.
pub(super) fn trim(
    directory: &Directory,
    Millis(keep_ms): Millis,
    size_max: HistorySize,
    room: u64,
) -> Result<Kept, DiskError> {
    let now_ms = unix_ms(SystemTime::now());
    let trim = |bytes_max| directory.trim_history(Policy { keep_ms, bytes_max }, now_ms);
    let space = || free_and_total(directory.path());
    let kept = trim(size_max.on_disk_of(space().map_or(u64::MAX, |(_, total)| total)))?;
    let missing = || space().map_or(0, |space| shortfall(space, room));
    while missing() > 0 && directory.give_up_damaged() {}
    match missing() {
        0 => Ok(kept),
        missing => trim(kept.bytes.saturating_sub(missing)),
    }
}

/// Returns how many more bytes should be free.
fn shortfall((free, total): (u64, u64), room: u64) -> u64 {
    comfortable(total).saturating_add(room).saturating_sub(free)
}
