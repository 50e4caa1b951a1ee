//! Imitates a network volume below the scratch file, for tests and benchmarks.
//!
//! Without a limit on the page cache, the system would serve every read from memory. Here a read takes a fixed time,
//! unless its blocks were lately written, read or hinted. A hinted block is ready that time after its hint.

use std::{
    collections::{HashMap, VecDeque, hash_map::Entry},
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

const BLOCK_SIZE: u64 = 4096;
/// Number of blocks that count as cached: 16 MiB, or a thousand pages of records.
const CACHED_MAX: usize = 4096;

#[derive(Debug)]
pub(super) struct SlowMedium {
    delay: Duration,
    cache: Mutex<Cache>,
}

#[derive(Debug, Default)]
struct Cache {
    ready_at: HashMap<u64, Instant>,
    /// The keys of `ready_at`, oldest first.
    order: VecDeque<u64>,
}

impl SlowMedium {
    pub(super) fn new(delay: Duration) -> Self {
        Self { delay, cache: Mutex::default() }
    }

    pub(super) fn on_written(&self, offset: u64, size: usize) {
        self.fetch(offset, size, Duration::ZERO);
    }

    pub(super) fn on_hint(&self, offset: u64, size: usize) {
        self.fetch(offset, size, self.delay);
    }

    pub(super) fn wait_for(&self, offset: u64, size: usize) {
        thread::sleep(self.fetch(offset, size, self.delay));
    }

    /// Adds the missing blocks of a range, which take `delay` to arrive. Returns the time until all are ready.
    fn fetch(&self, offset: u64, size: usize, delay: Duration) -> Duration {
        let Cache { ready_at, order } =
            &mut *self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let (now, mut left) = (Instant::now(), Duration::ZERO);
        for block in offset / BLOCK_SIZE..(offset + size as u64).div_ceil(BLOCK_SIZE) {
            let entry = ready_at.entry(block);
            if matches!(entry, Entry::Vacant(_)) {
                order.push_back(block);
            }
            left = left.max(entry.or_insert(now + delay).saturating_duration_since(now));
            if order.len() > CACHED_MAX
                && let Some(oldest) = order.pop_front()
            {
                ready_at.remove(&oldest);
            }
        }
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_block_that_has_left_the_cache_takes_the_delay() {
        let delay = Duration::from_secs(60);
        let medium = SlowMedium::new(delay);
        medium.on_written(0, (CACHED_MAX + 1) * BLOCK_SIZE as usize);
        assert_eq!(medium.fetch(BLOCK_SIZE, 9000, delay), Duration::ZERO);
        assert_eq!(medium.fetch(BLOCK_SIZE - 1, 2, delay), delay);
    }
}
