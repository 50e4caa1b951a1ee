//! Limits the time and the memory of scripts.
//!
//! A step is one instruction of the interpreter, or about as much work in a library function. The step count decides
//! how often the clock is read, and when a turn has run enough scripts. One instruction can compare or copy megabytes,
//! so the larger a script's objects are, the more often the clock is read. Simulations have no clock, and limit the
//! steps instead.
//!
//! A script shares the deadline of its request's meter, and gets no more memory than that meter has left.
//!
//! The garbage collector runs only when it is called explicitly. That way the growth of the heap bounds the size of a
//! new object, and the contents of weak tables don't depend on earlier scripts.

use std::cell::RefCell;

use mlua::{Error, HookTriggers, Lua, Result, VmState};

use base::{
    limits::{Limits, RequestLimits},
    time::{Deadline, Millis},
};

/// Number of instructions between two checks of the budget, as long as all strings are known to be short.
const INTERVAL_MAX: usize = 1024;
const SHORT_MAX: usize = INTERVAL_BYTES / INTERVAL_MAX;
/// Maximum number of instructions between two checks if strings may be long: `..` can double a string with every third
/// instruction.
const WARY_INTERVAL: usize = 32;
/// Number of bytes that the instructions between two checks may process.
const INTERVAL_BYTES: usize = 8 << 20;
/// Number of steps between two readings of the clock, as long as a script has no object above [`SMALL_MAX`] bytes.
const UNTIMED_MAX: usize = 256;
const SMALL_MAX: usize = INTERVAL_BYTES / UNTIMED_MAX;
/// Number of bytes that can be copied in the time of one step.
const BYTES_PER_STEP: usize = 32;
/// No more scripts start in a turn once it has used [`Limits::script_steps_max`] divided by this number.
const TURN_SHARE: u64 = 8;
/// Without a clock, a request is stopped after this multiple of [`Limits::script_steps_max`].
const UNTIMED_FACTOR: u64 = 20;
/// A script's memory limit as a multiple of the maximum value size, so that it can read one such value and compute
/// another.
const VALUES_HELD: usize = 4;
/// A script may use this much memory, however small the largest value is.
const MEMORY_MIN: usize = 64 << 20;
/// Garbage is collected when the heap has doubled, but not before it has grown by this many bytes.
const GROWTH_MIN: usize = 32 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exceeded {
    Memory,
    /// The request will be undone, and gets an error of its own.
    Request,
    Steps,
    Time,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    /// Copy of [`Limits::script_steps_max`]. The next field is a copy of [`Limits::script_memory_max`].
    steps_unit: u64,
    memory_ceiling: usize,
    text_max: usize,
    /// The limits of the running request.
    limits: RequestLimits,
    deadline: Deadline,
    steps_max: u64,
    memory_max: usize,
    /// The bytes that the request has left for the interpreter.
    pub(super) memory_left: usize,
    /// Whether a script has needed more than `memory_left`.
    pub(super) lacks_memory: bool,
    pub(super) has_timed_out: bool,
    /// Number of steps used since the turn started.
    used: u64,
    /// The value of `used` when the request started.
    before: u64,
}

impl Budget {
    pub(super) const fn new(limits: &Limits) -> Self {
        Self {
            steps_unit: limits.script_steps_max,
            memory_ceiling: limits.script_memory_max,
            text_max: limits.script_size_max,
            limits: RequestLimits::DEFAULT,
            deadline: Deadline::NEVER,
            steps_max: limits.script_steps_max.saturating_mul(UNTIMED_FACTOR),
            memory_max: limits.script_memory_max,
            memory_left: usize::MAX,
            lacks_memory: false,
            has_timed_out: false,
            used: 0,
            before: 0,
        }
    }

    pub(super) fn begin_request(&mut self, limits: RequestLimits, deadline: Deadline) {
        self.limits = limits;
        self.deadline = deadline;
        self.steps_max = if deadline.can_pass() {
            u64::MAX
        } else {
            self.steps_unit.saturating_mul(UNTIMED_FACTOR)
        };
        let (value_size_max, _) = largest_value(limits);
        self.memory_max = (VALUES_HELD * value_size_max).max(MEMORY_MIN).min(self.memory_ceiling);
        (self.memory_left, self.lacks_memory) = (limits.work_size_max, false);
        self.has_timed_out = false;
        self.before = self.used;
    }

