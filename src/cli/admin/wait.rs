//! Polling and progress output for `--wait`.

use std::time::{Duration, Instant};

use tool::output::print;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long all nodes may stay unreachable, and how long a committed change may take to become visible.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);
const PRINT_INTERVAL: Duration = Duration::from_secs(1);

/// Prints the progress when it has changed, at most once per `PRINT_INTERVAL`.
pub(super) struct ProgressPrinter {
    is_quiet: bool,
    printed: String,
    printed_at: Instant,
}

impl ProgressPrinter {
    pub(super) fn new(is_quiet: bool) -> Self {
        Self { is_quiet, printed: String::new(), printed_at: Instant::now() }
    }

    pub(super) fn print(&mut self, progress: String) {
        if !self.is_quiet && self.printed_at.elapsed() >= PRINT_INTERVAL && self.printed != progress
        {
            print(format_args!("{progress}"));
            self.printed = progress;
            self.printed_at = Instant::now();
        }
    }
}
