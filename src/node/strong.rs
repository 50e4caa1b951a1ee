//! The crate `strong`, with the earlier names that parts of the node still use.

pub(crate) use ::strong::protocol18::{self as while_mixed, limits_while_mixed};
pub use ::strong::*;
