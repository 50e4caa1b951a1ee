//! The query language: from the text of a query to a tree whose fields and parameters are resolved.
//!
//! As in Redis Stack 7.4, a condition on an unknown field, or on a field of another type, matches nothing.

pub(crate) mod parser;
pub(crate) mod tree;

mod conditions;
mod scanner;
mod vector;
