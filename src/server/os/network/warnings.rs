//! Rate limiting for warnings about what other machines do. Such events can happen a thousand times a second, so both
//! repeats of a line and the number of different lines are limited.

use std::collections::VecDeque;

use tracing::warn;

use base::time::{Instant, Millis};

/// Minimum time before the same line is logged again.
const REPEAT_AFTER: Millis = Millis(600_000);
/// Maximum number of different lines logged within `REPEAT_AFTER`.
const LINES_MAX: usize = 32;

/// The lines logged within the last `REPEAT_AFTER`, with their times, oldest first.
#[derive(Debug, Default)]
pub(super) struct WarningLimiter(VecDeque<(Instant, String)>);

impl WarningLimiter {
    pub(super) fn warn(&mut self, now: Instant, line: String) {
        if self.is_new(now, &line) {
            warn!("{line}");
            self.0.push_back((now, line));
        }
    }

    fn is_new(&mut self, now: Instant, line: &str) -> bool {
        while self.0.pop_front_if(|(at, _)| now >= *at + REPEAT_AFTER).is_some() {}
        self.0.len() < LINES_MAX && self.0.iter().all(|(_, known)| known != line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_comes_once_in_a_while() {
        let (mut warnings, start) = (WarningLimiter::default(), Instant::ZERO);
        warnings.warn(start, "a".to_owned());
        assert!(!warnings.is_new(start + Millis(REPEAT_AFTER.0 - 1), "a"));
        assert!(warnings.is_new(start, "b"));
        for line in 1..LINES_MAX {
            warnings.warn(start + Millis(1), line.to_string());
        }
        assert!(!warnings.is_new(start + Millis(1), "b"));
        assert!(warnings.is_new(start + REPEAT_AFTER, "a"));
    }
}
