//! The reasons that a node reports for not voting after a data loss.

/// Why a node does not vote. The numbers are those of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum NotVoting {
    /// The node's data was damaged and repaired.
    Damaged = 1,
    /// The cluster is already bootstrapped, and the node has none of its data.
    Empty = 2,
    /// A power failure may have lost what was written after the last sync.
    UnsyncedTail = 3,
    /// An operator has requested a disaster recovery start.
    Requested = 4,
    /// The node's data comes from a backup, and predates the bootstrap of the cluster.
    Restored = 5,
}

impl NotVoting {
    pub(crate) fn of(number: u8) -> Option<Self> {
        let all = [Self::Damaged, Self::Empty, Self::UnsyncedTail, Self::Requested, Self::Restored];
        all.into_iter().find(|why| *why as u8 == number)
    }
}
