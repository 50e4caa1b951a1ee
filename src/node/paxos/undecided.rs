//! Keys that a new leader must re-propose before it shows them (`docs/protocol.md#re-proposal`).
//!
//! If the members that promised do not all have the same record of a key, the new leader can't know
//! whether that record was chosen. Before it answers a read it writes the newest one again, with a
//! new version under its own ballot. A write needs no such step, for it replaces the record anyway.
//! The old version would not do: a record that another failed leader left behind, with a version in
//! between, could later replace what a client has read.

use std::collections::{BTreeMap, BTreeSet};

use base::slot::SlotSet;

/// The undecided keys of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Undecided {
    /// With the newest record, unless this node has it.
    keys: BTreeMap<Box<[u8]>, Option<Box<[u8]>>>,
    /// Absent keys are undecided too: a member that promised has only copies in this slot.
    absent: bool,
    /// Absent keys that have got a version since.
    decided: BTreeMap<Box<[u8]>, ()>,
}

impl Undecided {
    pub(crate) const fn new(keys: BTreeMap<Box<[u8]>, Option<Box<[u8]>>>, absent: bool) -> Self {
        Self { keys, absent, decided: BTreeMap::new() }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.keys.is_empty() && !self.absent
    }

    /// Whether a key must be re-proposed before it is shown. `held` says whether this node's table
    /// has a record of it.
    pub(crate) fn contains(&self, key: &[u8], held: bool) -> bool {
        self.keys.contains_key(key) || (self.absent && !held && !self.decided.contains_key(key))
    }

    /// The newest record of a key, unless this node has it.
    pub(crate) fn newest(&self, key: &[u8]) -> Option<&[u8]> {
        self.keys.get(key)?.as_deref()
    }

    pub(crate) fn on_assigned(&mut self, key: &[u8]) {
        if self.keys.remove(key).is_none() && self.absent {
            self.decided.insert(key.into(), ());
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.keys().map(AsRef::as_ref)
    }

    pub(crate) fn first(&self) -> Option<&[u8]> {
        self.keys().next()
    }
}

/// The slots of a leader with undecided keys.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct UndecidedSlots {
    slots: BTreeMap<u32, Undecided>,
    /// The slots with keys to re-propose. While a member is down many slots may have none, only
    /// undecided absent keys, and the next key is looked up after each turn.
    with_keys: BTreeSet<u32>,
}

impl UndecidedSlots {
    pub(crate) fn insert(&mut self, slot: u32, undecided: Undecided) {
        self.slots.insert(slot, undecided);
        self.note(slot);
    }

    pub(crate) fn has_keys(&self) -> bool {
        !self.with_keys.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn get(&self, slot: u32) -> Option<&Undecided> {
        self.slots.get(&slot)
    }

    pub(crate) fn on_assigned(&mut self, slot: u32, key: &[u8]) {
        let Some(undecided) = self.slots.get_mut(&slot) else { return };
        undecided.on_assigned(key);
        if undecided.is_done() {
            self.slots.remove(&slot);
        }
        self.note(slot);
    }

    /// No member has a key of the slot that this node lacks, so absent keys are decided.
    pub(crate) fn decide_absent(&mut self, slot: u32) {
        if !self.with_keys.contains(&slot) {
            self.slots.remove(&slot);
        }
    }

    pub(crate) fn on_lost(&mut self, lost: &SlotSet) {
        self.slots.retain(|slot, _| !lost.contains(*slot));
        self.with_keys.retain(|slot| !lost.contains(*slot));
    }

    pub(crate) fn next(&self) -> Option<(u32, &[u8])> {
        let slot = *self.with_keys.first()?;
        Some((slot, self.get(slot)?.first()?))
    }

    fn note(&mut self, slot: u32) {
        if self.get(slot).and_then(Undecided::first).is_some() {
            self.with_keys.insert(slot);
        } else {
            self.with_keys.remove(&slot);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_with_keys_come_one_after_the_other() {
        let keys = |keys: &[&[u8]]| keys.iter().map(|key| ((*key).into(), None)).collect();
        let mut slots = UndecidedSlots::default();
        slots.insert(1, Undecided::new(BTreeMap::new(), true));
        slots.insert(2, Undecided::new(keys(&[b"a", b"b"]), true));
        slots.insert(3, Undecided::new(keys(&[b"c"]), false));
        slots.insert(4, Undecided::new(keys(&[b"d"]), false));
        for (slot, key) in [(2, b"a"), (2, b"b"), (3, b"c")] {
            assert_eq!(slots.next(), Some((slot, &key[..])));
            slots.decide_absent(slot);
            slots.on_assigned(slot, key);
        }
        assert!(slots.get(3).is_none() && slots.get(2).is_some(), "absent keys are in doubt in 2");
        slots.on_lost(&SlotSet::of(5, [4]));
        assert_eq!(slots.next(), None);
        slots.decide_absent(2);
        assert!(slots.get(2).is_none() && slots.get(4).is_none() && slots.get(1).is_some());
    }
}
