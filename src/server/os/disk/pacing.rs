//! Paces checkpoints and the removal of files, so that they finish soon but do not delay the log on the same disk.

use std::time::Duration;

/// After each part the writer sleeps this many times as long as the part took.
const SLEEP_FACTOR: u32 = 2;
/// While clients wait for syncs of the log, it sleeps this many times as long in addition, up to `BUSY_SLEEP_MAX`.
const BUSY_SLEEP_FACTOR: u32 = 6;
const BUSY_SLEEP_MAX: Duration = Duration::from_millis(100);
/// The log is busy if it was synced during the last part, or this long before it.
const BUSY_FOR: Duration = Duration::from_millis(5);
/// A checkpoint gives way to a busy log only while it has written this many times as much. That bounds the log which
/// piles up meanwhile, and the memory for the old values of changed keys.
const LEAD_MIN: u64 = 4;
/// The minimum and maximum number of bytes between two syncs.
const SYNC_SIZE_MIN: u64 = 1024 * 1024;
const SYNC_SIZE_MAX: u64 = 32 * 1024 * 1024;
/// The minimum for a checkpoint that is behind. With smaller syncs a disk reaches only about half of its throughput.
const SYNC_SIZE_BEHIND: u64 = 8 * 1024 * 1024;
/// Bytes per millisecond that even a small cloud disk writes.
const THROUGHPUT: u64 = 64 * 1024;
/// The same for an urgent checkpoint. Its syncs stay small too, because other members may share the storage.
const THROUGHPUT_URGENT: u64 = 2 * THROUGHPUT;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogActivity {
    /// The bytes that the log had got by its last sync.
    pub(super) bytes: u64,
    pub(super) since_sync: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Pacer {
    /// Whether the checkpoint stores a snapshot. The node then does not count towards a majority until it is complete.
    is_urgent: bool,
    /// Whether writers wait for the checkpoint, or soon would.
    is_behind: bool,
    /// The duration of this checkpoint's fastest sync. The first sync has only the header to write.
    latency: Option<Duration>,
    /// The bytes that have been written or freed.
    done: u64,
    /// [`LogActivity::bytes`] when the checkpoint began.
    logged_before: u64,
}

impl Pacer {
    pub(super) const fn new(is_urgent: bool, logged_before: u64) -> Self {
        Self { is_urgent, is_behind: false, latency: None, done: 0, logged_before }
    }

    pub(super) const fn set_behind(&mut self, is_behind: bool) {
        self.is_behind = is_behind;
    }

    pub(super) const fn on_progress(&mut self, size: usize) {
        self.done += size as u64;
    }

    /// Whether to sync the `unsynced` bytes now. A sync of the log may have to wait for them, so writing them should
    /// take about as long as the base latency of a sync on this disk.
    pub(super) fn wants_sync(&self, unsynced: u64) -> bool {
        let Some(latency) = self.latency else { return true };
        let throughput = if self.is_urgent { THROUGHPUT_URGENT } else { THROUGHPUT };
        let size = (latency.as_millis() as u64).saturating_mul(throughput);
        let least = if self.is_behind { SYNC_SIZE_BEHIND } else { SYNC_SIZE_MIN };
        unsynced >= size.clamp(least, SYNC_SIZE_MAX)
    }

    pub(super) fn on_synced(&mut self, took: Duration) {
        self.latency = Some(self.latency.map_or(took, |latency| latency.min(took)));
    }

    /// Returns how long to sleep, leaving the disk and the processor to the log, after a part that took `took` to
    /// write.
    pub(super) fn sleep_after(&self, took: Duration, log: LogActivity) -> Duration {
        if self.is_behind {
            Duration::ZERO
        } else if self.is_urgent {
            took
        } else if self.gives_way(took, log) {
            took * SLEEP_FACTOR + (took * BUSY_SLEEP_FACTOR).min(BUSY_SLEEP_MAX)
        } else {
            took * SLEEP_FACTOR
        }
    }

    /// Returns how long to sleep after freeing a part of a removed file.
    pub(super) fn sleep_after_freeing(&self, took: Duration, log: LogActivity) -> Duration {
        if self.gives_way(took, log) { self.sleep_after(took, log) } else { Duration::ZERO }
    }

    pub(super) const fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    fn gives_way(&self, took: Duration, log: LogActivity) -> bool {
        let is_busy = log.since_sync.is_some_and(|since| since < took + BUSY_FOR);
        is_busy && self.done > LEAD_MIN * (log.bytes - self.logged_before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the checkpoint rate in MiB per second on a disk where every sync takes `sync_ms`, whatever its size.
    fn rate(is_urgent: bool, sync_ms: u64) -> f64 {
        let (mut pacer, sync) = (Pacer::new(is_urgent, 0), Duration::from_millis(sync_ms));
        let (mut unsynced, mut elapsed) = (0, Duration::ZERO);
        pacer.set_behind(is_urgent);
        for _ in 0..1024 {
            unsynced += 1024 * 1024;
            if pacer.wants_sync(unsynced) {
                pacer.on_synced(sync);
                unsynced = 0;
                elapsed += sync + pacer.sleep_after(sync, LogActivity::default());
            }
        }
        1024.0 / elapsed.as_secs_f64()
    }

    #[test]
    fn slow_syncs_do_not_make_a_checkpoint_slow() {
        assert!(rate(false, 300) > 20.0 && rate(true, 300) > 100.0);
    }

    #[test]
    fn a_checkpoint_gives_way_to_a_busy_log_until_that_catches_up() {
        let mut pacer = Pacer::new(false, 5000);
        pacer.on_progress(1000);
        let sleep_ms = |bytes, since_ms| {
            let log = LogActivity { bytes, since_sync: Some(Duration::from_millis(since_ms)) };
            pacer.sleep_after(Duration::from_millis(1), log).as_millis()
        };
        assert_eq!([sleep_ms(5100, 1), sleep_ms(5100, 50), sleep_ms(5300, 1)], [8, 2, 2]);
    }

    #[test]
    fn a_checkpoint_that_is_behind_does_not_sleep_and_syncs_less_often() {
        let (mut pacer, took) = (Pacer::new(false, 0), Duration::from_millis(1));
        pacer.on_synced(took);
        pacer.set_behind(true);
        assert_eq!(pacer.sleep_after(took, LogActivity::default()), Duration::ZERO);
        assert!(pacer.wants_sync(SYNC_SIZE_BEHIND) && !pacer.wants_sync(SYNC_SIZE_BEHIND - 1));
    }

    #[test]
    fn the_checkpoint_of_a_snapshot_that_nobody_waits_for_sleeps_half_of_the_time() {
        let took = Duration::from_millis(3);
        assert_eq!(Pacer::new(true, 0).sleep_after(took, LogActivity::default()), took);
    }

    #[test]
    fn a_disk_with_little_throughput_gets_small_syncs() {
        for is_urgent in [false, true] {
            let mut pacer = Pacer::new(is_urgent, 0);
            [1, 500].into_iter().for_each(|ms| pacer.on_synced(Duration::from_millis(ms)));
            assert!(pacer.wants_sync(SYNC_SIZE_MIN) && !pacer.wants_sync(SYNC_SIZE_MIN - 1));
        }
    }
}
