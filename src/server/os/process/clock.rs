//! The system's clocks and randomness, converted to the integers that a node takes as arguments. Nothing else in the
//! library reads them.

use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use nix::time::ClockId;
use rand::{TryRng as _, rngs::SysRng};

use crate::system::CLOCK_WITH_SUSPEND;
use base::time::{Instant, Now};

/// The monotonic and wall clocks of one reactor. The monotonic clock counts from the reactor's start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    origin_nanos: u64,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { origin_nanos: nanos_of(CLOCK_WITH_SUSPEND) }
    }

    /// Reads both clocks. Called once per turn.
    pub(crate) fn now(&self) -> Now {
        Now { mono: self.mono(), wall_ms: wall_ms() }
    }

    pub(crate) fn mono(&self) -> Instant {
        Instant::ZERO.plus_nanos(nanos_of(CLOCK_WITH_SUSPEND).saturating_sub(self.origin_nanos))
    }
}

/// Returns the clock that a node reads within a turn, after each command. It shows the system's monotonic time.
pub(crate) fn for_commands() -> base::time::Clock {
    #[cfg(target_arch = "x86_64")]
    if counter::calibrate() {
        return counter::nanos;
    }
    system_nanos
}

fn system_nanos() -> u64 {
    nanos_of(ClockId::CLOCK_MONOTONIC)
}

fn nanos_of(clock: ClockId) -> u64 {
    let time = clock.now().expect("the system has this clock");
    time.tv_sec() as u64 * 1_000_000_000 + time.tv_nsec() as u64
}

/// Reads the system's clock about once a millisecond, and in between the processor's time stamp counter, which takes a
/// fraction of the instructions. So a counter that jumps or changes its rate, as it may when a virtual machine is
/// moved, can neither stop a script early nor let it run on.
///
/// The crate `quanta` does not give that guarantee: it never reads the system's clock again after its calibration, and
/// uses the counter even where Linux has found it unstable.
#[cfg(target_arch = "x86_64")]
mod counter {
    use std::{
        cell::Cell,
        sync::atomic::{AtomicU64, Ordering::Relaxed},
        time::Duration,
    };

    use safe_arch::read_timestamp_counter;

    use crate::system::has_steady_counter;

    /// How long the counter is compared with the system's clock. The error is then about 0.01 %.
    const CALIBRATION: Duration = Duration::from_millis(2);
    /// How often both clocks are read to find a pair of readings that nothing has interrupted.
    const ATTEMPTS: usize = 8;
    /// For how many ticks after a reading of the system's clock the counter is trusted.
    const TICKS_MAX: u64 = 1 << 22;

    /// Nanoseconds per 2^32 ticks, or 0 before the calibration. It never changes afterwards.
    static SCALE: AtomicU64 = AtomicU64::new(0);

    thread_local! {
        /// The ticks and the nanoseconds at this thread's last reading of the system's clock.
        static ANCHOR: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
    }

    pub(super) fn nanos() -> u64 {
        estimate(ANCHOR.get(), read_timestamp_counter(), SCALE.load(Relaxed))
            .unwrap_or_else(renew_anchor)
    }

    /// Returns the nanoseconds at `ticks`, or `None` if that is before the anchor or too long after it.
    #[inline(always)]
    fn estimate(anchor: (u64, u64), ticks: u64, scale: u64) -> Option<u64> {
        let passed = ticks.wrapping_sub(anchor.0);
        (passed < TICKS_MAX).then(|| anchor.1 + (passed.wrapping_mul(scale) >> 32))
    }

    #[cold]
    #[inline(never)]
    fn renew_anchor() -> u64 {
        // In this order, an interruption between the readings can't put the estimates ahead of the system's clock.
        let nanos = super::system_nanos();
        ANCHOR.set((read_timestamp_counter(), nanos));
        nanos
    }

    /// Measures the counter's rate, once per process. Returns false if the counter can't be used.
    pub(super) fn calibrate() -> bool {
        if SCALE.load(Relaxed) == 0 && has_steady_counter() {
            let first = read_both();
            std::thread::sleep(CALIBRATION);
            let last = read_both();
            let (ticks, nanos) = (last.0.saturating_sub(first.0), last.1 - first.1);
            let scale = (u128::from(nanos) << 32).checked_div(ticks.into()).unwrap_or(0);
            // Estimates run a thousandth slow, so that the next reading of the system's clock does not step back.
            let scale = scale - scale / 1000;
            // Another node of this process may have been faster.
            let _ = SCALE.compare_exchange(0, scale as u64, Relaxed, Relaxed);
        }
        SCALE.load(Relaxed) > 0
    }

    /// Returns the ticks and the system's nanoseconds at the same moment.
    fn read_both() -> (u64, u64) {
        let attempts = (0..ATTEMPTS).map(|_| {
            let (before, nanos) = (read_timestamp_counter(), super::system_nanos());
            (read_timestamp_counter().wrapping_sub(before), (before, nanos))
        });
        attempts.min().unwrap_or_default().1
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn a_counter_that_has_jumped_is_not_believed() {
            let (anchor, half_a_nanosecond) = ((1 << 40, 7000), 1 << 31);
            let at = |ticks| estimate(anchor, ticks, half_a_nanosecond);
            assert_eq!(at(anchor.0 + 600), Some(7300));
            assert_eq!([0, anchor.0 - 1, anchor.0 + TICKS_MAX].map(at), [None; 3]);
        }

        #[test]
        fn the_calibration_finds_the_rate_of_a_usable_counter() {
            let is_usable = calibrate();
            let first = read_both();
            std::thread::sleep(10 * CALIBRATION);
            let last = read_both();
            let ticks = u128::from(last.0.wrapping_sub(first.0));
            let counted = (ticks * u128::from(SCALE.load(Relaxed))) >> 32;
            let percent = counted * 100 / u128::from(last.1 - first.1);
            assert_eq!((90..110).contains(&percent), is_usable, "{percent} %");
        }
    }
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
    fn the_clock_for_commands_runs_at_the_rate_of_the_system() {
        let clock = for_commands();
        let (outer, began, inner) = (system_nanos(), clock(), system_nanos());
        std::thread::sleep(std::time::Duration::from_millis(20));
        let (least, took, most) = (system_nanos() - inner, clock() - began, system_nanos() - outer);
        assert!((least / 100 * 98..=most / 100 * 102).contains(&took), "{least} {took} {most}");
    }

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
