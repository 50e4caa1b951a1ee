//! Free space on the disk: warns before there is none, because a full disk ends the node.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use tracing::{debug, warn};

/// How often we ask the system, because others may write to the disk too.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// We also ask each time the log has grown by half of the distance to low space, but at least by this.
const LOOK_SIZE_MIN: u64 = 16 << 10;
/// Space is low when less than a tenth is left, and less than [`LOW_MAX`].
const LOW_PART: u64 = 10;
const LOW_MAX: u64 = 4 << 30;
const MIB: f64 = 1024.0 * 1024.0;

/// Watches the disk that a directory is on.
pub(super) struct Room {
    path: PathBuf,
    look_at: Instant,
    /// The size of the log at which we ask again.
    look_at_size: u64,
    low: bool,
    /// Bytes that could be written at the last look before space is low.
    pub(super) until_low: u64,
}

impl Room {
    pub(super) fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            look_at: Instant::now(),
            look_at_size: 0,
            low: false,
            until_low: 0,
        }
    }

    /// This incarnation has written so many bytes to the log.
    pub(super) fn on_written(&mut self, written: u64) {
        if written >= self.look_at_size {
            self.look(written);
        }
    }

    pub(super) fn on_synced(&mut self, now: Instant, written: u64) {
        if now >= self.look_at {
            self.look_at = now + LOOK_EVERY;
            self.look(written);
        }
    }

    /// Warns if space has become low.
    fn look(&mut self, written: u64) {
        let found = match rustix::fs::statvfs(&self.path) {
            Ok(found) => found,
            Err(error) => {
                debug!("can't read the free space of the disk: {error}");
                self.look_at_size = u64::MAX;
                return;
            }
        };
        let [left, of] = [found.f_bavail, found.f_blocks].map(|blocks| blocks * found.f_frsize);
        // Halfway to where space is low, so that a fast writer can't run past that unseen.
        self.until_low = left.saturating_sub(low(of));
        self.look_at_size = written + (self.until_low / 2).max(LOOK_SIZE_MIN);
        if self.is_news(left, of) {
            warn!(
                "the disk of {} is filling up: {:.1} of {:.1} MiB are left; free some space, because \
                 this node ends when the disk is full",
                self.path.display(),
                left as f64 / MIB,
                of as f64 / MIB
            );
        }
    }

    /// Whether space has become low. True again only after there was half as much more in between.
    fn is_news(&mut self, left: u64, of: u64) -> bool {
        let low = low(of);
        if left >= low + low / 2 {
            self.low = false;
        }
        left < low && !std::mem::replace(&mut self.low, true)
    }
}

/// Below how many free bytes a disk of this size is low on space.
fn low(of: u64) -> u64 {
    LOW_MAX.min(of / LOW_PART)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filling_disk_is_news_once_until_there_was_room() {
        let mut room = Room::new(Path::new("."));
        let mut told = |left: u64| room.is_news(left << 20, 1000 << 20);
        let left = [500, 101, 99, 50, 0, 120, 90, 160, 99, 98];
        assert_eq!(left.map(&mut told).map(u8::from), [0, 0, 1, 0, 0, 0, 0, 0, 1, 0]);
        let mut large = Room::new(Path::new("."));
        let mut told = |left: u64| large.is_news(left << 30, 10_000 << 30);
        assert_eq!([told(500), told(4), told(3)], [false, false, true]);
    }

    #[test]
    fn the_next_look_comes_before_room_can_be_low() {
        let mut room = Room::new(Path::new("."));
        room.on_written(1000);
        let found = rustix::fs::statvfs(".").expect("a file system");
        let left = found.f_bavail * found.f_frsize;
        assert!(room.look_at_size > 1000 && room.look_at_size <= 1000 + left.max(LOOK_SIZE_MIN));
    }
}
