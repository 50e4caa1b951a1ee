//! The second backing of a [`Tx`](super::Tx): a weaker database.

use crate::command::{
    op::{Action, Answer, Expiry, Held, Op},
    usage::{Estimate, Measure},
};
use base::record::Version;

/// Performs the operations of a command on a weaker database.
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

pub(crate) struct RecordAccess<'a> {
    pub(in crate::tx) records: &'a mut dyn Records,
    pub(in crate::tx) performed: &'a mut Performed,
}

impl RecordAccess<'_> {
    #[inline(never)]
    pub(crate) fn perform(&mut self, op: &Op<'_>) -> Answer<'_> {
        let answer = self.records.perform(op);
        self.performed.operations += 1;
        if let Answer::Error(error) = &answer {
            self.performed.errors.push(error.to_string());
        }
        answer
    }

    /// Sets a key. A relative expiry counts from when the write gets its version.
    pub(crate) fn set(&mut self, key: &[u8], value: &[u8], expiry: Expiry) {
        self.perform(&Op { key, value, action: Action::Set { expiry } });
    }

    /// Reads the value of a key. Its expiry and version are not read.
    pub(super) fn read(&mut self, key: &[u8]) -> Option<Held<'_>> {
        let value = self.perform(&Op::new(key, Action::Get)).borrowed_bulk()?;
        Some(Held { value, expires_at_ms: None, version: Version::NONE })
    }

    /// Performs an operation that answers whether its key existed.
    pub(super) fn test(&mut self, key: &[u8], action: Action) -> bool {
        self.perform(&Op::new(key, action)) == Answer::Integer(1)
    }
}
