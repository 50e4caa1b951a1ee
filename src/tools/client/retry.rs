//! The pauses and the limit of a loop that repeats a request or waits for a state.

use std::time::{Duration, Instant};

use tool::runtime;

#[derive(Clone, Copy, Debug)]
pub struct Retry {
    interval: Duration,
    patience: Duration,
    pauses_left: usize,
    begun: Instant,
}

impl Retry {
    /// Allows attempts for `patience` from now, with a pause of `interval` between them.
    pub fn within(patience: Duration, interval: Duration) -> Self {
        Self { interval, patience, pauses_left: usize::MAX, begun: runtime::now() }
    }

    /// Allows this many attempts after the first, however long they take.
    pub fn times(count: usize, interval: Duration) -> Self {
        Self { pauses_left: count, ..Self::within(Duration::MAX, interval) }
    }

    /// Sleeps until the next attempt is due. Returns false at once if there is to be none.
    pub fn pause(&mut self) -> bool {
        if self.is_over() {
            return false;
        }
        self.pauses_left -= 1;
        runtime::sleep(self.interval);
        true
    }

    pub fn is_over(&self) -> bool {
        self.pauses_left == 0 || self.elapsed() >= self.patience
    }

    /// Grants the whole patience again.
    pub fn on_progress(&mut self) {
        self.begun = runtime::now();
    }

    pub(crate) fn elapsed(&self) -> Duration {
        runtime::since(self.begun)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn either_limit_ends_the_attempts() {
        let mut twice = Retry::times(2, Duration::ZERO);
        assert_eq!([(); 4].map(|()| twice.pause()), [true, true, false, false]);
        assert!(!Retry::within(Duration::ZERO, Duration::ZERO).pause());
    }
}
