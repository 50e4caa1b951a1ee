//! Adds up what a command is about to go through, so that it can be refused before it changes or answers anything.

use crate::{command::types::words::Checked, tx::Tx};
use base::limits::REPLY_SIZE_MAX;

/// Finding an element takes as long as answering so many.
pub(super) const FOUND: usize = 4;
/// The same for changing a pending entry, which is two elements.
pub(super) const CHANGED: usize = 24;
/// [`Tx::take_on`] refuses more, so counting stops there.
const ELEMENTS_MAX: usize = 12_000_000;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Work {
    elements: usize,
    bytes: usize,
}

impl Work {
    #[inline]
    pub(super) const fn add(&mut self, elements: usize, bytes: usize) {
        self.elements = self.elements.saturating_add(elements);
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Lets `weigh` add for each item, until the sum is too much.
    #[inline]
    pub(super) fn add_each<T>(
        &mut self,
        mut items: impl Iterator<Item = T>,
        mut weigh: impl FnMut(&mut Self, T),
    ) {
        while !self.is_too_much()
            && let Some(item) = items.next()
        {
            weigh(self, item);
        }
    }

    #[inline]
    pub(super) const fn is_too_much(self) -> bool {
        self.elements > ELEMENTS_MAX || self.bytes > REPLY_SIZE_MAX
    }

    /// It fails if the sum [is too much](Work::is_too_much).
    #[inline]
    pub(super) fn take_on<'a>(self, tx: &mut Tx<'_>) -> Checked<'a, ()> {
        tx.take_on(if self.is_too_much() { usize::MAX } else { self.elements }, self.bytes)
    }
}
