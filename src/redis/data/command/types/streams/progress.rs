//! The progress of a consumer group, counted in entries: `entries-read` and `lag`, by the rules of Redis 8.
//!
//! A stream counts the entries that were ever added, but does not number them. So the count up to an ID is known only
//! at the two ends of the stream, or by counting on from there as long as no later entry has been deleted or trimmed.

use super::{id::Id, layout::Group};

/// The counts of added and read entries stop here, because replies and RDB files hold them as signed numbers.
pub(super) const COUNT_MAX: u64 = i64::MAX as u64;

#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) len: u64,
    pub(super) added: u64,
    /// The ID of the first entry, or 0-0 if there is none.
    pub(super) first_id: Id,
    pub(super) last_id: Id,
    pub(super) max_deleted_id: Id,
}

impl Summary {
    /// How many entries the group has yet to deliver, if that is known.
    pub(super) fn lag(self, group: Group) -> Option<i64> {
        if self.len == 0 || group.last_id.max(self.max_deleted_id) < self.first_id {
            return Some(self.len as i64);
        }
        let read = self.usable_count(group).or_else(|| self.added_up_to(group.last_id))?;
        Some(self.added.wrapping_sub(read) as i64)
    }

    /// Returns the state of `group` after it has delivered its next entry, `id`.
    pub(super) fn advance(self, group: Group, id: Id) -> Group {
        let counted = self.usable_count(group).map(|read| read.saturating_add(1).min(COUNT_MAX));
        Group { last_id: id, entries_read: counted.or_else(|| self.added_up_to(id)), ..group }
    }

    /// Limits an `entries-read` to the number of entries that were ever added. Redis 8.10 and later refuse to load a
    /// stream with a greater one.
    pub(super) fn capped(self, entries_read: Option<u64>) -> Option<u64> {
        entries_read.map(|read| read.min(self.added))
    }

    /// The group's `entries-read`, unless entries that it has not delivered may have been trimmed or deleted.
    pub(super) fn usable_count(self, group: Group) -> Option<u64> {
        let has_gap = self.max_deleted_id != Id::MIN && self.max_deleted_id >= group.last_id;
        group.entries_read.filter(|_| group.last_id >= self.first_id && !has_gap)
    }

    /// Returns the number of entries added up to `id`, if that is known without a group's count. The stream must have
    /// entries.
    fn added_up_to(self, id: Id) -> Option<u64> {
        if id == self.last_id {
            return Some(self.added);
        }
        (id == self.first_id && self.max_deleted_id < self.first_id)
            .then(|| self.added - self.len + 1)
    }
}
