//! The containers of an index. They know nothing of schemas and queries.
//!
//! All grow and shrink in small pieces, so that no change has to copy or rehash a whole container.

pub(crate) mod column;
pub(crate) mod dictionary;
pub(crate) mod paged;
pub(crate) mod postings;
pub(crate) mod sorted;
pub(crate) mod varint;
