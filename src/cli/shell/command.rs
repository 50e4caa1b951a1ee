//! Runs one command, and prints its reply and any messages that follow, as after SUBSCRIBE.

use std::io::{self, Write as _};

use base::proto::typed::lookalike;

use super::{render::Look, session::Session};
use crate::cli::{failure::Failure, output::print};

pub(super) fn connect(session: &mut Session) -> Result<(), Failure> {
    if let Some(refusal) = session.connect().map_err(Failure::Remote)? {
        // Commands that need a password will fail; the others work.
        let _ = writeln!(io::stderr(), "quorate: {refusal}");
    }
    Ok(())
}

/// Connects, runs one command and prints the reply. An error reply becomes a failure.
pub(super) fn once(session: &mut Session, look: Look, words: &[Vec<u8>]) -> Result<(), Failure> {
    connect(session)?;
    let answer = session.ask(words).map_err(|lost| Failure::Remote(lost.to_string()))?;
    let refused = answer.error().map(str::to_owned);
    // In JSON, the error is also in the output.
    if (refused.is_none() || look == Look::Json) && !print(&look.render(&answer)) {
        return Ok(());
    }
    match refused {
        // A shell does not treat curly quotes as quotes: a pasted value may have come as several words.
        Some(error) => Err(Failure::Remote(match words.iter().find_map(|word| lookalike(word)) {
            Some(found) => format!("{error}; {found}"),
            None => error,
        })),
        None if session.is_listening() => listen(session, look),
        None => Ok(()),
    }
}

/// Prints incoming messages until the connection or stdout is closed.
pub(super) fn listen(session: &mut Session, look: Look) -> Result<(), Failure> {
    while let Some(next) = session.next() {
        let value = next.map_err(|error| Failure::Remote(error.to_string()))?;
        if !print(&look.render(&value)) {
            break;
        }
    }
    Ok(())
}
