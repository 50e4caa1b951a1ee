//! Decides whether a mismatch between the sides is a difference, or only a write that one side has yet to receive.
//!
//! The mismatched part is read again in rounds. Suppose that one side follows the other, with a lag that is shorter
//! than the time of [`ROUNDS`] rounds. If the leading side keeps its state for that long, the other must arrive at it.
//! If the following side keeps its state for that long, it has missed a write. So the part differs if it never matches
//! while either side stays the same, and it need not be known which side follows. If both change, the count starts
//! over.

use super::part::State;

/// Number of pauses between rounds that add up to the value of `--wait`.
pub(crate) const ROUNDS: u32 = 10;
/// A part that is undecided after this many rounds is reported as changing.
const ROUNDS_MAX: u32 = 3 * (ROUNDS + 1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Undecided,
    Equal,
    /// Both sides kept changing, and never matched.
    Changing,
    Different,
}

#[derive(Debug)]
pub(crate) struct Mismatch {
    /// The state of each side when the count started. `None` once that side has changed.
    unchanged: [Option<State>; 2],
    /// Number of rounds since the count started.
    count: u32,
    rounds: u32,
}

impl Mismatch {
    pub(crate) fn new(states: [State; 2]) -> Self {
        Self { unchanged: states.map(Some), count: 0, rounds: 0 }
    }

    /// Takes the states that one more round has read.
    pub(crate) fn observe(&mut self, states: [&State; 2], tolerance_ms: u64) -> Verdict {
        if states[0].matches(states[1], tolerance_ms) {
            return Verdict::Equal;
        }
        for (first, now) in self.unchanged.iter_mut().zip(states) {
            first.take_if(|first| !first.matches(now, tolerance_ms));
        }
        self.rounds += 1;
        self.count += 1;
        if self.unchanged == [None, None] {
            (self.unchanged, self.count) = (states.map(|state| Some(state.clone())), 0);
        }
        // The first round may come right after the mismatch was found, so its pause does not count.
        if self.count > ROUNDS {
            Verdict::Different
        } else if self.rounds >= ROUNDS_MAX {
            Verdict::Changing
        } else {
            Verdict::Undecided
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict for sides whose times are these functions of the round.
    fn verdict(a: fn(i64) -> i64, b: fn(i64) -> i64, tolerance_ms: u64) -> Verdict {
        let states = |round| [State::Time(a(round)), State::Time(b(round))];
        let mut mismatch = Mismatch::new(states(0));
        let verdicts =
            (1..100).map(|round| mismatch.observe(states(round).each_ref(), tolerance_ms));
        verdicts.into_iter().find(|verdict| *verdict != Verdict::Undecided).unwrap()
    }

    #[test]
    fn lag_is_tolerated() {
        assert_eq!(verdict(|_| 1, |round| (round > 10).into(), 0), Verdict::Equal);
        assert_eq!(verdict(|round| round.min(20), |round| (round - 5).min(20), 0), Verdict::Equal);
        assert_eq!(verdict(|round| round, |round| round - 5, 0), Verdict::Changing);
        assert_eq!(verdict(|round| round, |round| round - 5, 5), Verdict::Equal);
    }

    #[test]
    fn changes_do_not_hide_a_difference() {
        assert_eq!(verdict(|_| 1, |_| 2, 0), Verdict::Different);
        assert_eq!(verdict(|round| round + 1, |_| 0, 0), Verdict::Different);
        assert_eq!(verdict(|_| 0, |round| round + 1, 0), Verdict::Different);
        assert_eq!(
            verdict(|round| round.min(20), |round| round.min(20) - 1, 0),
            Verdict::Different
        );
    }
}
