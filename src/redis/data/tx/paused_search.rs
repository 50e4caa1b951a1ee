//! The ticket with which a request that has stopped finds its search again.

use std::{
    cell::RefCell,
    hash::{Hash, Hasher},
};

use store::strong::{Tables, Ticket};

/// The search of a batch that has paused, with the index of its request.
#[derive(Clone, Debug, Default)]
pub struct PausedSearch(RefCell<Option<(usize, Ticket)>>);

impl PausedSearch {
    /// Whether the search of the request at `at` is still running. Returns `None` if that request has none.
    #[must_use]
    pub fn is_running(&self, at: usize, tables: &Tables) -> Option<bool> {
        let paused = self.0.borrow();
        let (_, ticket) = paused.as_ref().filter(|(own, _)| *own == at)?;
        Some(tables.indexes.searches.is_running(ticket))
    }

    pub(super) fn set(&self, at: usize, ticket: Ticket) {
        self.0.replace(Some((at, ticket)));
    }

    /// Returns the search of the request at `at`, and cancels that of any other.
    #[inline]
    pub(super) fn take(&self, at: usize) -> Option<Ticket> {
        self.0.take().filter(|(own, _)| *own == at).map(|(_, ticket)| ticket)
    }
}

impl Hash for PausedSearch {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
