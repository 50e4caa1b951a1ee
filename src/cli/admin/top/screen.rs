//! Controls the terminal while `top` runs: switches to the alternate screen, and turns off echo and line editing.
//! Dropping the `Screen` restores both.

use std::{
    io::{self, IsTerminal as _, Read as _},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::Duration,
};

use rustix::termios::{
    LocalModes, OptionalActions, Termios, Winsize, tcgetattr, tcgetwinsize, tcsetattr,
};
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGTERM},
    iterator::Signals,
};
use tool::output::print_bytes;

/// q, Q, Ctrl-C and Ctrl-D.
const QUIT_KEYS: [u8; 4] = [b'q', b'Q', 3, 4];
/// Maximum number of key presses that wait to be handled.
const INPUTS_MAX: usize = 64;
/// `ENTER` switches to the alternate screen and hides the cursor. `LEAVE` undoes that.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

#[derive(Clone, Copy, Debug)]
pub(super) enum Input {
    Key(u8),
    Quit,
}

pub(super) struct Screen {
    before: Termios,
    inputs: Receiver<Input>,
}

impl Screen {
    /// Takes over the terminal. Returns `None` if stdin or stdout is not a terminal.
    pub(super) fn open() -> io::Result<Option<Self>> {
        if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
            return Ok(None);
        }
        let before = tcgetattr(io::stdin())?;
        let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM])?;
        os::on_signals_caught();
        let (sender, inputs) = mpsc::sync_channel(INPUTS_MAX);
        let signalled = sender.clone();
        thread::spawn(move || signals.forever().next().map(|_| signalled.send(Input::Quit)));
        thread::spawn(move || {
            let keys = io::stdin().lock().bytes().map_while(Result::ok);
            // The end of input quits too.
            let keys = keys.take_while(|key| !QUIT_KEYS.contains(key)).map(Input::Key);
            keys.chain([Input::Quit]).try_for_each(|input| sender.send(input))
        });
        let screen = Self { before, inputs };
        let mut modes = screen.before.clone();
        modes.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
        tcsetattr(io::stdin(), OptionalActions::Now, &modes)?;
        print_bytes(ENTER.as_bytes());
        Ok(Some(screen))
    }

    /// Replaces what the screen shows by the lines of `text` that fit above `footer`. Returns false if the terminal is
    /// gone.
    pub(super) fn show(&self, text: &str, footer: &str) -> bool {
        let (columns, rows) = size().map_or((80, 24), |size| (size.ws_col, size.ws_row));
        let height = |line: &str| line.chars().count().div_ceil(usize::from(columns)).max(1);
        let mut used = 1 + height(footer);
        let lines = text.lines().take_while(|line| {
            used += height(line);
            used <= usize::from(rows)
        });
        let lines = lines.chain(["", footer]);
        // Clear to the end of each line, and everything below the last line.
        let lines: Vec<String> = lines.map(|line| format!("{line}\x1b[K")).collect();
        print_bytes(format!("\x1b[H{}\x1b[J", lines.join("\n")).as_bytes())
    }

    /// Waits for up to `time`. Returns early with what the user does.
    pub(super) fn wait(&self, time: Duration) -> Option<Input> {
        match self.inputs.recv_timeout(time) {
            Ok(input) => Some(input),
            Err(RecvTimeoutError::Disconnected) => Some(Input::Quit),
            Err(RecvTimeoutError::Timeout) => None,
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // If the terminal is gone, there is nothing to restore.
        print_bytes(LEAVE.as_bytes());
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.before);
    }
}

/// Returns the size of the terminal on stdout, or `None` if stdout is not a terminal.
pub(super) fn size() -> Option<Winsize> {
    tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0)
}
