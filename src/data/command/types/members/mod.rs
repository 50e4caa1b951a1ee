//! What sets and hashes share. A field of a hash is a member that has a value.
//!
//! ```text
//!   hash of the member, u32 big-endian    only in the large layout
//!   size of the member, varint            only in a hash
//!   member
//!   value                                 only in a hash
//! ```
//!
//! | layout | head | order of the elements | a member is found by |
//! |---|---|---|---|
//! | small hash | no seed | as they were added | a scan |
//! | small set | no seed | integers by value, then the others as they were added | a search or a scan |
//! | large | seed | that of their bytes, and so of their hashes | a search |
//!
//! A collection that outgrows the small layout is written anew, once. It never goes back.

mod layout;
mod read;
mod write;

pub(super) use layout::Members;
pub(super) use read::{all, card, random, random_one, scan};
pub(super) use write::{build, distinct, put, remove, remove_ranks};
