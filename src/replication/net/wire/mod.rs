//! The protocol between members, which consists of length-prefixed frames.
//!
//! ```text
//!  0  size   u32  of what follows, kind included
//!  4  kind   u8
//!  5  body   by kind: see `frames`
//! ```
//!
//! A link starts with [`PEER_BYTE`], which no client sends first, and a [`Hello`]. The side that has dialed sends its
//! stream, heartbeats and requests, and the other side only answers. Frames are read in place, so a declared size
//! allocates nothing.

#![deny(clippy::indexing_slicing)]

use base::{
    members::CONFIGURATION_SIZE_MAX,
    record::{KEY_SIZE_MAX, RECORD_SIZE_MAX},
};

mod contact;
#[macro_use]
mod frames;
mod greeting;
mod lists;

pub use contact::Contact;
pub use frames::{Frame, Hello, Watermark, Welcome};

pub use crate::frame_error::FrameError;
pub use frames::FrameStep;
pub use greeting::{Greeting, PROTOCOL, PROTOCOL_FIRST};
pub use lists::{
    applied_clocks, bit, directory_ids, incarnations, keys, offers, push_applied_clock,
    push_directory_id, push_incarnation, push_key, push_offer, push_record, push_state, records,
    set_bit, states,
};

/// The first bytes of a hello's body.
pub const MAGIC: [u8; 8] = *b"quorate\x01";
/// The first byte of a link between members. A client starts with text or `*`.
pub const PEER_BYTE: u8 = 0;
/// Bytes of a frame before its body.
pub const FRAME_HEAD: usize = 5;
/// Maximum size of a frame. The longest contains one record or offer with a long key.
pub const FRAME_SIZE_MAX: usize = RECORD_SIZE_MAX + 2 * KEY_SIZE_MAX + 1024;
/// Maximum size of a frame before the other side is identified: a hello with its list of members.
pub const HELLO_SIZE_MAX: usize = CONFIGURATION_SIZE_MAX + 2048;

/// Bytes of a [`Frame::Record`] besides the record. Also the bytes of any other stream frame up to and including `pos`.
pub const STREAM_OVERHEAD: usize = FRAME_HEAD + 8;
/// Bytes of a [`Frame::Flush`].
pub const FLUSH_SIZE: usize = STREAM_OVERHEAD + 17;
/// Flag of a [`Frame::Located`]: the key was deleted.
pub const TOMBSTONE: u8 = 1;
/// Flag of a [`Frame::Located`]: the sender does not vote, so its record does not count toward a majority.
pub const SILENT: u8 = 4;

#[cfg(test)]
mod tests;
