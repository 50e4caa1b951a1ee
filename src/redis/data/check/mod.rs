//! Checks whether what the clients of a key saw is linearizable.
//!
//! A history is linearizable (Herlihy and Wing, "Linearizability: a correctness condition for concurrent objects",
//! TOPLAS 1990) if each operation can be given a moment between its start and its end at which it takes effect, so that
//! all replies are those of a single copy of the data. A store is linearizable if each of its keys is, so a [`History`]
//! holds the operations of one key, or of a group of keys that transactions use together.
//!
//! [`search`] looks for such an order, for any [`Model`]. That takes exponential time at worst, so the search has a
//! [`Budget`] and may return [`Verdict::Unknown`]. Its tests compare it with a brute-force check of the definition.
//! [`cell`] models the operations on one key, [`group`] those on a group, and [`keys`] checks the operations on many
//! keys and groups.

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
