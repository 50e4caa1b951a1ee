//! Operations on one key: what a client wants ([`Op`]), what that does to the held value ([`Effect`])
//! and what the client is told ([`Answer`]).
//!
//! [`Op::apply`] is pure, so any node can carry an operation out for another: operations and answers
//! have an encoding. Versions, databases and waiting are the caller's business.
//!
//! An operation whose effect is [`Effect::None`] is a read of the held value, whatever its name: a SET
//! whose condition fails shows the state of its key as a GET does.

#![deny(clippy::indexing_slicing)]

mod action;
mod answer;
mod apply;
mod bits;
mod codec;
mod decimal;
pub(super) mod errors;
mod expiry;
mod held;
mod long;
mod lookup;
mod number;

pub use action::{
    Action, BIT_OFFSET_MAX, Condition, Expiry, Op, Refusal, SetReply, TimeForm, Unit, When,
};
pub use answer::{ANSWER_SIZE_MAX, Answer};
pub use codec::OP_SIZE_MAX;
pub use held::{Effect, Held};
pub use lookup::Absence;
pub use number::is_float;
pub(super) use {
    apply::{encoding_of, references_to},
    bits::{count_bits, mask, span},
    expiry::{End, time_to_live},
    number::float_sum,
};

#[cfg(test)]
mod tests;
