//! Runs one command, and prints its reply and any messages that follow, as after SUBSCRIBE.

use std::io::{self, Write as _};

use base::proto::typed::lookalike;
use tool::{Failure, output::print_bytes};

use super::{render::Format, session::Session};

pub(super) fn connect(session: &mut Session) -> Result<(), Failure> {
    if let Some(refusal) = session.connect().map_err(Failure::Remote)? {
        // Commands that need a password will fail; the others work.
        let _ = writeln!(io::stderr(), "quorate: {refusal}");
    }
    Ok(())
}

/// Connects, runs one command and prints the reply. An error reply becomes a failure.
pub(super) fn run_once(
    session: &mut Session,
    format: Format,
    words: &[Vec<u8>],
) -> Result<(), Failure> {
    connect(session)?;
    let reply = session.call(words).map_err(|error| Failure::Remote(error.to_string()))?;
    let refused = reply.error().map(str::to_owned);
    // In JSON, the error is also in the output.
    let is_printed =
        (refused.is_none() || format == Format::Json) && print_bytes(&format.render(&reply));
    match refused {
        // A shell does not treat curly quotes as quotes: a pasted value may have come as several words.
        Some(error) => Err(Failure::Remote(match words.iter().find_map(|word| lookalike(word)) {
            Some(found) => format!("{error}; {found}"),
            None => error,
        })),
        None if is_printed && session.is_listening() => listen(session, format),
        None => Ok(()),
    }
}

/// Prints incoming messages until the connection or stdout is closed.
pub(super) fn listen(session: &mut Session, format: Format) -> Result<(), Failure> {
    while let Some(next) = session.next() {
        let value = next.map_err(|error| Failure::Remote(error.to_string()))?;
        if !print_bytes(&format.render(&value)) {
            break;
        }
    }
    Ok(())
}
