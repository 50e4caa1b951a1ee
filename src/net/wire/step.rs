//! What [`Frame::next`] finds at the front of a buffer.

use std::fmt;

use super::Frame;

#[derive(Debug, PartialEq, Eq)]
pub enum FrameStep<'a> {
    /// A frame of `consumed` bytes.
    Complete {
        frame: Frame<'a>,
        consumed: usize,
    },
    /// The buffer must contain at least `need` bytes before the frame can be read.
    Incomplete {
        need: usize,
    },
    Broken(FrameError),
}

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
