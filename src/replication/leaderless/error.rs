//! What can be wrong with a peer's frame. The node closes the link on which such a frame has arrived.

use std::fmt;

use base::record::RecordError;

/// Why a peer's record is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// The record's version is later than any possible clock reading.
    Ahead,
    Malformed(RecordError),
    /// The record belongs to database 0, whose writes go through the Raft log.
    Strong,
    /// The record is an old write of the quorum database, which a horizon that is being agreed on or caught up with may
    /// reject.
    Contests,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerError {
    /// The stream did not continue at the next position.
    Gap { cursor: u64, pos: u64 },
    /// A record or flush is invalid.
    Refused(Refused),
    /// The frame is not allowed at this point, or its content is malformed.
    Unexpected,
}

impl From<Refused> for PeerError {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}

impl fmt::Display for PeerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gap { cursor, pos } => {
                return write!(f, "its stream continues at {pos} instead of {cursor}");
            }
            Self::Refused(Refused::Malformed(error)) => return error.fmt(f),
            Self::Refused(Refused::Ahead) => "a version is later than any clock shows",
            Self::Refused(Refused::Strong) => "its stream has a record of database 0",
            Self::Refused(Refused::Contests) => {
                "its stream has an old write to the quorum level, which only a repair pass may bring"
            }
            Self::Unexpected => "a message was malformed or out of place",
        })
    }
}
