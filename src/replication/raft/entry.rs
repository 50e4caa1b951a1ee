//! What a member stores: log entries, its term and vote (`Promise`), and the metadata of a snapshot.

use std::{
    fmt,
    hash::{Hash, Hasher},
    sync::Arc,
};

use crate::bytes::{Bytes, join};
use base::{members::Configuration, record::NodeId, time::Millis};

/// A Raft term. Each term has at most one leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// Tells apart the leaders of one term. It is [`TermId::UNKNOWN`] if the leader ran an earlier release, or began with
/// the configuration of a rescue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermId(pub u64);

impl TermId {
    pub const UNKNOWN: Self = Self(0);

    /// An incarnation leads a term at most once, because it remembers that until it ends.
    pub(crate) const fn of(leader: NodeId, incarnation: u64) -> Self {
        Self(incarnation << u16::BITS | leader.0 as u64)
    }

    pub(crate) fn differs_from(self, other: Self) -> bool {
        self != other && self != Self::UNKNOWN && other != Self::UNKNOWN
    }
}

/// Hashes nothing, because no disk of the exhaustive searches forgets unnoticed.
impl Hash for TermId {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The index of a log entry. The first entry has index 1.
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

/// Identifies one entry, and with it all entries before it. Of two logs, the one whose last position is greater is more
/// up to date.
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

/// A log entry. Cloning it is cheap.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    pub term: Term,
    pub payload: Payload,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Payload {
    /// Application data: a whole proposal, or the last part of one that began in the pieces before this entry.
    Data(Bytes),
    /// A part of a large proposal, other than the last. Pieces are ignored unless a `Data` entry of their term follows.
    Piece(Bytes),
    /// The no-op entry with which a leader starts its term. Committing it also commits all entries of earlier terms.
    Start(TermId),
    /// A new configuration. It takes effect when it is appended, whether or not it is committed.
    Configuration(Arc<Configuration>),
    /// Ends the recovery of this incarnation of a member: its [`DataLoss`] is removed once this entry is committed
    /// (L10).
    Name { member: NodeId, incarnation: u64 },
}

impl Entry {
    #[must_use]
    pub const fn is_piece(&self) -> bool {
        matches!(self.payload, Payload::Piece(_))
    }

    /// Returns the approximate bytes of memory that the entry takes.
    #[must_use]
    pub fn size(&self) -> u64 {
        const OVERHEAD: u64 = 96;
        match &self.payload {
            Payload::Data(bytes) | Payload::Piece(bytes) => OVERHEAD + bytes.own().len() as u64,
            Payload::Start(_) | Payload::Configuration(_) | Payload::Name { .. } => OVERHEAD,
        }
    }
}

/// Whether a member is recovering: it may have lost entries that it acknowledged, or votes that it cast.
///
/// Raft assumes that this never happens. So a recovering member counts for no quorum until the others have committed a
/// `Payload::Name` entry for it (L10), except in a set of two voters (L11). If too many members are recovering for
/// that, all members together can elect the one with the most up-to-date log: a *disaster recovery start* (L12).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DataLoss {
    #[default]
    None,
    /// The member may lack the end of the log, but some voter has every committed entry that was synced. A disaster
    /// recovery start needs no consent while no voter is `Lost` (L27).
    Tail,
    /// The member may have lost anything.
    Lost,
    /// Like `Lost`, and an operator has accepted a disaster recovery start.
    Accepted,
}

impl DataLoss {
    /// Whether the member has agreed to a disaster recovery start, and waits for its election.
    #[must_use]
    pub const fn awaits_election(self) -> bool {
        matches!(self, Self::Tail | Self::Accepted)
    }
}

/// A member's persistent state apart from its log. It must be synced before any message reveals it (L1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Promise {
    pub term: Term,
    /// The candidate for which this member has voted in `term`.
    pub vote: Option<NodeId>,
    pub data_loss: DataLoss,
    /// The duration of the longest promise to a leader that may still be in force. After a restart, the member stays
    /// out of elections for this long (L17).
    pub lease: Millis,
}

/// The metadata that Raft needs about the entries that a snapshot replaces.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Snapshot {
    pub last: Position,
    /// The configuration in force at `last`.
    pub configuration: Arc<Configuration>,
}

/// A record on the disk. At startup the records are replayed in the order in which they were written.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The log is committed up to this entry.
    Commit(Position),
    /// Appends an entry after `previous`, and removes any entries that followed `previous`.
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
        // At the leader the parts already share one allocation.
        if parts.iter().all(|piece| Arc::ptr_eq(piece.whole(), last.whole())) {
            return;
        }
        parts.reverse();
        parts.push(last);
        join(&mut parts);
    }
}
