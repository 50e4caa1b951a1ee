//! Measures the memory and processor time of this process, where the system reports them, and returns free memory to
//! the system.

use std::{
    hint::black_box,
    io,
    sync::mpsc::{self, RecvTimeoutError, SyncSender},
    thread,
    time::{Duration, Instant},
};

use crate::system;
pub(crate) use crate::system::{processor_us, resident_bytes};

/// How often free memory is returned to the system. It must be well below mimalloc's own delay of one second.
const PURGE_EVERY: Duration = Duration::from_millis(500);
/// More bytes than any address space has.
const IMPOSSIBLE_SIZE: usize = usize::MAX / 4;

/// Returns the resident bytes of this process, where the pages of the program count up to `program_max`. The system can
/// take back the others.
pub(crate) fn needed_bytes(program_max: u64) -> Option<u64> {
    let (anonymous, of_files) = system::resident_parts()?;
    Some(anonymous + of_files.min(program_max))
}

/// A thread that returns free memory to the system, until this is dropped.
///
/// Freeing a block is quick, but returning its pages takes about 200 ms for each GiB. mimalloc does that a second after
/// the block was freed, in whichever thread calls it then, and that would be the event loop. This thread does it
/// earlier, so the event loop finds nothing to return. It also serves an idle node, which does not call the allocator.
pub(crate) struct Purger {
    wake: SyncSender<()>,
}

impl Purger {
    pub(crate) fn start() -> io::Result<Self> {
        let (wake, woken) = mpsc::sync_channel(1);
        thread::Builder::new().name("memory".to_owned()).spawn(move || {
            let mut pause = PURGE_EVERY;
            while woken.recv_timeout(pause) != Err(RecvTimeoutError::Disconnected) {
                let began = Instant::now();
                purge();
                pause = PURGE_EVERY.saturating_sub(began.elapsed());
            }
        })?;
        Ok(Self { wake })
    }

    /// Makes the thread return free memory without waiting for its next time.
    pub(crate) fn hurry(&self) {
        // If the channel is full, the thread has been told already.
        let _ = self.wake.try_send(());
    }
}

/// Makes mimalloc return the free pages of all threads now, as it does before it lets an allocation fail.
///
/// mimalloc does not document this, so its version is pinned, and the test
/// `freed_memory_returns_to_the_system_before_the_allocator_would_return_it` fails if it changes. Version 3.7 of the
/// crate has a safe `collect`. But by default it returns a large block in the thread that frees it, which is the event
/// loop, and where the system has transparent huge pages it returns only whole ranges of 2 MiB.
pub(crate) fn purge() {
    let mut block = Vec::<u8>::new();
    drop(block.try_reserve_exact(IMPOSSIBLE_SIZE));
    black_box(block);
}

/// Keeps new memory out of transparent huge pages, unless `MIMALLOC_ALLOW_THP` is set. The first access to a huge page
/// takes milliseconds in a virtual machine, or if the system must compact its memory, and nobody is served meanwhile.
/// Also, all of a huge page is resident, however little of it is used.
pub fn avoid_huge_pages() {
    system::set_huge_pages(false);
}

/// Undoes `avoid_huge_pages`.
pub(crate) fn allow_huge_pages() {
    system::set_huge_pages(true);
}

/// Returns the machine's memory and the memory that this process may use, in bytes. The second is lower if a container
/// limits it.
pub(crate) fn limits() -> (Option<u64>, Option<u64>) {
    let limits = super::limits::SystemLimits::read();
    (limits.machine, limits.allowed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_has_some_memory() {
        let (Some(bytes), Some(peak)) = resident_bytes() else {
            return crate::skip::skip("the system does not report the resident size");
        };
        let (machine, allowed) = limits();
        assert!(bytes <= peak && Some(peak) < allowed && allowed <= machine, "{peak} {allowed:?}");
        assert!(processor_us().is_some());
        assert!((100_000..100_000_000_000).contains(&bytes), "{bytes}");
    }
}
