//! The reasons why this node closes a link to a peer, and their text in log messages.

use std::fmt;

use crate::{peers::repair::Unexpected, replica::Refused, wire::FrameError};
use cluster::IdentityError;

/// An error returned by a frame handler, which closes the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hangup {
    /// The stream did not continue at the next position.
    Gap { cursor: u64, pos: u64 },
    /// The peer's configuration or identity belongs to another cluster.
    Foreign,
    /// The bytes are not a valid frame.
    Malformed(FrameError),
    /// The peer's cluster has formed without this node's restored directory.
    NotRestored,
    /// A record or flush is invalid.
    Refused(Refused),
    /// A message about the strong databases is refused, for this reason.
    Strong(&'static str),
    /// The frame is not allowed at this point, or its content is malformed.
    Unexpected,
}

impl fmt::Display for Hangup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gap { cursor, pos } => {
                write!(f, "its stream continues at {pos} instead of {cursor}")
            }
            Self::Foreign => {
                write!(f, "it is of another cluster that was founded at the same addresses")
            }
            Self::Malformed(error) => write!(f, "{error}"),
            Self::NotRestored => {
                write!(f, "this node has a restored backup, and it has other data")
            }
            Self::Refused(Refused::Ahead) => write!(f, "a version is later than any clock shows"),
            Self::Refused(Refused::Malformed(error)) => write!(f, "{error}"),
            Self::Refused(Refused::Strong) => {
                write!(f, "its stream has a record of database 0")
            }
            Self::Refused(Refused::Contests) => {
                write!(
                    f,
                    "its stream has an old write of database 1, which only a repair pass may bring"
                )
            }
            Self::Strong(why) => f.write_str(why),
            Self::Unexpected => write!(f, "a message was malformed or out of place"),
        }
    }
}

impl From<Unexpected> for Hangup {
    fn from(_: Unexpected) -> Self {
        Self::Unexpected
    }
}

impl From<IdentityError> for Hangup {
    fn from(error: IdentityError) -> Self {
        match error {
            IdentityError::Foreign => Self::Foreign,
            IdentityError::Malformed => Self::Unexpected,
        }
    }
}

impl From<Refused> for Hangup {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}
