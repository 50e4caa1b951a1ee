//! What a [part](super::parts) says about the position of the log, for code that copies parts without applying them.

use super::parts::{Part, position_of_backup};
use raft::{Position, Record};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outline {
    /// The log continues from the backup.
    Adopted,
    /// A backup begins. Once adopted, it counts as a log up to this position.
    Backup(Position),
    /// A snapshot of the entries up to this position begins.
    Begin(Position),
    Commit(Position),
    /// The snapshot or backup ends, and should have had this many [`Outline::Keys`].
    End {
        parts: u64,
    },
    Entry {
        previous: Position,
        at: Position,
    },
    Keys,
    Other,
}

impl Outline {
    /// Returns `None` if the part can't be decoded, or is one that no log contains.
    #[must_use]
    pub fn of(part: &[u8]) -> Option<Self> {
        Some(match Part::decode(part)? {
            Part::Adopted => Self::Adopted,
            Part::Backup(version) => Self::Backup(position_of_backup(version)),
            Part::Begin(head) => Self::Begin(head.snapshot.last),
            Part::End { parts } => Self::End { parts },
            Part::Keys(_) | Part::Piece(_) => Self::Keys,
            Part::Numbers { .. } | Part::Raft(Record::Promise(_)) => Self::Other,
            Part::Raft(Record::Commit(at)) => Self::Commit(at),
            Part::Raft(Record::Entry { previous, entry }) => Self::Entry {
                previous,
                at: Position { term: entry.term, index: previous.index.next() },
            },
            Part::Raft(Record::Snapshot(_)) => return None,
        })
    }
}
