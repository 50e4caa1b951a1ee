//! The elements of a collection: a sequence of byte strings.
//!
//! Every type is such a sequence, and changes only by [`Edit`]s that name ranks. So the log, undo, images and followers
//! know no type. A type that keeps its elements in the order of their bytes finds them by [`Sequence::rank_of`].
//!
//! | module | what it owns |
//! |---|---|
//! | `pack` | a few elements in one run of bytes: a small collection in its key's record, or a leaf of a tree |
//! | `leaf` | a pack with room to grow, which is copied on write |
//! | `tree` | any number of elements, in leaves |
//! | `search` | finding a place among elements that are in order |
//! | `edit` | changes of a sequence, and their encoding |
//! | `view` | reading either form |

mod edit;
mod leaf;
mod pack;
mod search;
mod tree;
mod view;

pub use edit::{Edit, Effect, Step, Steps, split_varint, write_varint};
pub(super) use edit::{INVERTED_MAX, write_push_head};
pub use pack::Pack;
pub use tree::{Pruned, Tree};
pub use view::{Elements, Sequence};

#[cfg(test)]
mod tests;
