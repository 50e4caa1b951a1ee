//! Rate limiting for warnings about what other machines do. Such events can happen a thousand times a second, so both
//! repeats of a line and the number of different lines are limited.

use std::collections::VecDeque;

use tracing::warn;

use base::time::{Instant, Millis};

/// Minimum time before the same line is logged again.
const EVERY: Millis = Millis(600_000);
/// Maximum number of different lines logged within `EVERY`.
const LINES_MAX: usize = 32;

/// The lines logged within the last `EVERY`, with their times, oldest first.
#[derive(Debug, Default)]
pub(super) struct Notices(VecDeque<(Instant, String)>);

impl Notices {
    pub(super) fn warn(&mut self, now: Instant, line: String) {
        if self.is_new(now, &line) {
            warn!("{line}");
            self.0.push_back((now, line));
        }
    }

    fn is_new(&mut self, now: Instant, line: &str) -> bool {
        while self.0.pop_front_if(|(at, _)| now >= *at + EVERY).is_some() {}
        self.0.len() < LINES_MAX && self.0.iter().all(|(_, known)| known != line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_comes_once_in_a_while() {
        let (mut notices, start) = (Notices::default(), Instant::ZERO);
        notices.warn(start, "a".to_owned());
        assert!(!notices.is_new(start + Millis(EVERY.0 - 1), "a"));
        assert!(notices.is_new(start, "b"));
        for line in 1..LINES_MAX {
            notices.warn(start + Millis(1), line.to_string());
        }
        assert!(!notices.is_new(start + Millis(1), "b"));
        assert!(notices.is_new(start + EVERY, "a"));
    }
}
