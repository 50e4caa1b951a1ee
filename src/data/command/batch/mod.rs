//! Atomic batches: operations on several keys that take effect together or not at all.
//!
//! [`Batch::apply`] is pure, like [`super::op::Op::apply`]: it gets the held records and returns those to
//! write. Slots, leaders and waiting are the caller's business.

mod apply;
mod call;
mod codec;
mod declared;

pub use apply::{
    Applied, BATCH_RECORDS_MAX, Interpreter, Keyspace, LastVersions, ScriptResult, Written,
};
pub use call::{Call, EncodedCall, Words};
pub use codec::{BATCH_SIZE_MAX, Batch, Builder, How, Step, Work, push_pair, watched};
pub use declared::Declared;

#[cfg(test)]
mod tests;
