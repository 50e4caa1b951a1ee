//! What one key does when operations come one after the other: the specification for a history.

use std::{
    fmt::{Debug, Display},
    hash::Hash,
};

/// A sequential specification. Every operation can follow every state, and gives one next state and
/// one answer.
pub trait Model: Clone + Debug {
    /// Everything that later answers depend on.
    type State: Clone + Debug + Eq + Hash;
    type Op: Clone + Debug + Display + PartialEq;
    type Outcome: Clone + Debug + Display + PartialEq;

    /// The key before any operation.
    fn initial() -> Self::State;

    /// The state after `op`, and the answer to it.
    fn step(state: &Self::State, op: &Self::Op) -> (Self::State, Self::Outcome);
}
