//! Counts the steps and the bytes of one request, and stops the request at its limits.
//!
//! A loop whose length the request controls calls [`Meter::spend`]. Code that is about to allocate much calls
//! [`Meter::allocate`] first. Once a limit is exceeded, every later call fails too. So code that can't return an error
//! may just stop early, as long as its caller asks for [`Meter::result`] before it uses the outcome.
//!
//! A step is about the work of visiting or comparing one small value. Steps decide when the clock is read. Without a
//! clock they stand in for the time, so that simulations reach the same limit.
//!
//! The bytes are estimates, which include the spare capacity of vectors that grow. No allocator is asked, so the same
//! work is charged alike on every node.

use std::{cell::Cell, fmt};

use crate::{
    limits::RequestLimits,
    running::Running,
    time::{Clock, Deadline, Millis, Stopwatch},
};

/// Number of steps between two readings of the clock, which is about a millisecond of work at most.
const STEPS_PER_READING: u64 = 16 * 1024;
/// Without a clock, this many steps count as a millisecond. No processor does more in that time.
const STEPS_PER_MS: u64 = 1_000_000;
/// Number of bytes that can be copied or compared in one step.
const BYTES_PER_STEP: usize = 32;

/// The limit that a request has exceeded. It displays as the whole error line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exceeded {
    Killed,
    Size(usize),
    /// The limit of [`Meter::of_steps`].
    Steps(u64),
    Time(Millis),
    /// The limit of [`Meter::with_timeout`].
    Timeout,
}

#[derive(Debug)]
pub struct Meter {
    clock: Option<Clock>,
    running: Option<&'static Running>,
    time_max: Millis,
    steps_max: u64,
    size_max: Cell<usize>,

    /// Every use of the meter counts at least one step, so 0 means that there is nothing to reset.
    steps: Cell<u64>,
    /// The number of steps above which the limits are checked next.
    unchecked_max: Cell<u64>,
    /// Set at the first check, so that a short request never reads the clock.
    deadline: Cell<Option<Deadline>>,
    /// When the work in [`Meter::with_timeout`] must end: by the clock, and without one in steps.
    timeout: Cell<Option<(Deadline, u64)>>,
    size: Cell<usize>,
    exceeded: Cell<Option<Exceeded>>,
}

impl Meter {
    /// Returns the meter of a request. `running` is where the request can be killed.
    #[inline]
    #[must_use]
    pub const fn new(
        limits: &RequestLimits,
        clock: Option<Clock>,
        running: Option<&'static Running>,
    ) -> Self {
        let (time_max, size_max) = (limits.time_max, Cell::new(limits.work_size_max));
        Self { clock, running, time_max, size_max, ..Self::unlimited() }
    }

    /// Returns a meter that limits only steps. It has no clock, so it fails at the same point on every node.
    #[inline]
    #[must_use]
    pub const fn of_steps(steps_max: u64) -> Self {
        Self {
            clock: None,
            running: None,
            time_max: Millis(u64::MAX),
            steps_max,
            size_max: Cell::new(usize::MAX),
            steps: Cell::new(0),
            unchecked_max: Cell::new(first_check(steps_max)),
            deadline: Cell::new(None),
            timeout: Cell::new(None),
            size: Cell::new(0),
            exceeded: Cell::new(None),
        }
    }

    /// Returns this meter with a limit on bytes.
    #[inline]
    #[must_use]
    pub const fn with_size_max(self, size_max: usize) -> Self {
        Self { size_max: Cell::new(size_max), ..self }
    }

    #[inline]
    #[must_use]
    pub const fn unlimited() -> Self {
        Self::of_steps(u64::MAX)
    }

    /// Starts the next request.
    pub fn reset(&self) {
        self.steps.set(0);
        self.unchecked_max.set(first_check(self.steps_max));
        self.deadline.set(None);
        self.size.set(0);
        self.exceeded.set(None);
    }

    /// Fails if a limit has been exceeded. This does not read the clock.
    #[inline(always)]
    pub const fn result(&self) -> Result<(), Exceeded> {
        match self.exceeded.get() {
            Some(exceeded) => Err(exceeded),
            None => Ok(()),
        }
    }

    /// Records that a limit is exceeded, unless another one was before. Returns the first of them.
    #[cold]
    pub fn exceed(&self, exceeded: Exceeded) -> Exceeded {
        let first = self.exceeded.get().unwrap_or(exceeded);
        self.count_use();
        self.exceeded.set(Some(first));
        self.unchecked_max.set(0);
        first
    }

    fn count_use(&self) {
        self.steps.set(self.steps.get().max(1));
    }
}

/// Steps and time.
impl Meter {
    #[inline(always)]
    #[must_use]
    pub const fn steps(&self) -> u64 {
        self.steps.get()
    }

    /// Counts work.
    #[inline]
    pub fn spend(&self, steps: usize) -> Result<(), Exceeded> {
        self.steps.set(self.steps.get().saturating_add(steps as u64));
        if self.steps.get() > self.unchecked_max.get() { self.check_time() } else { Ok(()) }
    }

