//! Counts the reads and writes of the scratch file that each thread has completed.
//!
//! A loop that waits for a slow disk uses hardly any processor time. This count tells it from one that hangs (D8).

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use base::probe::{Mutant, planted};

thread_local! {
    static COMPLETED: Arc<AtomicU64> = Arc::default();
}

pub(crate) fn count() {
    if !planted(Mutant::ReadingLooksBlocked) {
        COMPLETED.with(|completed| completed.fetch_add(1, Relaxed));
    }
}

/// Returns the counter of the calling thread, for another one to watch.
pub(crate) fn of_this_thread() -> Arc<AtomicU64> {
    COMPLETED.with(Arc::clone)
}
