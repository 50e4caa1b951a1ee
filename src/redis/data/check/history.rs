//! The operations of clients on one key, with the times at which each started and ended.
//!
//! The search relies on these rules:
//!
//! - An operation precedes another if it ended *before* the other started. If one ends at the time when the other
//!   starts, they overlap, because the clock can't tell which was first.
//! - `end: None` is for every operation whose result the client does not know: no reply, a broken connection, or
//!   INDOUBT. Such an operation takes effect at most once, at any time from its start on, or never.
//! - An operation that certainly had no effect is left out. If its value is read anyway, that counts as reading a value
//!   that nobody wrote.
//! - The key does not exist before the first operation.
//! - If two operations of one client both ended, the one that was recorded first took effect first.

use std::fmt;

use super::model::Model;

#[derive(Clone, Debug)]
pub struct Operation<M: Model> {
    /// When the request was sent.
    pub start: u64,
    /// When the reply arrived. `None` if the request is pending or will never be answered.
    pub end: Option<u64>,
    pub op: M::Op,
    /// The reply. `None` if there was none, or if it does not matter.
    pub outcome: Option<M::Outcome>,
    /// The client, if its pipelined requests take effect in the order in which it sent them. The operations of one
    /// client are recorded in that order.
    pub client: Option<usize>,
}

impl<M: Model> fmt::Display for Operation<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}", self.op)?;
        if let Some(outcome) = &self.outcome {
            write!(f, " -> {outcome}")?;
        }
        match self.end {
            None => write!(f, "\" ({}.., pending)", self.start),
            Some(end) => write!(f, "\" ({}..{end})", self.start),
        }
    }
}

/// The operations of one key, in any order.
#[derive(Clone, Debug)]
pub struct History<M: Model> {
    operations: Vec<Operation<M>>,
}

impl<M: Model> Default for History<M> {
    fn default() -> Self {
        Self { operations: Vec::new() }
    }
}

impl<M: Model> History<M> {
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an operation. A [`Violation`](super::Violation) names it by its position.
    ///
    /// # Panics
    /// If the operation ends before it starts.
    pub fn push(&mut self, operation: Operation<M>) {
        assert!(
            operation.end.is_none_or(|end| operation.start <= end),
            "{operation} runs backward"
        );
        self.operations.push(operation);
    }

    pub fn operations(&self) -> &[Operation<M>] {
        &self.operations
    }
}
