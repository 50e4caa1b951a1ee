//! Timeouts for talking to a server, and readable messages for connection errors.

use std::{io, time::Duration};

use clap::Args;

/// The default timeout of subcommands that must outlast a busy node. A node answers nobody while it runs a script,
/// which may take 30 seconds by default, and as long again to be undone.
pub(crate) const BUSY_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest timeout, which `--timeout 0` stands for.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// The shortest timeout. Sockets would treat a shorter one as no timeout at all.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);

#[derive(Debug, Args)]
pub(crate) struct TimeoutFlag {
    /// Give up on a node that is silent for this long, like 2, 0.5, 500ms or 1m; 0 means no limit [default: see below]
    #[arg(short, long, value_name = "SECONDS", value_parser = parse, help_heading = None)]
    pub(crate) timeout: Option<Duration>,
}

fn parse(text: &str) -> Result<Duration, &'static str> {
    let text = text.trim().to_ascii_lowercase();
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &text[number.len()..] {
        "ms" => Some(0.001),
        "" | "s" => Some(1.0),
        "m" | "min" => Some(60.0),
        "h" => Some(3600.0),
        _ => None,
    };
    let seconds = number.trim_end().parse::<f64>().ok().zip(unit).map(|(n, unit)| n * unit);
    match seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()) {
        Some(Duration::ZERO) => Ok(TIMEOUT_MAX),
        Some(timeout) => Ok(timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX)),
        None => Err("it must be a time like 2, 0.5, 500ms or 1m"),
    }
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
