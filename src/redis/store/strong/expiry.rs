//! Tracks where in a database's tables keys are about to expire. The deadline of a hash with expiring fields, or of
//! a stream with producers, counts as an expiry here.
//!
//! Each slot has a bound, a time before which none of its keys expires, and so does each group of buckets in a larger
//! table. A sweep reads only the groups whose bound has passed. So finding an expired key means reading a few dozen
//! records, however many keys the database or the slot has. A bound is never too late. It is too early after a key was
//! deleted or got a later expiry, until the sweep corrects it.

use crate::table::{GROUP, Table};

#[derive(Clone, Debug, Default)]
pub(super) struct ExpiryBounds {
    /// The bound of each slot, in Unix milliseconds.
    slots: Vec<u64>,
    /// The bounds of each slot's groups. Empty until a table with several groups has a key that expires.
    groups: Vec<Groups>,
    /// The slot and the group at which the sweep continues.
    next: (usize, usize),
}

/// The bounds of the groups of one table. Valid only while the table has this `layout`.
#[derive(Clone, Debug, Default)]
struct Groups {
    layout: u64,
    bounds: Box<[u64]>,
}

impl ExpiryBounds {
    pub(super) fn new(slots: u32) -> Self {
        Self { slots: vec![u64::MAX; slots as usize], ..Self::default() }
    }

    /// Notes that the record in this bucket of a slot's table expires at `end_ms`.
    #[inline]
    pub(super) fn note(&mut self, (slot, table): (usize, &Table), bucket: usize, end_ms: u64) {
        if table.buckets() > GROUP {
            let bound = &mut self.groups_of(slot, table)[bucket / GROUP];
            *bound = end_ms.min(*bound);
        } else if let Some(groups) = self.groups.get_mut(slot) {
            // The table was emptied, and may grow into the same layout again.
            *groups = Groups::default();
        }
        self.slots[slot] = self.slots[slot].min(end_ms);
    }

    /// Continues the sweep through the slots for which `is_served` is true. `visit` is called with the table and the
    /// first bucket of each group in which a key may have expired at `wall_ms`. It returns the earliest expiry of the
    /// keys that remain there, or `None` to pause the sweep before that group. Returns whether the sweep has passed the
    /// last slot.
    pub(super) fn sweep(
        &mut self,
        (tables, is_served): (&[Table], impl Fn(u32) -> bool),
        wall_ms: u64,
        mut visit: impl FnMut(&Table, usize) -> Option<u64>,
    ) -> bool {
        let (first_slot, first_group) = std::mem::take(&mut self.next);
        for (slot, table) in tables.iter().enumerate().skip(first_slot) {
            if self.slots[slot] > wall_ms || !is_served(slot as u32) {
                continue;
            }
            let only = &mut [self.slots[slot]];
            let bounds = if table.buckets() > GROUP { self.groups_of(slot, table) } else { only };
            let passed = if slot == first_slot { first_group } else { 0 };
            let rest = bounds.iter_mut().enumerate().skip(passed);
            for (group, bound) in rest.filter(|(_, bound)| **bound <= wall_ms) {
                let Some(earliest) = visit(table, group * GROUP) else {
                    self.next = (slot, group);
                    return false;
                };
                *bound = earliest;
            }
            self.slots[slot] = bounds.iter().copied().min().unwrap_or(u64::MAX);
        }
        true
    }

    /// Returns the bounds of a table's groups. If the table has been rehashed, each group first gets the bound of the
    /// whole slot.
    #[inline]
    fn groups_of(&mut self, slot: usize, table: &Table) -> &mut [u64] {
        if self.groups.is_empty() {
            self.groups.resize_with(self.slots.len(), Groups::default);
        }
        let (groups, layout) = (&mut self.groups[slot], table.layout());
        if groups.layout != layout {
            let bounds = vec![self.slots[slot]; table.buckets() / GROUP].into();
            *groups = Groups { layout, bounds };
        }
        &mut groups.bounds
    }
}
