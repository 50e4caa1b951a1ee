//! The recipient of the result of an operation of a weaker database.

use base::time::Instant;
use driver::LinkId;
use leaderless::Requester;
use strong::Ticket;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReplyTo {
    /// A client of this node. `ticket` is the position among its replies.
    Client { link: LinkId, ticket: Ticket },
    /// The eviction of the key with this hash, which frees `size` bytes in the quorum database. If `volatile`, it
    /// deletes only a value with an expiry.
    Eviction { key_hash: u64, size: u32, volatile: bool },
    /// A task that this node hosts for another shard. Its write must not be assigned a version at or after
    /// `until`.
    ServedPart { part: u32, index: u16, until: Instant },
    /// One part of a request on several keys.
    Part { fan_out: u64, index: u32 },
}

impl Requester for ReplyTo {
    fn deletes_only_volatile(&self) -> bool {
        matches!(self, Self::Eviction { volatile: true, .. })
    }

    fn deadline(&self) -> Option<Instant> {
        if let Self::ServedPart { until, .. } = self { Some(*until) } else { None }
    }
}
