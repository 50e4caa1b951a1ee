//! The errors of this crate. Their texts have no error code, and quote none of the input.

use std::fmt;

use base::meter::Exceeded;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// A limit was exceeded. `what` is the limited quantity.
    Limit { what: &'static str, limit: usize },
    /// The meter of the caller has stopped the work. That has an error of its own.
    Meter(Exceeded),
    /// An invalid path. `position` counts bytes from 0.
    Path { expected: &'static str, position: usize },
    /// Invalid JSON text. `problem` has the wording of Redis.
    Text { problem: &'static str, line: u32, column: u32 },
}

impl Error {
    /// Fails if `amount` exceeds `limit`.
    #[inline]
    pub(crate) const fn check(what: &'static str, amount: usize, limit: usize) -> Result<(), Self> {
        if amount > limit { Err(Self::Limit { what, limit }) } else { Ok(()) }
    }

    /// Fails if a document of `size` bytes exceeds `limit`.
    #[inline]
    pub(crate) const fn check_size(size: usize, limit: usize) -> Result<(), Self> {
        Self::check("size of the document in bytes", size, limit)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Limit { what, limit } => write!(f, "the {what} exceeds the limit of {limit}"),
            Self::Meter(_) => f.write_str("the path needs too many steps or too much memory"),
            Self::Path { expected, position } => {
                write!(f, "Error occurred on position {position} of the path, expected {expected}")
            }
            Self::Text { problem, line, column } => {
                write!(f, "{problem} at line {line} column {column}")
            }
        }
    }
}

impl From<Exceeded> for Error {
    fn from(exceeded: Exceeded) -> Self {
        Self::Meter(exceeded)
    }
}

impl std::error::Error for Error {}
