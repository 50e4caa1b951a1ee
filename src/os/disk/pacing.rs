//! Paces the writing of a checkpoint, so that it finishes soon but does not delay the log on the same disk.

use std::time::Duration;

/// After each part the writer sleeps this many times as long as the part took.
const SLEEP_FACTOR: u32 = 2;
/// The minimum and maximum number of bytes between two syncs.
const SYNC_SIZE_MIN: u64 = 1024 * 1024;
const SYNC_SIZE_MAX: u64 = 32 * 1024 * 1024;
/// Bytes per millisecond that even a small cloud disk writes.
const THROUGHPUT: u64 = 64 * 1024;

#[derive(Clone, Copy, Debug)]
pub(super) struct Pacer {
    /// Whether the checkpoint stores a snapshot. The node then does not count towards a majority until it is complete.
    is_urgent: bool,
    /// The duration of this checkpoint's fastest sync. The first sync has only the header to write.
    latency: Option<Duration>,
}

impl Pacer {
    pub(super) const fn new(is_urgent: bool) -> Self {
        Self { is_urgent, latency: None }
    }

    /// Whether to sync the `unsynced` bytes now. A sync of the log may have to wait for them, so writing them should
    /// take about as long as the base latency of a sync on this disk.
    pub(super) fn wants_sync(&self, unsynced: u64) -> bool {
        let Some(latency) = self.latency else { return true };
        let size = (latency.as_millis() as u64).saturating_mul(THROUGHPUT);
        unsynced
            >= if self.is_urgent { SYNC_SIZE_MAX } else { size.clamp(SYNC_SIZE_MIN, SYNC_SIZE_MAX) }
    }

    pub(super) fn on_synced(&mut self, took: Duration) {
        self.latency = Some(self.latency.map_or(took, |latency| latency.min(took)));
    }

    /// Returns how long to sleep, leaving the disk and the processor to the log, after a part that took `took` to
    /// write.
    pub(super) fn sleep_after(&self, took: Duration) -> Duration {
        if self.is_urgent { Duration::ZERO } else { took * SLEEP_FACTOR }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the checkpoint rate in MiB per second on a disk where every sync takes `sync_ms`, whatever its size.
    fn rate(is_urgent: bool, sync_ms: u64) -> f64 {
        let (mut pacer, sync) = (Pacer::new(is_urgent), Duration::from_millis(sync_ms));
        let (mut unsynced, mut elapsed) = (0, Duration::ZERO);
        for _ in 0..1024 {
            unsynced += 1024 * 1024;
            if pacer.wants_sync(unsynced) {
                pacer.on_synced(sync);
                unsynced = 0;
                elapsed += sync + pacer.sleep_after(sync);
            }
        }
        1024.0 / elapsed.as_secs_f64()
    }

    #[test]
    fn slow_syncs_do_not_make_a_checkpoint_slow() {
        assert!(rate(false, 300) > 20.0 && rate(true, 300) > 100.0);
    }

    #[test]
    fn a_disk_with_little_throughput_gets_small_syncs() {
        let mut pacer = Pacer::new(false);
        [1, 500].into_iter().for_each(|ms| pacer.on_synced(Duration::from_millis(ms)));
        assert!(pacer.wants_sync(SYNC_SIZE_MIN) && !pacer.wants_sync(SYNC_SIZE_MIN - 1));
    }
}
