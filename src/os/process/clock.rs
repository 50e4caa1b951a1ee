//! The system's clocks and randomness, converted to the integers that a node takes as arguments. Nothing else in the
//! library reads them.

use std::io;
use std::time::{Instant as StdInstant, SystemTime, UNIX_EPOCH};

use rand::{TryRng as _, rngs::SysRng};
use rustix::time::{ClockId, clock_gettime};

use base::time::{Instant, Now};

/// The monotonic and wall clocks of one reactor. The monotonic clock counts from the reactor's start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin: StdInstant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { origin: StdInstant::now() }
    }

    /// Reads both clocks. Called once per turn.
    pub(crate) fn now(&self) -> Now {
        Now { mono: self.mono(), wall_ms: wall_ms() }
    }

    pub(crate) fn mono(&self) -> Instant {
        // 64 bits of microseconds last for 584,000 years.
        Instant::from_micros(self.origin.elapsed().as_micros() as u64)
    }
}

/// Reads the monotonic clock that enforces the time limit of long requests, in microseconds.
pub(crate) fn micros() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000
}

/// A seed that clients can't guess.
pub(crate) fn seed() -> io::Result<u64> {
    SysRng.try_next_u64().map_err(io::Error::other)
}

/// Returns a seed that is strong enough for generating passwords.
pub(crate) fn password_seed() -> io::Result<[u8; 32]> {
    let mut seed = [0; 32];
    SysRng.try_fill_bytes(&mut seed).map_err(io::Error::other)?;
    Ok(seed)
}

/// Returns the Unix time in milliseconds. A clock before 1970 is broken, and reads as 0.
fn wall_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_run_and_seeds_differ() {
        let clock = Clock::start();
        let first = clock.now();
        let second = clock.now();
        assert!(second.mono >= first.mono);
        assert!(first.wall_ms > 1_700_000_000_000, "milliseconds, not seconds");
        assert_ne!(seed().expect("the system has randomness"), seed().expect("and more of it"));
    }
}
