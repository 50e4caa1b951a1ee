//! The specification that a history is checked against: how one key behaves when operations run one after the other.

use std::{
    fmt::{Debug, Display},
    hash::Hash,
};

/// A sequential specification. Every operation is valid in every state, and gives exactly one next state and one reply.
pub trait Model: Clone + Debug {
    /// Everything that later replies depend on.
    type State: Clone + Debug + Eq + Hash;
    type Op: Clone + Debug + Display + PartialEq;
    type Outcome: Clone + Debug + Display + PartialEq;

    /// Returns the state before any operation.
    fn initial() -> Self::State;

    /// Returns the state after `op`, and the reply to `op`.
    fn step(state: &Self::State, op: &Self::Op) -> (Self::State, Self::Outcome);
}