    /// Counts the work of copying or comparing one value of `size` bytes.
    #[inline]
    pub fn spend_on_bytes(&self, size: usize) -> Result<(), Exceeded> {
        self.spend(1 + size / BYTES_PER_STEP)
    }

    /// Reads the clock now, after work whose steps are not known.
    #[cold]
    pub fn check_time(&self) -> Result<(), Exceeded> {
        self.result()?;
        let (steps, deadline) = (self.steps.get(), self.deadline());
        let is_late = match self.clock {
            Some(_) => deadline.has_passed(),
            None => steps / STEPS_PER_MS >= self.time_max.0,
        };
        let has_timed_out = |(end, steps_max): (Deadline, u64)| match self.clock {
            Some(_) => end.has_passed(),
            None => steps > steps_max,
        };
        if deadline.is_killed() {
            Err(self.exceed(Exceeded::Killed))
        } else if steps > self.steps_max {
            Err(self.exceed(Exceeded::Steps(self.steps_max)))
        } else if is_late {
            Err(self.exceed(Exceeded::Time(self.time_max)))
        } else if self.timeout.get().is_some_and(has_timed_out) {
            Err(self.exceed(Exceeded::Timeout))
        } else {
            self.unchecked_max.set(steps.saturating_add(STEPS_PER_READING).min(self.steps_max));
            Ok(())
        }
    }

    /// Checks the time by the last lap of `watch`, which saves a reading of the clock.
    pub fn on_lap(&self, watch: Stopwatch) {
        if self.deadline().had_passed(watch) {
            self.exceed(Exceeded::Time(self.time_max));
        }
    }

    /// Returns the deadline of the request. Its time starts now, unless it has started before.
    pub fn deadline(&self) -> Deadline {
        let start = || Deadline::after(self.clock, self.time_max).or_kill(self.running);
        let deadline = self.deadline.get().unwrap_or_else(start);
        self.count_use();
        self.deadline.set(Some(deadline));
        deadline
    }

    /// Continues a request after a pause of `nanos`, which count only for [`Meter::with_timeout`]. The request can
    /// allocate `size_left` more bytes now.
    pub fn resume(&self, nanos: u64, size_left: usize) {
        self.deadline.set(self.deadline.get().map(|deadline| deadline.postponed(nanos)));
        self.size_max.set(self.size.get().saturating_add(size_left));
    }

    /// Runs `work` with a further limit on its time. Returns `None` if that has stopped it. The request can go on then.
    pub fn with_timeout<T>(&self, timeout: Millis, work: impl FnOnce() -> T) -> Option<T> {
        let steps_max = self.steps.get().saturating_add(timeout.0.saturating_mul(STEPS_PER_MS));
        self.timeout.set(Some((Deadline::after(self.clock, timeout), steps_max)));
        let outcome = work();
        self.timeout.set(None);
        if self.exceeded.get() != Some(Exceeded::Timeout) {
            return Some(outcome);
        }
        self.exceeded.set(None);
        None
    }

    /// Runs `work` so that SCRIPT KILL can end it. Inside a script that is so already.
    pub fn killable<T>(&self, work: impl FnOnce() -> T) -> T {
        let running = self.running.filter(|running| running.script().is_none());
        running.into_iter().for_each(Running::begin_script);
        let outcome = work();
        if running.is_some_and(Running::end_script) {
            self.exceed(Exceeded::Killed);
        }
        outcome
    }
}

/// Memory.
impl Meter {
    /// Returns the bytes that are allocated.
    #[inline]
    #[must_use]
    pub const fn size(&self) -> usize {
        self.size.get()
    }

    #[inline]
    #[must_use]
    pub const fn size_left(&self) -> usize {
        self.size_max.get() - self.size.get()
    }

    /// Returns the error for a request that needs more than [`Meter::size_left`].
    #[inline]
    #[must_use]
    pub const fn too_large(&self) -> Exceeded {
        Exceeded::Size(self.size_max.get())
    }

    /// Counts `size` bytes that the caller is about to allocate, if they fit.
    #[inline]
    pub fn allocate(&self, size: usize) -> Result<(), Exceeded> {
        self.check_size(size)?;
        self.count_use();
        self.size.set(self.size.get() + size.min(self.size_left()));
        Ok(())
    }

    /// Like [`Meter::allocate`], for `count` items of `size` bytes each.
    #[inline]
    pub fn allocate_each(&self, count: usize, size: usize) -> Result<(), Exceeded> {
        self.allocate(count.saturating_mul(size))
    }

    /// Like [`Meter::allocate`], for bytes that are freed before anything else is allocated.
    #[inline]
    pub fn check_size(&self, size: usize) -> Result<(), Exceeded> {
        if size > self.size_left() {
            return Err(self.exceed(self.too_large()));
        }
        self.result()
    }

