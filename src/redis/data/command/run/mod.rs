//! The commands on strings, keys and databases: one function each, with the replies and errors of Redis.
//!
//! A function validates its arguments before it changes data or writes a reply. The command table has already checked
//! their number.

pub(super) mod bits;
pub(crate) mod databases;
pub(super) mod expiry;
pub(super) mod increx;
pub(crate) mod keys;
pub(crate) mod other;
pub(super) mod strings;

pub(super) mod words;
