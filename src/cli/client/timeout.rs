//! Timeouts for talking to a server, and readable messages for connection errors.

use std::{io, time::Duration};

use base::duration::DurationError;
use clap::Args;

use crate::cli::durations;

/// The default timeout of subcommands that must outlast a busy node. A node answers nobody while it runs a script,
/// which may take 30 seconds by default, and as long again to be undone.
pub(crate) const BUSY_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest timeout, which `--timeout 0` stands for.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// The shortest timeout. Sockets would treat a shorter one as no timeout at all.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

#[derive(Debug, Args)]
pub(crate) struct TimeoutFlag {
    /// Give up on a silent node after this long
    ///
    /// Give a time like 2, 500ms or 1m. 0 means no limit. The notes of each command give its default.
    // Clap passes a global flag up to the top level by its id, and there `timeout` is a setting of the node.
    #[arg(id = "tool-timeout", short = 't', long = "timeout", value_name = "SECONDS")]
    #[arg(value_parser = parse, help_heading = None)]
    pub(crate) timeout: Option<Duration>,
}

fn parse(text: &str) -> Result<Duration, DurationError> {
    Ok(match durations::seconds(text)? {
        Duration::ZERO => TIMEOUT_MAX,
        timeout => timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX),
    })
}

/// Returns the error for a server that did not reply within `waited`.
pub(super) fn timeout_error(waited: Duration) -> io::Error {
    let text = format!("no answer within {} s", waited.as_millis() as f64 / 1000.0);
    io::Error::new(io::ErrorKind::TimedOut, text)
}

/// Returns whether the error is a socket timeout. Systems differ in how they report that.
pub(super) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock)
}

/// Makes a socket error readable: a timeout states its duration, and other errors lose their OS error number.
pub(super) fn describe(error: io::Error, timeout: Duration) -> io::Error {
    if is_timeout(&error) {
        return timeout_error(timeout);
    }
    match error.to_string().split_once(" (os error ") {
        Some((words, _)) => io::Error::new(error.kind(), words),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_seconds_or_have_a_unit() {
        for (text, ms) in
            [("2", 2000), ("0.5", 500), ("500ms", 500), ("3 S", 3000), ("1m", 60_000), ("1e-7", 1)]
        {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(parse("0"), Ok(TIMEOUT_MAX));
        for text in ["", "s", "-1", "1,5", "inf", "NaN", "2 days", "1e99"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
