//! Rejects a reply or a result that would exceed its size limit, before any memory is allocated for it.
//!
//! A short request can ask for gigabytes: it can name one large value many times, or a collection that is larger than a
//! reply may be. Such a command first subtracts the size of each value from a [`Room`]. The sizes need not be exact,
//! because the reply and the changes of every request are measured again after it has run.
//!
//! A room is never larger than the memory that the meter of the request has left.

use super::error::CommandError;
use crate::tx::{EXCEEDS_MEMORY, Tx};
use base::meter::Exceeded;

/// The minimum number of bytes that RESP writes around a string.
pub(super) const FRAMING_SIZE: usize = 6;

/// The memory that a byte of a reply takes, in a buffer that doubles.
const MEMORY_PER_REPLY_BYTE: usize = 2;
/// The memory that a byte of a result takes: in the edit, in a log entry that doubles, and in the tables.
const MEMORY_PER_STORED_BYTE: usize = 4;

type Checked = Result<(), CommandError<'static>>;

/// A size budget: the bytes that a command may still add to its reply, or to a result that it stores.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    left: usize,
    /// The limit that is nearest.
    limit: usize,
    bound: Bound,
}

/// Where the limit of a [`Room`] comes from.
#[derive(Clone, Copy, Debug)]
enum Bound {
    Changes,
    Memory,
    Meter,
    Reply,
}

impl Room {
    /// Returns the size budget for the reply of one command.
    #[inline]
    pub(super) const fn for_reply(tx: &Tx<'_>) -> Self {
        Self::within(tx, (tx.options.limits.reply_size_max, Bound::Reply), MEMORY_PER_REPLY_BYTE)
    }

    /// Returns the size budget for the changes of one command.
    pub(super) fn for_changes(tx: &Tx<'_>) -> Self {
        let limit = match tx.options.memory_for_result() {
            Some(limit) => (limit, Bound::Memory),
            None => (tx.options.limits.changes_size_max, Bound::Changes),
        };
        Self::within(tx, limit, MEMORY_PER_STORED_BYTE)
    }

    #[inline]
    const fn within(tx: &Tx<'_>, (limit, bound): (usize, Bound), memory_per_byte: usize) -> Self {
        let left = tx.meter.size_left() / memory_per_byte;
        if left < limit {
            Self { left, limit: tx.options.limits.work_size_max, bound: Bound::Meter }
        } else {
            Self { left: limit, limit, bound }
        }
    }

    pub(super) const fn left(self) -> usize {
        self.left
    }

    /// Subtracts one value of `size` bytes from the budget, or fails if it does not fit.
    #[inline]
    pub(super) fn take(&mut self, size: usize) -> Checked {
        self.left = self.left.checked_sub(size + FRAMING_SIZE).ok_or_else(|| self.error())?;
        Ok(())
    }

    /// Subtracts values of these sizes from the budget. Fails at the first value that does not fit.
    #[inline]
    pub(super) fn take_all(&mut self, mut sizes: impl Iterator<Item = usize>) -> Checked {
        sizes.try_for_each(|size| self.take(size))
    }

    /// Checks that `count` values of `size` bytes each would fit.
    #[inline]
    pub(super) const fn check_count(self, count: usize, size: usize) -> Checked {
        if count.saturating_mul(size + FRAMING_SIZE) > self.left {
            Err(self.error())
        } else {
            Ok(())
        }
    }

    /// Checks that values of these sizes would fit. `bound` is at least their sum, such as the size of the collection
    /// that holds them. The sizes are read only if the bound does not fit.
    #[inline]
    pub(super) fn check(mut self, bound: usize, sizes: impl Iterator<Item = usize>) -> Checked {
        if bound <= self.left { Ok(()) } else { self.take_all(sizes) }
    }

    pub(super) const fn error(self) -> CommandError<'static> {
        let limit = self.limit;
        match self.bound {
            Bound::Changes => CommandError::ChangesSize { limit },
            Bound::Memory => CommandError::Fixed(EXCEEDS_MEMORY),
            Bound::Meter => CommandError::Exceeded(Exceeded::Size(limit)),
            Bound::Reply => CommandError::ReplySize { limit },
        }
    }
}
