//! The commands of the strong databases: one function each, with the replies and errors of Redis.
//!
//! A function checks its arguments before it changes or writes anything. The table has checked their number.

pub(super) mod bits;
pub(crate) mod databases;
pub(super) mod expiry;
pub(crate) mod keys;
pub(super) mod other;
pub(super) mod strings;

pub(super) mod words;
