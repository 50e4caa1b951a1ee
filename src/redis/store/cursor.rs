//! Cursors into hash tables that change while they are read.
//!
//! A cursor is a bucket index. Records stay in their buckets until the table is rehashed, which happens when it grows,
//! shrinks or clears the markers that removals have left. A cursor then restarts that table: some records are repeated,
//! but none that was present the whole time is missed.

use super::{
    arena::Arena,
    table::{GROUP, Table},
};
use base::record::Encoded;

/// Where to continue reading a slot. Valid only for the store that returned it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct PageCursor {
    /// The table's layout (its size and rehash count) when reading started.
    layout: u64,
    next: usize,
}

impl PageCursor {
    /// Whether the cursor can be used with a table of this layout.
    pub const fn is_of(self, layout: u64) -> bool {
        self.layout == layout
    }

    /// The cursor as integers, for a peer or a client.
    pub const fn to_pair(self) -> (u64, u64) {
        (self.layout, self.next as u64)
    }

    /// The inverse of [`PageCursor::to_pair`]. Any other pair gives a cursor that restarts the table or is at its end.
    pub fn from_pair((layout, next): (u64, u64)) -> Self {
        Self { layout, next: usize::try_from(next).unwrap_or(usize::MAX) }
    }

    /// Calls `visit` for each record from this cursor on, until it returns false or the table ends. Returns the cursor
    /// after the last visited record, or `None` at the end.
    #[inline]
    pub(super) fn visit(
        self,
        table: &Table,
        arena: &Arena,
        mut visit: impl FnMut(Encoded<'_>) -> bool,
    ) -> Option<Self> {
        let mut cursor = self;
        let (buckets, layout) = (table.buckets(), table.layout());
        if cursor.layout != layout {
            cursor = Self { layout, next: 0 };
        }
        for first in (cursor.next..buckets).step_by(GROUP) {
            let group = table.group(first);
            group.clone().for_each(|(_, handle)| arena.prefetch(handle));
            for (bucket, handle) in group {
                if !visit(arena.get(handle)) {
                    return Some(Self { layout, next: bucket + 1 });
                }
            }
        }
        None
    }
}
