//! The crate `strong`, with the earlier names of the types that parts of the node still use.

pub(crate) use ::strong::OriginId;
pub use ::strong::*;
