//! What nodes send to each other. This crate knows the layout of a message, but not what it means, and does no I/O.
//!
//! | module | what it owns |
//! |---|---|
//! | [`messages!`], [`codec!`] | the tables from which the type and the codec of every message are derived |
//! | [`encoding`] | the encodings of fields |
//! | [`golden`] | the test that keeps the bytes of a message from changing |
//! | [`wire`] | the frames between members, and the versions of the protocol |

pub mod encoding;
pub mod golden;
mod table;
pub mod wire;
