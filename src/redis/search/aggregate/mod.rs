//! The steps of FT.AGGREGATE. They work on rows, and know nothing of indexes.
//!
//! A shard runs the leading APPLY and FILTER steps, and its share of the GROUPBY or SORTBY that follows them.
//! The node that merges the parts runs the rest.

pub(crate) mod expression;
pub(crate) mod groups;
pub(crate) mod reducer;
pub(crate) mod steps;

mod functions;
