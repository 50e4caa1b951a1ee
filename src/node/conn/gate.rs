//! Replies that must not leave yet.
//!
//! What a reply shows must be durable before the reply leaves. Replies are written to the output at
//! once, and a mark says from which byte on they wait, and for what. All replies after one that
//! waits wait too, which keeps the order.

use std::collections::VecDeque;

use log::Batch;

/// What a reply waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Wait {
    /// Until this batch of the log is durable, and all before it.
    Durable(Batch),
    /// Until so many checkpoints are complete.
    Saved(u64),
}

/// Marks in the output.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Gate {
    /// Ascending positions from which on bytes wait, and for what. No two neighbours wait for the
    /// same.
    marks: VecDeque<(u64, Wait)>,
}

impl Gate {
    /// Makes the bytes from `pos` on wait.
    pub(super) fn hold(&mut self, pos: u64, wait: Wait) {
        if self.marks.back().is_none_or(|(_, last)| *last != wait) {
            self.marks.push_back((pos, wait));
        }
    }

    /// The position of the first byte that waits.
    pub(super) fn held_from(&self) -> Option<u64> {
        self.marks.front().map(|(pos, _)| *pos)
    }

    /// Removes marks whose wait is over, up to the first that is not. Returns whether there were
    /// any.
    pub(super) fn release(&mut self, is_over: impl Fn(Wait) -> bool) -> bool {
        let before = self.marks.len();
        while self.marks.front().is_some_and(|(_, wait)| is_over(*wait)) {
            self.marks.pop_front();
        }
        self.marks.len() < before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_stands_behind_a_wait_waits_too() {
        let mut gate = Gate::default();
        gate.hold(10, Wait::Durable(Batch(2)));
        gate.hold(20, Wait::Durable(Batch(2)));
        gate.hold(30, Wait::Saved(1));
        gate.hold(40, Wait::Durable(Batch(3)));
        assert_eq!(gate.held_from(), Some(10));
        let durable = |upto| move |wait| matches!(wait, Wait::Durable(batch) if batch <= upto);
        assert!(!gate.release(durable(Batch(1))));
        assert!(gate.release(durable(Batch(3))));
        assert_eq!(gate.held_from(), Some(30), "the checkpoint is still awaited");
        assert!(gate.release(|_| true));
        assert_eq!(gate.held_from(), None);
    }
}
