//! What a node that has lost data says about it.

/// Why a node does not vote. The numbers are those of the peer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum NotVoting {
    /// Its data was damaged and repaired.
    Damaged = 1,
    /// It has no data of a cluster that has formed.
    Empty = 2,
    /// A power failure may have taken what was written after the last sync.
    UnsyncedTail = 3,
    /// An operator wants a disaster recovery start.
    Requested = 4,
    /// It has the data of a backup, from before the formation.
    Restored = 5,
}

impl NotVoting {
    pub(crate) fn of(number: u8) -> Option<Self> {
        let all = [Self::Damaged, Self::Empty, Self::UnsyncedTail, Self::Requested, Self::Restored];
        all.into_iter().find(|why| *why as u8 == number)
    }
}
