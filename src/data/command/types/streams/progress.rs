//! How far a group has come, in entries: `entries-read` and `lag`, by the rules of Redis 7.2.
//!
//! A stream counts the entries that were ever added, but does not number them. So the count up to an id is known only
//! at the two ends of the stream, or by counting along from there while no entry ahead has been deleted.

use super::{id::Id, layout::Group};

#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) len: u64,
    pub(super) added: u64,
    /// That of the first entry; 0-0 without one.
    pub(super) first_id: Id,
    pub(super) last_id: Id,
    pub(super) max_deleted_id: Id,
}

impl Summary {
    /// How many entries the group has yet to deliver, if that is known.
    pub(super) fn lag(self, group: Group) -> Option<i64> {
        let counted = group.entries_read.filter(|_| self.added > 0 && !self.has_gap(group.last_id));
        let read = counted.or_else(|| self.added_up_to(group.last_id))?;
        Some(self.added.wrapping_sub(read) as i64)
    }

    /// The group after it has delivered its next entry.
    pub(super) fn advance(self, group: Group, id: Id) -> Group {
        let counted = group.entries_read.filter(|_| !self.has_gap(id));
        let entries_read =
            counted.map(|read| read.saturating_add(1)).or_else(|| self.added_up_to(id));
        Group { last_id: id, entries_read, ..group }
    }

    /// Whether XDEL may have left a gap between the entries, at this id or behind it.
    fn has_gap(self, from: Id) -> bool {
        self.len > 0 && self.max_deleted_id >= from.max(self.first_id)
    }

    fn added_up_to(self, id: Id) -> Option<u64> {
        if self.added == 0 || id == self.last_id || (self.len == 0 && id < self.last_id) {
            return Some(self.added);
        }
        (self.len > 0 && id <= self.first_id && !self.has_gap(Id::MIN))
            .then(|| self.added - self.len + u64::from(id == self.first_id))
    }
}
