//! What nodes send to each other. This crate knows the layout of a message, but not what it means, and does no I/O.
//!
//! | module | what it owns |
//! |---|---|
//! | [`wire`] | the frames between members, and the versions of the protocol |

pub mod wire;
