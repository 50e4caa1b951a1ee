//! The commands that the demo reads from its standard input.

use std::{
    io::{self, BufRead as _, BufReader, Read},
    thread,
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::getpgrp,
    termios::tcgetpgrp,
};
use tool::output::display_key;

/// How often a background job checks whether it has been brought to the foreground.
const FOREGROUND_CHECK: Duration = Duration::from_millis(200);
/// Maximum number of bytes in a line. The rest of a longer line is skipped.
const LINE_MAX: u64 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Stop(u16),
    Kill(u16),
    Start(u16),
    Freeze(u16),
    Resume(u16),
    Status,
    Help,
    Quit,
}

impl Command {
    /// Parses a line. Returns `None` for a blank one, and a sentence for the user if it is invalid.
    pub(super) fn parse(line: &str) -> Option<Result<Self, String>> {
        let lowercase = line.to_ascii_lowercase();
        let words: Vec<&str> = lowercase.split_whitespace().collect();
        let (&name, arguments) = words.split_first()?;
        let port = || match arguments {
            [port] => port.parse().ok(),
            _ => None,
        };
        let port = || port().ok_or_else(|| format!("Name one node by its port: {name} PORT"));
        Some(match (name, arguments) {
            ("stop", _) => port().map(Self::Stop),
            ("kill", _) => port().map(Self::Kill),
            ("start", _) => port().map(Self::Start),
            ("freeze", _) => port().map(Self::Freeze),
            ("resume", _) => port().map(Self::Resume),
            ("status", []) => Ok(Self::Status),
            ("help", []) => Ok(Self::Help),
            ("quit" | "exit", []) => Ok(Self::Quit),
            _ => Err(format!(
                "Unknown command \"{}\". Type stop, kill, start, freeze or resume with a port, or status or quit. \
                 Send Redis commands from another terminal.",
                display_key(line.trim().as_bytes())
            )),
        })
    }
}

/// Returns the lines of the standard input, until it ends or can't be read.
pub(super) fn lines() -> impl Iterator<Item = String> {
    let mut input = BufReader::new(ForegroundInput);
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        let size = input.by_ref().take(LINE_MAX).read_until(b'\n', &mut line).ok()?;
        if size as u64 == LINE_MAX && !line.ends_with(b"\n") {
            input.skip_until(b'\n').ok()?;
        }
        (size > 0).then(|| String::from_utf8_lossy(&line).into_owned())
    })
}

/// Whether the other ends of both the standard input and the standard output are closed. That is so when the program
/// that has controlled the demo through pipes has ended. A file or `/dev/null` never counts as closed.
pub(super) fn is_abandoned() -> bool {
    let (input, output) = (io::stdin(), io::stdout());
    let mut ends = [PollFd::new(&input, PollFlags::IN), PollFd::new(&output, PollFlags::OUT)];
    let is_closed = |end: &PollFd<'_>| end.revents().intersects(PollFlags::HUP | PollFlags::ERR);
    poll(&mut ends, Some(&Timespec::default())).is_ok() && ends.iter().all(is_closed)
}

/// The standard input, read only in the foreground: the system suspends a background job that reads its terminal.
struct ForegroundInput;

impl Read for ForegroundInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let input = io::stdin();
        loop {
            // Wait in `poll` and not in `read`, because the job may be moved to the background meanwhile.
            poll(&mut [PollFd::new(&input, PollFlags::IN)], None)?;
            if tcgetpgrp(&input).is_ok_and(|foreground| foreground != getpgrp()) {
                thread::sleep(FOREGROUND_CHECK);
            } else {
                return Ok(rustix::io::read(&input, buffer)?);
            }
        }
    }
}
