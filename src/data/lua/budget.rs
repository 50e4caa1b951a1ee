//! Bounds the steps, time and memory of scripts.
//!
//! A step is an instruction of the interpreter, or about as much work in a library. Steps are the same
//! on every machine, but one instruction can compare or copy megabytes. So the driver's clock is read
//! too, and the more often the larger a script's objects are. Checks are rare only while a script has no
//! long string, and can't make one without a library, which charges for it.
//!
//! The garbage collector runs only when it is called: then the growth of memory bounds the size of a
//! new object, and weak tables don't depend on earlier scripts.

use std::cell::RefCell;

use mlua::{Error, HookTriggers, Lua, Result, VmState};

use base::{limits::Limits, time::Millis};

/// The processor time of this thread, in microseconds. It is read very often. For long work it must go at least half as
/// fast as real time, by which the followers wait.
pub type CpuClock = fn(is_long: bool) -> u64;

/// Instructions between two checks, while all strings are known to be short.
const INTERVAL_MAX: usize = 1024;
const SHORT_MAX: usize = INTERVAL_BYTES / INTERVAL_MAX;
/// The same otherwise, at most: `..` can double a string with every third instruction.
const WARY_INTERVAL: usize = 32;
/// Bytes that the instructions between two checks may go through.
const INTERVAL_BYTES: usize = 8 << 20;
/// Steps between two readings of the clock, while a script has no object above [`SMALL_MAX`] bytes.
const UNTIMED_MAX: usize = 256;
const SMALL_MAX: usize = INTERVAL_BYTES / UNTIMED_MAX;
/// Bytes that are copied in the time of a step.
const BYTES_PER_STEP: usize = 32;
/// No more scripts begin in a turn that has used one part in so many of a request's budget.
const TURN_SHARE: u64 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exceeded {
    Memory,
    Steps,
    Time,
}

#[derive(Clone, Copy, Debug)]
struct Cost {
    steps: u64,
    micros: u64,
}

const NOTHING: Cost = Cost { steps: 0, micros: 0 };
/// So many times the usual budget is that of long work.
const LONG: Cost = Cost { steps: 20, micros: 10 };

#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) clock: Option<CpuClock>,
    most: Cost,
    /// `most` is that of long work.
    pub(super) is_long: bool,
    memory_max: usize,
    text_max: usize,
    /// Since the turn began.
    used: Cost,
    /// What was used when the request began.
    before: Cost,
}

impl Budget {
    pub(super) const fn new(limits: &Limits, time_max: Millis) -> Self {
        Self {
            clock: None,
            is_long: false,
            most: Cost { steps: limits.script_steps_max, micros: time_max.0 * 1000 },
            memory_max: limits.script_memory_max,
            text_max: limits.script_size_max,
            used: NOTHING,
            before: NOTHING,
        }
    }

    pub(super) const fn set_long(&mut self, is_long: bool) {
        let Cost { steps, micros } = self.most;
        self.most = match (self.is_long, is_long) {
            (false, true) => Cost { steps: steps * LONG.steps, micros: micros * LONG.micros },
            (true, false) => Cost { steps: steps / LONG.steps, micros: micros / LONG.micros },
            (false, false) | (true, true) => self.most,
        };
        self.is_long = is_long;
    }

    pub(super) const fn begin_request(&mut self) {
        self.before = self.used;
    }

    pub(super) const fn end_turn(&mut self) {
        (self.used, self.before) = (NOTHING, NOTHING);
    }

    pub(super) const fn is_turn_spent(&self) -> bool {
        self.used.steps > self.most.steps / TURN_SHARE
            || self.used.micros > self.most.micros / TURN_SHARE
    }

    pub(super) const fn exceeded(&self) -> Option<Exceeded> {
        if self.used.steps - self.before.steps > self.most.steps {
            Some(Exceeded::Steps)
        } else if self.used.micros - self.before.micros > self.most.micros {
            Some(Exceeded::Time)
        } else {
            None
        }
    }
}

/// The budget of the script that runs on this thread.
struct Meter {
    budget: Budget,
    /// Once it is set, every check fails, so a script can't catch it.
    exceeded: Option<Exceeded>,
    clock_read: u64,
    /// Steps since the last check.
    unchecked: usize,
    interval: usize,
    /// Steps since the clock was read.
    untimed: usize,
    is_small: bool,
    /// The script may have a string above [`SHORT_MAX`] bytes.
    is_wary: bool,
    /// The interpreter's bytes at the last check.
    memory: usize,
    memory_limit: usize,
    collect_at: usize,
}

thread_local! {
    static METER: RefCell<Meter> =
        const { RefCell::new(Meter::new(Budget::new(&Limits::DEFAULT, Millis(0)))) };
}

impl Meter {
    const fn new(budget: Budget) -> Self {
        Self {
            budget,
            exceeded: budget.exceeded(),
            clock_read: 0,
            unchecked: 0,
            untimed: 0,
            is_small: true,
            is_wary: false,
            interval: INTERVAL_MAX,
            memory: 0,
            memory_limit: usize::MAX,
            collect_at: usize::MAX,
        }
    }

