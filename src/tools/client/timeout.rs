//! Timeouts for talking to a server, and readable messages for connection errors.

use std::{io, time::Duration};

/// The default timeout of subcommands that must outlast a busy node. A node answers nobody while it runs a script,
/// which may take 30 seconds by default, and as long again to be undone.
pub const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the error for a server that did not reply within `waited`.
pub(crate) fn timeout_error(waited: Duration) -> io::Error {
    let text = format!("no answer within {} s", waited.as_millis() as f64 / 1000.0);
    io::Error::new(io::ErrorKind::TimedOut, text)
}

/// Returns whether the error is a socket timeout. Systems differ in how they report that.
pub(crate) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock)
}

/// Makes a socket error readable: a timeout states its duration, and other errors lose their OS error number.
pub(crate) fn describe(error: io::Error, timeout: Duration) -> io::Error {
    if is_timeout(&error) {
        return timeout_error(timeout);
    }
    match error.to_string().split_once(" (os error ") {
        Some((words, _)) => io::Error::new(error.kind(), words),
        None => error,
    }
}
