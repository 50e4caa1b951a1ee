//! Checks whether what the clients of a key saw is linearizable.
//!
//! That means (Herlihy and Wing, "Linearizability: a correctness condition for concurrent objects",
//! TOPLAS 1990): each operation can be given a moment between its start and its end at which it
//! takes effect, so that all answers are those of a single copy. A store is linearizable if each of
//! its keys is, so a [`History`] has the operations of one key, or of a group of keys that
//! transactions use together.
//!
//! [`search`] looks for such an order, for any [`Model`]. That takes exponential time at worst, so
//! it has a [`Budget`] and may answer [`Verdict::Unknown`]. Its tests compare it with the
//! definition. [`cell`] models the operations on one key, [`group`] those on a group, and [`keys`]
//! judges the operations on many of both.

pub mod cell;
pub mod group;
pub mod history;
pub mod keys;
pub mod model;
pub mod search;

pub use history::{History, Operation};
pub use model::Model;
pub use search::{Budget, Verdict, Violation};

#[cfg(test)]
mod tests;
