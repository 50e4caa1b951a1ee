//! What a member stores: entries, its promise, and what stands for the entries that a snapshot replaces.

use std::{fmt, sync::Arc};

use crate::bytes::{Bytes, join};
use base::{members::Map, record::NodeId};

/// A term has at most one leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// The number of an entry. The first one is 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(pub u64);

impl Index {
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    #[must_use]
    pub const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// Names one entry, and with it all entries before. Of two logs the one whose last position is greater is more up
/// to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    pub term: Term,
    pub index: Index,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index.0, self.term.0)
    }
}

/// Cheap to copy.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    pub term: Term,
    pub payload: Payload,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Payload {
    /// Bytes of the owner: a whole proposal, or the end of one that began in the pieces before this entry.
    Data(Bytes),
    /// A part of a large proposal, other than the last. Pieces that no `Data` of their term follows are void.
    Piece(Bytes),
    /// The first entry of a leader. Its commit also commits all that earlier leaders left.
    Empty,
    /// The members from this entry on, whether or not it is committed.
    Map(Arc<Map>),
    /// When this is committed, the member's [`Mark`] goes (L10).
    Name { member: NodeId, incarnation: u64 },
}

impl Entry {
    #[must_use]
    pub const fn is_piece(&self) -> bool {
        matches!(self.payload, Payload::Piece(_))
    }

    /// About the bytes of memory that it takes.
    #[must_use]
    pub fn size(&self) -> u64 {
        const OVERHEAD: u64 = 96;
        match &self.payload {
            Payload::Data(bytes) | Payload::Piece(bytes) => OVERHEAD + bytes.own().len() as u64,
            Payload::Empty | Payload::Map(_) | Payload::Name { .. } => OVERHEAD,
        }
    }
}

/// Says that a member may have lost entries that it acknowledged, or votes that it gave.
///
/// Raft assumes that this never happens. So a marked member counts for no quorum until the others have committed an
/// entry that names it (L10), except in a set of two voters (L11). If too many are marked for that, all members
/// together can elect the one with the most up-to-date log: a *disaster recovery start* (L12).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mark {
    #[default]
    None,
    /// It lacks at most what it had not synced. Such members need no operator for a disaster recovery start.
    Tail,
    /// It may lack anything.
    Lost,
    /// The same, and an operator accepts a disaster recovery start.
    Accepted,
}

/// What must be synced before any other member hears of it (L1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Promise {
    pub term: Term,
    /// For whom this member has voted in that term.
    pub vote: Option<NodeId>,
    pub mark: Mark,
}

/// What Raft needs of the entries that a snapshot replaces.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Snapshot {
    pub last: Position,
    /// The members after that entry.
    pub map: Arc<Map>,
}

/// What goes to the disk. A start replays the records in the order in which they were written.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// This entry is committed.
    Commit(Position),
    /// Replaces all entries after `previous`.
    Entry {
        previous: Position,
        entry: Entry,
    },
    Promise(Promise),
    /// Replaces the whole log.
    Snapshot(Snapshot),
}

impl Entry {
    /// If this entry ends a proposal that began in pieces, moves all its parts into one allocation. `before` are the
    /// entries before this one, the newest first.
    #[inline]
    pub fn join_pieces<'a>(&mut self, before: impl Iterator<Item = &'a mut Self>) {
        let term = self.term;
        let Payload::Data(last) = &mut self.payload else { return };
        let pieces = before.map_while(|entry| match &mut entry.payload {
            Payload::Piece(bytes) if entry.term == term => Some(bytes),
            _ => None,
        });
        let mut parts: Vec<&mut Bytes> = pieces.collect();
        // At the leader the parts were never apart.
        if parts.iter().all(|piece| Arc::ptr_eq(piece.whole(), last.whole())) {
            return;
        }
        parts.reverse();
        parts.push(last);
        join(&mut parts);
    }
}
