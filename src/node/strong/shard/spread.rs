//! Where a write is for certain once its shard has acknowledged it. WAIT knows no more of one that was relayed.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Spread {
    /// At a majority: one member, and so many others.
    pub(crate) others: u8,
    /// They have it on their disks.
    pub(crate) is_synced: bool,
}

impl Spread {
    /// What holds for the writes of both.
    pub(super) fn least(self, other: Self) -> Self {
        Self { others: self.others.min(other.others), is_synced: self.is_synced && other.is_synced }
    }
}
