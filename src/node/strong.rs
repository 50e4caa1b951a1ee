//! The crate `strong`, with the earlier names that parts of the node still use.

pub use ::strong::*;
