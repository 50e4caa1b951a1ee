//! The id of a guest: a node that has a link to a shard's leader, to relay requests to it.

use super::receipts::GUEST;
use crate::strong::notes::Tag;

/// A random id that identifies one incarnation of a node across all shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Guest(pub(crate) u64);

impl Guest {
    pub(super) const fn tag(self, number: u64) -> Tag {
        Tag { member: GUEST, incarnation: self.0, number }
    }
}