    /// Returns the deadline that a request would get if it started at this moment.
    pub(super) fn next_deadline(&self) -> Deadline {
        self.deadline.renewed(self.limits.time_max)
    }

    pub(super) fn is_killed(&self) -> bool {
        self.deadline.is_killed()
    }

    pub(super) const fn end_turn(&mut self) {
        (self.used, self.before) = (0, 0);
    }

    pub(super) const fn is_turn_spent(&self) -> bool {
        self.used > self.steps_unit / TURN_SHARE
    }

    /// Returns how much the heap may grow during a script.
    fn heap_max(&self) -> usize {
        self.memory_max.min(self.memory_left)
    }

    const fn exceeded(&self) -> Option<Exceeded> {
        if self.has_timed_out {
            Some(Exceeded::Time)
        } else if self.used - self.before > self.steps_max {
            Some(Exceeded::Steps)
        } else {
            None
        }
    }
}

/// The budget of the script that runs on this thread.
struct Meter {
    budget: Budget,
    /// The limit that the script has exceeded. Once this is set, every check fails, so a script can't catch the error
    /// and continue.
    exceeded: Option<Exceeded>,

    /// Number of steps since the last check.
    unchecked: usize,
    interval: usize,
    /// Number of steps since the clock was last read.
    untimed: usize,
    is_small: bool,
    /// Whether the script may have a string above [`SHORT_MAX`] bytes.
    is_wary: bool,
    /// The interpreter's memory use at the last check, in bytes.
    memory: usize,
    /// The interpreter's memory use when the script began, and when it last called a command or was checked.
    base: usize,
    latest: usize,
    memory_limit: usize,
    collect_at: usize,
}

thread_local! {
    static METER: RefCell<Meter> =
        const { RefCell::new(Meter::new(Budget::new(&Limits::DEFAULT))) };
}

impl Meter {
    const fn new(budget: Budget) -> Self {
        Self {
            budget,
            exceeded: budget.exceeded(),

            unchecked: 0,
            untimed: 0,
            is_small: true,
            is_wary: false,
            interval: INTERVAL_MAX,
            memory: 0,
            base: 0,
            latest: 0,
            memory_limit: usize::MAX,
            collect_at: usize::MAX,
        }
    }

    const fn add(&mut self, steps: usize) {
        self.unchecked = self.unchecked.saturating_add(steps);
        self.is_wary |= steps >= steps_of(SHORT_MAX);
    }

    fn account(&mut self) {
        // The cap keeps the sum from overflowing.
        let steps = std::mem::take(&mut self.unchecked).min(u32::MAX as usize);
        self.budget.used += steps as u64;
        self.untimed = self.untimed.saturating_add(steps);
    }

    fn read_clock(&mut self) {
        self.untimed = 0;
        self.budget.has_timed_out |= self.budget.deadline.has_passed();
    }

    /// Schedules the next garbage collection for when the heap has doubled or is halfway to its limit, but not so soon
    /// that a full heap is collected over and over.
    fn plan_collection(&mut self, memory: usize) {
        let room = self.memory_limit.saturating_sub(memory);
        let growth = (room / 2).max(self.budget.heap_max() / 16).min(memory.max(GROWTH_MIN));
        self.collect_at = memory + growth;
        self.memory = memory;
    }
}

/// Runs `work` and charges its steps to `budget`.
pub(super) fn spend<T>(budget: &mut Budget, work: impl FnOnce() -> T) -> T {
    METER.set(Meter::new(*budget));
    let result = work();
    METER.with_borrow_mut(|meter| {
        meter.account();
        *budget = meter.budget;
    });
    result
}

/// Runs `work` with a time limit of its own, which is `span` or that of a request, whichever is shorter. Returns `None`
/// if `work` has run out of time or steps.
pub(super) fn within<T>(span: Millis, work: impl FnOnce() -> T) -> Option<T> {
    let outer = METER.with_borrow_mut(|Meter { budget, .. }| {
        let own = budget.deadline.renewed(span.min(budget.limits.time_max));
        std::mem::replace(&mut budget.deadline, own)
    });
    let result = work();
    METER.with_borrow_mut(|meter| {
        (meter.budget.deadline, meter.budget.has_timed_out) = (outer, false);
        (!matches!(meter.exceeded, Some(Exceeded::Steps | Exceeded::Time))).then_some(result)
    })
}

