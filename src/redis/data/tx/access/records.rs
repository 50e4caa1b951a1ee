//! The second backing of a [`Tx`](super::Tx): database 1 or 2.

use crate::command::{
    op::{Answer, Op},
    usage::{Estimate, Measure},
};

/// Performs the operations of a command on database 1 or 2.
///
/// The operations that a request performs depend only on its arguments, never on their answers. So a node can collect
/// them in a first run, get the answers from other nodes, and run the request again to write its reply.
pub trait Records {
    /// Returns the answer to `op`. The answer to a GET must borrow its value.
    fn perform(&mut self, op: &Op<'_>) -> Answer<'_>;

    /// Returns the usage of a key, as the client's node knows it.
    ///
    /// # Errors
    /// If the eviction policy does not track the measure.
    fn estimate(&self, measure: Measure, _key: &[u8]) -> Estimate {
        measure.untracked()
    }
}

/// The operations that a command has performed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Performed {
    pub operations: usize,
    /// The errors of those that failed. If there are any, the command's reply is meaningless.
    pub errors: Vec<String>,
}

pub(in crate::tx) struct RecordAccess<'a> {
    pub(in crate::tx) records: &'a mut dyn Records,
    pub(in crate::tx) performed: &'a mut Performed,
}
