//! Operations on one key of a weaker database: the request ([`Op`]) and its result ([`Answer`]). An operation reads,
//! sets or deletes. The caller handles versions, databases and waiting.
//!
//! The commands of the strong databases reuse the reads, the options, and the arithmetic on times, numbers and bits.

#![deny(clippy::indexing_slicing)]

mod action;
mod answer;
mod apply;
mod bits;
mod decimal;
pub(super) mod errors;
mod expiry;
mod held;
mod long;
mod lookup;
mod number;
mod options;

pub use action::{Action, KeptOp, Op};
pub use answer::Answer;
pub use held::Held;
pub use lookup::Absence;
pub use options::{Condition, Expiry, Refusal, SetReply, TimeForm, Unit};
pub(super) use {
    bits::mask,
    expiry::{End, time_to_live},
    number::{Float, float_sum, is_float},
    options::When,
};

#[cfg(test)]
mod tests;
