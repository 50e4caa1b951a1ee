//! How widely a write is certainly replicated once its shard has acknowledged it. That is all that WAIT knows about a
//! relayed write.

net::messages! {
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub struct Replication {
        /// Size of the majority that has the write, minus one.
        pub others: u8,
        /// Whether those members have synced the write to disk.
        pub is_synced: bool,
    }
}

impl Replication {
    /// Returns the guarantee that holds for the writes of both.
    pub(crate) fn least(self, other: Self) -> Self {
        Self { others: self.others.min(other.others), is_synced: self.is_synced && other.is_synced }
    }
}
