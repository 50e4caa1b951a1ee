//! The budget of one slice of indexing, in steps. A step takes 10 to 30 ns.
//!
//! A budget decides only when indexing pauses, and never what an index contains. It is checked between small pieces of
//! work. A JSON path and a FILTER are evaluated in one piece, so they can overrun it, up to their own limits.

use base::meter::Meter;

#[derive(Clone, Copy, Debug)]
pub struct Work {
    /// The steps of all work but removals. A removal was paid for by its insertion, so only `total_max` limits it.
    paid: usize,
    paid_max: usize,
    total: usize,
    total_max: usize,
    /// The bytes that a path or a FILTER may use while it is evaluated.
    scratch_max: usize,
}

impl Work {
    /// Returns a budget of `steps`. With the removal of old documents, it may take `total_max` steps.
    #[must_use]
    pub const fn new(steps: usize, total_max: usize) -> Self {
        Self { paid: 0, paid_max: steps, total: 0, total_max, scratch_max: usize::MAX }
    }

    #[must_use]
    pub const fn is_spent(&self) -> bool {
        self.paid >= self.paid_max || self.total >= self.total_max
    }

    /// Returns the steps that were taken, without those of removals.
    #[must_use]
    pub const fn paid(&self) -> usize {
        self.paid
    }

    #[must_use]
    pub const fn total(&self) -> usize {
        self.total
    }

    /// Returns by how many steps the budget is exceeded.
    #[must_use]
    pub fn overrun(&self) -> usize {
        self.paid.saturating_sub(self.paid_max).max(self.total.saturating_sub(self.total_max))
    }

    pub const fn spend(&mut self, steps: usize) {
        self.paid = self.paid.saturating_add(steps);
        self.spend_on_removal(steps);
    }

    /// Counts the steps that it took to resume a document, and allows at least as many again. Resuming then takes at
    /// most half of the time, however small the slices are.
    pub fn spend_on_resuming(&mut self, steps: usize) {
        self.spend(steps);
        self.paid_max = self.paid_max.max(self.paid.saturating_add(steps + 1));
        self.total_max = self.total_max.max(self.total.saturating_add(steps + 1));
    }

    pub const fn set_scratch_max(&mut self, size: usize) {
        self.scratch_max = size;
    }

    /// Returns the steps that are left.
    pub(crate) const fn left(&self) -> usize {
        self.paid_max.saturating_sub(self.paid)
    }

    /// Lets `evaluate` take at most `steps_max` steps in one piece, and counts them.
    pub(crate) fn metered<T>(&mut self, steps_max: u64, evaluate: impl FnOnce(&Meter) -> T) -> T {
        let meter = Meter::of_steps(steps_max).with_size_max(self.scratch_max);
        let result = evaluate(&meter);
        self.spend(meter.steps() as usize);
        result
    }

    pub(crate) const fn spend_on_removal(&mut self, steps: usize) {
        self.total = self.total.saturating_add(steps);
    }
}
