//! The meter of a search, which pauses it between its steps so that the node can serve other clients.
//!
//! Every loop over documents, terms or rows must count its steps here. Code that takes a plain [`Meter`] never pauses,
//! so it may work on only one document or row.

use std::{cell::Cell, cmp::Ordering, fmt, ops::Deref};

use base::meter::{Exceeded, Meter};

pub struct PausingMeter<'a> {
    meter: &'a Meter,
    pause: &'a dyn Fn(),
    interval: u64,
    /// The steps of `meter` at which `pause` is called next.
    due: Cell<u64>,
}

impl<'a> PausingMeter<'a> {
    /// Returns a meter that calls `pause` after every `interval` steps.
    pub const fn new(meter: &'a Meter, interval: u64, pause: &'a dyn Fn()) -> Self {
        Self { meter, pause, interval, due: Cell::new(meter.steps().saturating_add(interval)) }
    }

    /// Returns a meter for work that must be done in one piece.
    pub const fn never(meter: &'a Meter) -> Self {
        Self::new(meter, u64::MAX, &|| ())
    }

    /// Like [`Meter::spend`].
    #[inline]
    pub(crate) fn spend(&self, steps: usize) -> Result<(), Exceeded> {
        self.meter.spend(steps)?;
        if self.meter.steps() >= self.due.get() { self.pause() } else { Ok(()) }
    }

    /// Counts steps in code that can't stop. The next call of [`PausingMeter::spend`] fails if a limit is exceeded.
    #[inline]
    pub(crate) fn count(&self, steps: usize) {
        _ = self.spend(steps);
    }

    /// Sorts a list, and keeps equal items in their order.
    pub(crate) fn sort<T>(&self, items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
        items.sort_by(|a, b| {
            self.count(1);
            compare(a, b)
        });
    }

    /// Drops items one by one.
    pub(crate) fn free<T>(&self, items: impl IntoIterator<Item = T>) {
        items.into_iter().for_each(|_| self.count(4));
    }

    #[cold]
    fn pause(&self) -> Result<(), Exceeded> {
        self.due.set(self.meter.steps().saturating_add(self.interval));
        (self.pause)();
        self.meter.result()
    }
}

impl Deref for PausingMeter<'_> {
    type Target = Meter;

    #[inline]
    fn deref(&self) -> &Meter {
        self.meter
    }
}

impl fmt::Debug for PausingMeter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.meter.fmt(f)
    }
}