/// Whether the script that has just run may have had a long string.
pub(super) fn was_wary() -> bool {
    METER.with_borrow(|meter| meter.is_wary)
}

/// Whether the script `text` can create a long string that no library function has charged for, by a literal or by
/// `..`.
pub(super) fn may_hide_long_strings(text: &[u8]) -> bool {
    text.len() > SHORT_MAX || memchr::memmem::find(text, b"..").is_some()
}

/// Assumes from the next check on that the script has long strings, which makes checks more frequent.
pub(super) fn be_wary() {
    METER.with_borrow_mut(|meter| meter.is_wary = true);
}

/// Returns the size of the largest value that a script must be able to handle, and the setting that decides it.
fn largest_value(limits: RequestLimits) -> (usize, &'static str) {
    if (1..limits.value_size_max).contains(&limits.memory_max) {
        (limits.memory_max, "max-memory")
    } else {
        (limits.value_size_max, "proto-max-bulk-len")
    }
}

/// Starts metering a script. The memory that the interpreter already holds does not count against the script's limit.
pub(super) fn begin_script(lua: &Lua, is_wary: bool) -> Result<()> {
    let memory = lua.used_memory();
    METER.with_borrow_mut(|meter| {
        (meter.base, meter.latest) = (memory, memory);
        meter.memory_limit = memory + meter.budget.heap_max();
        meter.plan_collection(memory);
    });
    check_every(lua, if is_wary { WARY_INTERVAL } else { INTERVAL_MAX })
}

/// Notes the size of the heap for [`heap_size`].
#[inline]
pub(super) fn measure(lua: &Lua) {
    METER.with_borrow_mut(|meter| meter.latest = lua.used_memory());
}

/// Returns by how many bytes the running script has grown the heap.
#[must_use]
pub fn heap_size() -> usize {
    METER.with_borrow(|meter| meter.latest.saturating_sub(meter.base))
}

/// Sets the bytes that the request has left for the running script. [`unlimited`] passes them on to the allocator.
pub(super) fn set_memory_left(size: usize) {
    METER.with_borrow_mut(|meter| {
        meter.budget.memory_left = size;
        let limit = meter.base + meter.budget.heap_max();
        meter.collect_at =
            meter.collect_at.saturating_sub(meter.memory_limit.saturating_sub(limit));
        meter.memory_limit = limit;
    });
}

/// Sets the number of instructions between checks, also for coroutines that are created later.
pub(super) fn check_every(lua: &Lua, interval: usize) -> Result<()> {
    METER.with_borrow_mut(|meter| meter.interval = interval);
    let triggers = HookTriggers::new().every_nth_instruction(interval as u32);
    lua.set_global_hook(triggers, |lua, _| {
        METER.with_borrow_mut(|meter| {
            meter.unchecked = meter.unchecked.saturating_add(meter.interval)
        });
        check(lua).map(|()| VmState::Continue)
    })
}

/// Runs `make` with the allocator's limit switched off, because under a limit each new Lua value costs a protected
/// call. The caller must charge for the bytes of the values, and must not run Lua code. The limit is restored
/// afterwards.
pub(super) fn unlimited<T>(lua: &Lua, make: impl FnOnce() -> Result<T>) -> Result<T> {
    lua.set_memory_limit(0)?;
    let made = make();
    lua.set_memory_limit(METER.with_borrow(|meter| meter.memory_limit))?;
    check(lua)?;
    made
}

pub(super) const fn steps_of(bytes: usize) -> usize {
    bytes / BYTES_PER_STEP
}

#[inline]
pub(super) fn charge(lua: &Lua, steps: usize) -> Result<()> {
    let is_due = METER.with_borrow_mut(|meter| {
        meter.add(steps);
        meter.unchecked >= meter.interval
    });
    if is_due { check(lua) } else { Ok(()) }
}

/// Like `charge`, but never checks the budget. For callers that a check follows soon anyway.
pub(super) fn add(steps: usize) {
    METER.with_borrow_mut(|meter| meter.add(steps));
}

/// Fails if a buffer of `size` bytes would exceed the memory limit. Call this before growing a buffer outside the
/// interpreter. The buffer may double its capacity, and is copied into a string.
pub(super) fn reserve(size: usize) -> Result<()> {
    let fits = METER.with_borrow(|meter| size <= meter.budget.memory_max);
    if fits { reserve_copies(size, 3) } else { Err(exceed(Exceeded::Memory)) }
}

