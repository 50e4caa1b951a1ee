//! Stops work at the deadline of its request, for work whose duration is not proportional to the size of the data.
//!
//! Examples are matching a pattern and combining a key with itself many times. All other commands take time in
//! proportion to the data that they read, and run to completion.

use super::{error::CommandError, glob};
use crate::tx::Tx;
use base::time::Deadline;

/// Number of steps between two readings of the clock, which is less than a millisecond of work.
const STEPS_PER_READING: usize = 64 * 1024;

/// The error of a command that was stopped. A request that has a [`Tx`] is rolled back, and gets its error from the
/// `Tx`.
pub(crate) const OVERDUE: CommandError<'static> =
    CommandError::Fixed("ERR the command ran for longer than script-timeout; nothing written");

/// A deadline that is cheap to check. One step is about the work of comparing one byte.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeLimit {
    deadline: Deadline,
    steps_left: usize,
    has_passed: bool,
}

impl TimeLimit {
    pub(crate) const fn new(deadline: Deadline) -> Self {
        Self { deadline, steps_left: STEPS_PER_READING, has_passed: false }
    }

    /// Returns the limit of the running request if `applies` is true, and otherwise a limit that never expires.
    pub(super) fn of(tx: &mut Tx<'_>, applies: bool) -> Self {
        Self::new(if applies { tx.deadline() } else { Deadline::NEVER })
    }

    /// Counts steps of work. Returns false once the deadline has passed.
    #[inline]
    pub(crate) fn allows(&mut self, steps: usize) -> bool {
        if steps < self.steps_left {
            self.steps_left -= steps;
            return true;
        }
        self.has_passed = self.has_passed || self.deadline.has_passed();
        self.steps_left = if self.has_passed { 0 } else { STEPS_PER_READING };
        !self.has_passed
    }

    /// Whether a glob pattern matches all of `text`. Once the deadline has passed, nothing matches.
    pub(crate) fn matches(&mut self, pattern: &[u8], text: &[u8]) -> bool {
        glob::matches_while(pattern, text, |cost| self.allows(cost)) == Some(true)
    }

    /// Whether some work was refused, so that its result is incomplete.
    pub(crate) const fn has_passed(self) -> bool {
        self.has_passed
    }

    /// Fails the request if some work was refused. A command calls this before it uses the result of that work.
    pub(super) fn finish(self, tx: &mut Tx<'_>) -> Result<(), CommandError<'static>> {
        if self.has_passed {
            tx.check_time();
            return Err(OVERDUE);
        }
        Ok(())
    }
}
