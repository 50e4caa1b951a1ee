//! What a node is executing, for a driver that watches from another thread, and the way to stop a script from there.
//!
//! The node writes everything but the kill. Like the clock, this is lent by the driver, and no part of the node's
//! state.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

#[derive(Debug, Default)]
pub struct Running {
    /// One more than the number of the command, and than the index of its client's link; 0 for none.
    command: AtomicUsize,
    client: AtomicUsize,
    /// Counts the starts and the ends of scripts. It is odd while a script runs, and then identifies that script.
    scripts: AtomicU64,
    killed: AtomicU64,
}

/// For the node.
impl Running {
    #[inline(always)]
    pub fn set_command(&self, number: Option<usize>) {
        self.command.store(number.map_or(0, |number| number + 1), Relaxed);
    }

    #[inline]
    pub fn set_client(&self, link: Option<usize>) {
        self.client.store(link.map_or(0, |link| link + 1), Relaxed);
    }

    pub fn begin_script(&self) {
        self.scripts.store(self.scripts.load(Relaxed) + 1, Relaxed);
    }

    pub fn is_killed(&self) -> bool {
        self.script() == Some(self.killed.load(Relaxed))
    }

    /// Returns whether the script was killed.
    pub fn end_script(&self) -> bool {
        let is_killed = self.is_killed();
        self.scripts.store(self.scripts.load(Relaxed) + 1, Relaxed);
        is_killed
    }
}

/// For the driver.
impl Running {
    pub fn command(&self) -> Option<usize> {
        self.command.load(Relaxed).checked_sub(1)
    }

    /// Returns the link of the command's client, unless that is a client of another node.
    pub fn client(&self) -> Option<usize> {
        self.client.load(Relaxed).checked_sub(1)
    }

    /// Returns the id of the running script.
    pub fn script(&self) -> Option<u64> {
        Some(self.scripts.load(Relaxed)).filter(|count| count % 2 == 1)
    }

    /// Stops the script with this id. If it has ended, nothing happens.
    pub fn kill(&self, script: u64) {
        self.killed.fetch_max(script, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_kill_spares_the_next_script() {
        let running = Running::default();
        running.begin_script();
        let first = running.script().unwrap();
        assert!(!running.end_script());
        running.begin_script();
        running.kill(first);
        assert!(!running.is_killed());
        running.kill(running.script().unwrap());
        assert!(running.end_script() && !running.is_killed());
    }
}
