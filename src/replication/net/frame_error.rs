//! The errors of reading a frame or another message from a link.

use std::fmt;

/// Why bytes are not a valid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameError {
    /// The fields don't fit the kind.
    Body {
        kind: u8,
    },
    /// There is no such kind.
    Kind(u8),
    Size {
        size: usize,
        limit: usize,
    },
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Body { kind } => write!(f, "a frame of kind {kind} is malformed"),
            Self::Kind(kind) => write!(f, "there is no frame of kind {kind}"),
            Self::Size { size, limit } => {
                write!(f, "a frame of {size} bytes is longer than {limit} bytes")
            }
        }
    }
}

impl std::error::Error for FrameError {}
