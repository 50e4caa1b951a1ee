//! How much a leader's requests may still add to memory and to the disks.
//!
//! The node computes a [`Headroom`] for each turn, and each write is subtracted from it. There are three rules:
//!
//! - While a limit is exceeded, the commands that add data are refused before they run, as in Redis. A write that
//!   crosses a limit, in either direction, ends the turn, so that the node can evict and decide again.
//! - Some requests add data all the same, so that [full queues drain](crate::command::draining). One that ends beyond
//!   the excess is undone and refused, unless the data have not grown.
//! - A request that would go far beyond a limit is undone and refused, whatever its commands are.

use base::probe::{Mutant, planted};

pub const EXCEEDS_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'. The request needs more \
    memory than max-memory or max-process-memory leaves; nothing written";
pub const EXCEEDS_DISK: &str = "MISCONF the request needs more disk space than is free, for the log and a \
    checkpoint; not written. Free some space";
pub(super) const EXCESS_IS_USED: &str = "OOM command not allowed when used memory > 'maxmemory'. The data exceed \
    the limit by as much as the workers of a queue may add; nothing written. Delete keys or raise the limit";

/// A write of up to [`Headroom::excess`] divided by this is never undone for its size.
const SMALL_PART: i64 = 512;

/// All sizes are in bytes. What is left is negative while its limit is exceeded.
#[derive(Clone, Copy, Debug)]
pub struct Headroom {
    /// The error for commands that add data, if they are refused in this turn.
    pub shortage: Option<&'static str>,
    /// The memory of the tables to which the other figures refer.
    pub memory: i64,
    /// The limit of the data.
    pub memory_max: i64,
    /// How much the data may grow before there is a shortage.
    pub memory_left: i64,
    /// How far one request may go beyond `memory_left`.
    pub excess: i64,
    /// Whether eviction makes room after a request.
    pub evicts: bool,
    /// The free disk space above the reserve.
    pub disk_free: i64,
    /// The part of `disk_free` that no checkpoint needs.
    pub disk_left: i64,
}

/// What a request needs, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// The growth of the data, which is negative if they shrink.
    pub growth: i64,
    /// What the request adds to the log.
    pub logged: i64,
    /// What it has written, even if it has deleted that again. The undo holds it until the commit.
    pub written: i64,
}

impl Headroom {
    /// Stands for no limit. Sums with it don't overflow.
    pub const UNLIMITED: i64 = i64::MAX / 4;

    /// Returns the error for a request that does not fit.
    #[inline(always)]
    #[must_use]
    pub fn refusal(&self, Demand { growth, logged, written }: Demand) -> Option<&'static str> {
        if Self::is_small(growth.max(logged).max(written), self.excess) {
            return None;
        }
        self.refusal_of_large(growth, logged, written)
    }

    /// Whether a request that was let through during a shortage may keep its `growth`.
    pub(super) fn has_excess_for(&self, growth: i64) -> bool {
        growth <= (self.memory_left + self.excess).max(0) || planted(Mutant::DrainsWithoutBound)
    }

    /// Whether a write of `size` bytes is refused only during a shortage.
    #[inline(always)]
    #[must_use]
    pub const fn is_small(size: i64, excess: i64) -> bool {
        size * SMALL_PART <= excess
    }

    /// Records that `logged` bytes were logged, and that the tables now take `memory`. Returns whether that has crossed
    /// a limit.
    #[inline(always)]
    pub const fn take(&mut self, memory: i64, logged: i64) -> bool {
        let (growth, memory_left, disk_left) =
            (memory - self.memory, self.memory_left, self.disk_left);
        self.memory = memory;
        self.memory_left -= growth;
        self.disk_free -= logged;
        self.disk_left -= logged + checkpoint_room(growth);
        // The sign bit is set if either figure has changed its sign.
        (memory_left ^ self.memory_left) | (disk_left ^ self.disk_left) < 0
    }

    /// Returns the most that one request may write: enough to replace all data, and to log that for Redis replicas too.
    pub(super) fn written_max(&self) -> i64 {
        2 * self.memory_max.max(self.excess)
    }

    /// Takes the fields of a [`Demand`] one by one, so that they stay in registers for small writes.
    #[cold]
    fn refusal_of_large(&self, growth: i64, logged: i64, written: i64) -> Option<&'static str> {
        if planted(Mutant::KeepsOversizedWrite) {
            return None;
        }
        let fits_memory = growth <= if self.evicts { self.memory_max } else { self.memory_left }
            || growth <= self.excess + self.memory_left.min(0)
            || Self::is_small(growth, self.excess);
        // A deletion may use the room of the checkpoint, because nothing else would free any.
        let fits_disk = logged + checkpoint_room(growth) <= self.disk_left.max(0)
            || (growth < 0 && self.disk_left < 0 && logged <= self.disk_free);
        if !fits_memory || written > self.written_max() {
            Some(EXCEEDS_MEMORY)
        } else if !fits_disk {
            Some(EXCEEDS_DISK)
        } else {
            None
        }
    }
}

impl Demand {
    /// Returns the demand of `size` bytes of new data that are logged as they are.
    #[must_use]
    pub const fn of_new(size: usize) -> Self {
        Self { growth: size as i64, logged: size as i64, written: size as i64 }
    }
}

/// Returns the disk space that is kept free for a checkpoint of `size` bytes of records: an eighth more for their
/// framing, and another eighth for the deletions and the writes of other members that are logged meanwhile.
#[inline(always)]
#[must_use]
pub const fn checkpoint_room(size: i64) -> i64 {
    (size * 81) >> 6
}
