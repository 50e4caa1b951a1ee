//! A progress line on stderr for long operations, shown only if stderr is a terminal.

use std::{
    io::{self, IsTerminal as _, Write as _},
    time::{Duration, Instant},
};

use rustix::termios::tcgetwinsize;

use crate::{
    output::{duration, size},
    runtime::simulator,
};

const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
/// The remaining time is shown only after this long, because an earlier estimate is unreliable.
const ESTIMATE_AFTER: Duration = Duration::from_millis(500);
/// The assumed width of a terminal that does not report its size.
const COLUMNS: usize = 80;

/// A progress line. Dropping it clears the line.
pub struct Progress {
    label: String,
    on_terminal: bool,
    begun: Instant,
    drawn: Option<Instant>,
}

impl Progress {
    pub fn new(label: &str) -> Self {
        let on_terminal = simulator().is_none() && io::stderr().is_terminal();
        Self { label: label.to_owned(), on_terminal, begun: Instant::now(), drawn: None }
    }

    /// Redraws the line, at most once per `REDRAW_INTERVAL`. `done` and `total` are in any unit. A `total` of 0 means
    /// that it is unknown.
    pub fn show(&mut self, done: u64, total: u64, detail: impl FnOnce() -> String) {
        if !self.on_terminal || self.drawn.is_some_and(|at| at.elapsed() < REDRAW_INTERVAL) {
            return;
        }
        self.drawn = Some(Instant::now());
        let line =
            format!("{}: {}", self.label, line(done, total, &detail(), self.begun.elapsed()));
        // Truncate the line, because one that wraps can't be redrawn.
        let columns = tcgetwinsize(io::stderr()).ok().filter(|size| size.ws_col > 0);
        let width = columns.map_or(COLUMNS, |size| size.ws_col.into()) - 1;
        draw(&format!("{line:.width$}"));
    }

    pub fn bytes(&mut self, done: u64, total: u64) {
        self.show(done, total, || format!("{} of {}", size(done), size(total)));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.drawn.is_some() {
            draw("");
        }
    }
}

fn draw(line: &str) {
    // A closed stderr must not stop the work.
    let _ = io::stderr().write_all(format!("\r\x1b[K{line}").as_bytes());
}

fn line(done: u64, total: u64, detail: &str, elapsed: Duration) -> String {
    if total == 0 {
        return detail.to_owned();
    }
    let share = done.min(total) as f64 / total as f64;
    let left = Duration::try_from_secs_f64(elapsed.as_secs_f64() * (1.0 - share) / share);
    let left = left.ok().filter(|_| elapsed >= ESTIMATE_AFTER);
    let left = left.map(|left| format!(", {} left", duration(left))).unwrap_or_default();
    format!("{} %, {detail}{left}", (share * 100.0).floor())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_speed() {
        for (done, total, seconds, shown) in [
            (1, 4, 30, "25 %, x, 1 min 30 s left"),
            (1, 2, 3720, "50 %, x, 1 h 2 min left"),
            (5, 4, 30, "100 %, x, 0.0 s left"),
            (1, 4, 0, "25 %, x"),
            (0, 4, 30, "0 %, x"),
            (1, 0, 30, "x"),
        ] {
            assert_eq!(line(done, total, "x", Duration::from_secs(seconds)), shown);
        }
    }
}