    const fn add(&mut self, steps: usize) {
        self.unchecked = self.unchecked.saturating_add(steps);
        self.is_wary |= steps >= steps_of(SHORT_MAX);
    }

    fn account(&mut self) {
        // No single charge counts for more than it takes to end the request.
        let steps = (std::mem::take(&mut self.unchecked) as u64).min(self.budget.most.steps + 1);
        self.budget.used.steps += steps;
        self.untimed += steps as usize;
    }

    fn read_clock(&mut self) {
        self.untimed = 0;
        if let Some(clock) = self.budget.clock {
            let before = std::mem::replace(&mut self.clock_read, clock(self.budget.is_long));
            self.budget.used.micros += self.clock_read.saturating_sub(before);
        }
    }

    /// Halfway to the limit, but not so soon that a full heap is collected over and over.
    fn plan_collection(&mut self, memory: usize) {
        let room = self.memory_limit.saturating_sub(memory);
        self.collect_at = memory + (room / 2).max(self.budget.memory_max / 16);
        self.memory = memory;
    }
}

/// Does work at the expense of a budget.
pub(super) fn spend<T>(budget: &mut Budget, work: impl FnOnce() -> T) -> T {
    let clock_read = budget.clock.map_or(0, |clock| clock(budget.is_long));
    METER.set(Meter { clock_read, ..Meter::new(*budget) });
    let result = work();
    METER.with_borrow_mut(|meter| {
        meter.account();
        meter.read_clock();
        *budget = meter.budget;
    });
    result
}

/// Whether a script can have a long string for which no library has charged.
pub(super) fn may_hide_long_strings(text: &[u8]) -> bool {
    text.len() > SHORT_MAX || memchr::memmem::find(text, b"..").is_some()
}

/// From the next check on the script is taken to have long strings.
pub(super) fn be_wary() {
    METER.with_borrow_mut(|meter| meter.is_wary = true);
}

/// A script begins: what the interpreter holds now is not its own.
pub(super) fn begin_script(lua: &Lua, is_wary: bool) -> Result<()> {
    let memory = lua.used_memory();
    METER.with_borrow_mut(|meter| {
        meter.memory_limit = memory + meter.budget.memory_max;
        meter.plan_collection(memory);
    });
    check_every(lua, if is_wary { WARY_INTERVAL } else { INTERVAL_MAX })
}

/// Sets the instructions between checks, also for coroutines that are created from now on.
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

/// Makes values without the allocator's limit, with which each one costs a protected call. The caller
/// charges for their bytes, and runs no Lua. The limit holds afterwards.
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

/// The same where a check follows soon anyway.
pub(super) fn add(steps: usize) {
    METER.with_borrow_mut(|meter| meter.add(steps));
}

/// To be asked before a buffer outside the interpreter grows to `size` bytes.
pub(super) fn reserve(size: usize) -> Result<()> {
    let fits = METER.with_borrow(|meter| size <= meter.budget.memory_max);
    if fits { Ok(()) } else { Err(exceed(Exceeded::Memory)) }
}

/// Appends to such a buffer.
pub(super) fn append(lua: &Lua, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
    reserve(buffer.len() + bytes.len())?;
    buffer.extend_from_slice(bytes);
    charge(lua, 1 + steps_of(bytes.len()))
}

pub(super) fn check(lua: &Lua) -> Result<()> {
    let memory = lua.used_memory();
    let (exceeded, shorter, collects) = METER.with_borrow_mut(|meter| {
        meter.account();
        let growth = memory.saturating_sub(std::mem::replace(&mut meter.memory, memory));
        meter.is_small &= growth <= SMALL_MAX;
        if !meter.is_small || meter.untimed >= UNTIMED_MAX {
            meter.read_clock();
        }
        let mut interval =
            if meter.is_wary { WARY_INTERVAL.min(meter.interval) } else { meter.interval };
        if meter.budget.clock.is_some() && growth * interval > INTERVAL_BYTES {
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
        memory <= meter.memory_limit
    });
    if fits { collected } else { Err(exceed(Exceeded::Memory)) }
}

/// Ends the script.
#[cold]
pub(super) fn exceed(what: Exceeded) -> Error {
    METER.with_borrow_mut(|meter| meter.exceeded = meter.exceeded.or(Some(what)));
    Error::runtime("limit exceeded")
}

/// The error of a script that has exceeded a limit.
pub(super) fn error() -> Option<String> {
    METER.with_borrow(|Meter { budget, exceeded, .. }| {
        let limit = match (*exceeded)? {
            Exceeded::Memory => format!("{} bytes of memory", budget.memory_max),
            Exceeded::Steps => format!("{} instructions", budget.most.steps),
            Exceeded::Time => format!("{} ms of processor time", budget.most.micros / 1000),
        };
        Some(format!("ERR the script exceeded the limit of {limit}; nothing written"))
    })
}

pub(super) fn text_max() -> usize {
    METER.with_borrow(|meter| meter.budget.text_max)
}

/// If not, the next check ends the script.
pub(super) fn has_steps() -> bool {
    METER.with_borrow(|Meter { budget, unchecked, .. }| {
        budget.used.steps - budget.before.steps + *unchecked as u64 <= budget.most.steps
    })
}
