//! The type of Raft's timers.

use std::hash::{Hash, Hasher};

use base::time::Instant;

/// A point in time that is left out of the hash, so that the exhaustive search treats states that differ only in time
/// as equal.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Timer<T = Instant>(pub(crate) T);

impl<T> Hash for Timer<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
