//! The name of a guest.

use super::receipts::GUEST;
use crate::strong::notes::Tag;

/// Names one incarnation of a node among those of all shards. It is random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Guest(pub(crate) u64);

impl Guest {
    pub(super) const fn tag(self, number: u64) -> Tag {
        Tag { member: GUEST, incarnation: self.0, number }
    }
}