/// Fails if the request has no memory left for `count` copies of `size` bytes beside the heap.
pub(super) fn reserve_copies(size: usize, count: usize) -> Result<()> {
    let fits = METER.with_borrow_mut(|meter| {
        let left = meter.budget.memory_left.saturating_sub(meter.latest.saturating_sub(meter.base));
        meter.budget.lacks_memory |= size.saturating_mul(count) > left;
        !meter.budget.lacks_memory
    });
    if fits { Ok(()) } else { Err(exceed(Exceeded::Request)) }
}

/// Appends to a buffer outside the interpreter, within the memory limit, and charges for the copy.
pub(super) fn append(lua: &Lua, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
    reserve(buffer.len() + bytes.len())?;
    buffer.extend_from_slice(bytes);
    charge(lua, 1 + steps_of(bytes.len()))
}

pub(super) fn check(lua: &Lua) -> Result<()> {
    let memory = lua.used_memory();
    let (exceeded, shorter, collects) = METER.with_borrow_mut(|meter| {
        meter.account();
        meter.latest = memory;
        let growth = memory.saturating_sub(std::mem::replace(&mut meter.memory, memory));
        meter.is_small &= growth <= SMALL_MAX;
        if !meter.is_small || meter.untimed >= UNTIMED_MAX {
            meter.read_clock();
        }
        let mut interval =
            if meter.is_wary { WARY_INTERVAL.min(meter.interval) } else { meter.interval };
        if meter.budget.deadline.can_pass() && growth * interval > INTERVAL_BYTES {
            interval = (INTERVAL_BYTES / growth).max(1);
        }
        let exceeded = meter.exceeded.or_else(|| meter.budget.exceeded());
        (exceeded, (interval < meter.interval).then_some(interval), memory > meter.collect_at)
    });
    if let Some(exceeded) = exceeded {
        return Err(exceed(exceeded));
    }
    if let Some(interval) = shorter {
        check_every(lua, interval)?;
    }
    if collects { collect(lua) } else { Ok(()) }
}

pub(super) fn collect(lua: &Lua) -> Result<()> {
    let collected = lua.gc_collect();
    lua.gc_stop();
    let memory = lua.used_memory();
    let fits = METER.with_borrow_mut(|meter| {
        meter.plan_collection(memory);
        meter.latest = memory;
        memory <= meter.memory_limit
    });
    if fits { collected } else { Err(exceed(Exceeded::Memory)) }
}

/// Records that a limit is exceeded, which ends the script. Returns the error to raise.
#[cold]
pub(super) fn exceed(what: Exceeded) -> Error {
    METER.with_borrow_mut(|Meter { budget, exceeded, .. }| {
        let is_memory = *exceeded.get_or_insert(what) == Exceeded::Memory;
        budget.lacks_memory |= is_memory && budget.memory_left < budget.memory_max;
    });
    Error::runtime("limit exceeded")
}

/// Returns the error reply if the script has exceeded a limit.
pub(super) fn error() -> Option<String> {
    METER.with_borrow(|Meter { budget, exceeded, .. }| {
        let limit = match (*exceeded)? {
            Exceeded::Memory => {
                let (_, setting) = largest_value(budget.limits);
                format!("{} bytes of memory (four times {setting})", budget.memory_max)
            }
            Exceeded::Request => "its request".to_owned(),
            Exceeded::Steps => format!("{} instructions", budget.steps_max),
            Exceeded::Time => format!("{} ms (script-timeout)", budget.limits.time_max.0),
        };
        Some(format!("ERR the script exceeded the limit of {limit}; nothing written"))
    })
}

pub(super) fn text_max() -> usize {
    METER.with_borrow(|meter| meter.budget.text_max)
}

pub(super) fn reply_size_max() -> usize {
    METER.with_borrow(|meter| meter.budget.limits.reply_size_max)
}

/// Returns the number of steps that the running request had used at the last check.
pub(super) fn steps_of_request() -> u64 {
    METER.with_borrow(|Meter { budget, .. }| budget.used - budget.before)
}

/// Whether the script has steps left. If not, the next check ends it.
pub(super) fn has_steps() -> bool {
    METER.with_borrow(|Meter { budget, unchecked, .. }| {
        (budget.used - budget.before).saturating_add(*unchecked as u64) <= budget.steps_max
    })
}