    /// Records that everything was freed that has been allocated since [`Meter::size`] returned `size`.
    #[inline]
    pub fn release_to(&self, size: usize) {
        self.size.set(size.min(self.size.get()));
    }
}

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Killed => f.write_str("ERR Script killed by user with SCRIPT KILL"),
            Self::Size(limit) => write!(
                f,
                "OOM the request needs more than the {limit} bytes of memory that max-process-memory leaves for it"
            ),
            Self::Steps(limit) => write!(f, "ERR the work takes more than {limit} steps"),
            Self::Timeout => f.write_str("ERR Timeout limit was reached"),
            Self::Time(Millis(limit)) => {
                write!(f, "ERR an atomic request can run for at most {limit} ms (script-timeout)")
            }
        }?;
        f.write_str("; nothing written")
    }
}

impl std::error::Error for Exceeded {}

const fn first_check(steps_max: u64) -> u64 {
    if steps_max < STEPS_PER_READING { steps_max } else { STEPS_PER_READING }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: RequestLimits =
        RequestLimits { work_size_max: 100, time_max: Millis(3), ..RequestLimits::DEFAULT };

    fn steps_until_refused(meter: &Meter) -> u64 {
        while meter.spend(1).is_ok() {}
        meter.steps()
    }

    #[test]
    fn a_limit_on_steps_is_exact() {
        for limit in [0, 7, STEPS_PER_READING, 100_000] {
            let meter = Meter::of_steps(limit);
            assert_eq!(steps_until_refused(&meter), limit + 1);
            assert_eq!(meter.result(), Err(Exceeded::Steps(limit)));
        }
    }

    #[test]
    fn the_time_is_limited_with_a_clock_and_without() {
        thread_local!(static NANOS: Cell<u64> = const { Cell::new(0) });
        let timed = Meter::new(&LIMITS, Some(|| NANOS.replace(NANOS.get() + 1_000_000)), None);
        assert_eq!((timed.spend(100), NANOS.get()), (Ok(()), 0));
        assert_eq!(steps_until_refused(&timed) / STEPS_PER_READING, 4);
        let untimed = Meter::new(&LIMITS, None, None);
        assert_eq!(steps_until_refused(&untimed) / STEPS_PER_MS, 3);
        assert_eq!([timed.result(), untimed.result()], [Err(Exceeded::Time(Millis(3))); 2]);
    }

    #[test]
    fn a_timeout_ends_only_its_own_work_and_extends_no_limit() {
        thread_local!(static NANOS: Cell<u64> = const { Cell::new(0) });
        let clock: Clock = || NANOS.replace(NANOS.get() + 100_000);
        for clock in [None, Some(clock)] {
            let meter = Meter::new(&LIMITS, clock, None);
            assert_eq!(meter.with_timeout(Millis(1), || steps_until_refused(&meter)), None);
            assert_eq!(meter.with_timeout(Millis(1), || meter.spend(1)), Some(Ok(())));
            assert!(meter.with_timeout(Millis(9), || steps_until_refused(&meter)).is_some());
            assert_eq!(meter.result(), Err(Exceeded::Time(Millis(3))));
        }
    }

    #[test]
    fn a_pause_counts_for_a_timeout_but_not_for_the_time_limit() {
        thread_local!(static NANOS: Cell<u64> = const { Cell::new(0) });
        let meter = Meter::new(&LIMITS, Some(|| NANOS.get()), None);
        let pause = || {
            NANOS.set(NANOS.get() + 9_000_000);
            meter.resume(9_000_000, 5);
            meter.check_time()
        };
        assert_eq!([meter.allocate(90), meter.check_time(), pause()], [Ok(()); 3]);
        assert_eq!((meter.size_left(), meter.with_timeout(Millis(1), pause)), (5, None));
    }

    #[test]
    fn a_refusal_lasts_until_the_next_request() {
        let meter = Meter::new(&LIMITS, None, None);
        assert_eq!([meter.allocate(60), meter.check_size(40), meter.check_size(40)], [Ok(()); 3]);
        meter.release_to(0);
        assert_eq!(meter.allocate(100), Ok(()));
        let refused = Err(Exceeded::Size(100));
        assert_eq!([meter.allocate(1), meter.allocate(0), meter.spend(1)], [refused; 3]);
        meter.reset();
        assert_eq!([meter.allocate(100), meter.spend(1)], [Ok(()); 2]);
    }

    #[test]
    fn a_kill_ends_only_the_work_that_was_running() {
        let running: &Running = Box::leak(Box::default());
        let meter = Meter::new(&LIMITS, None, Some(running));
        meter.killable(|| {
            running.kill(running.script().unwrap());
            assert!(meter.killable(|| steps_until_refused(&meter)) <= STEPS_PER_READING + 1);
        });
        assert_eq!((meter.result(), running.script()), (Err(Exceeded::Killed), None));
        meter.reset();
        assert_eq!(meter.killable(|| meter.check_time()), Ok(()));
    }
}
