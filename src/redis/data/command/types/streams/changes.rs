//! Collects changes to a stream by the keys of its elements, in any order, and turns them into one edit by ranks.
//!
//! The last change of a key counts. A consumer and a pending entry are each stored as two elements, and this module
//! changes both together.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::{
    fields::Writer,
    id::Id,
    layout::{Consumer, Group, GroupPart, METADATA, Metadata, Pending},
    stream::{ALL_IDS, Stream},
};
use crate::store::sequence::Edit;

/// The memory that the change of one pending entry takes, until it is logged and stored.
pub(super) const MEMORY_PER_PENDING: usize = 512;

/// For at most this many changes, each key is simply looked up.
const FEW: usize = 16;

type Bytes = SmallVec<u8, 24>;

#[derive(Debug, Default)]
pub(super) struct Changes(BTreeMap<Bytes, Change>);

#[derive(Debug)]
enum Change {
    /// Sets the element's value, which is the bytes that follow the key.
    Put(Bytes),
    Remove,
    /// Removes all elements that start with the key. No other change may name one of them.
    RemoveAll,
}

impl Changes {
    pub(super) fn put_metadata(&mut self, metadata: Metadata) {
        self.put(&[METADATA], &metadata.element()[1..]);
    }

    /// Removes an entry. Returns false if these changes already remove it.
    pub(super) fn remove_entry(&mut self, id: Id) -> bool {
        self.set(&Writer::new().id(id), Change::Remove)
    }

    /// Stores a group. Returns false if these changes already store it.
    pub(super) fn put_group(&mut self, name: &[u8], group: Group) -> bool {
        self.put(&Group::key(name), &group.value())
    }

    pub(super) fn remove_group(&mut self, name: &[u8], group: Group) {
        self.set(&Group::key(name), Change::Remove);
        self.set(&group.start(), Change::RemoveAll);
    }

    /// Stores a consumer. Returns false if these changes already store it.
    pub(super) fn put_consumer(&mut self, group: Group, name: &[u8], consumer: Consumer) -> bool {
        self.put(
            &group.part(GroupPart::Names).number(consumer.number),
            &Writer::new().words([name]),
        );
        self.put(&group.part(GroupPart::Consumers).name(name), &consumer.value())
    }

    /// Removes a consumer and its pending entries.
    pub(super) fn remove_consumer(
        &mut self,
        (stream, group): (Stream<'_>, Group),
        name: &[u8],
        consumer: Consumer,
    ) {
        self.set(&group.part(GroupPart::Consumers).name(name), Change::Remove);
        self.set(&group.part(GroupPart::Names).number(consumer.number), Change::Remove);
        self.set(&group.owned_by(consumer.number), Change::RemoveAll);
        for pending in stream.pending_in(group, Some(consumer), ALL_IDS) {
            self.set(&group.part(GroupPart::Pending).id(pending.id), Change::Remove);
        }
    }

    /// Stores a pending entry. `old` is the previous pending entry with this ID. Returns false if these changes already
    /// include the ID.
    pub(super) fn put_pending(&mut self, group: Group, old: Option<Pending>, new: Pending) -> bool {
        if old.is_none_or(|old| old.owner != new.owner) {
            if let Some(old) = old {
                self.set(&group.owned_by(old.owner).id(old.id), Change::Remove);
            }
            self.put(&group.owned_by(new.owner).id(new.id), &[]);
        }
        self.put(&group.part(GroupPart::Pending).id(new.id), &new.value())
    }

    /// Removes a pending entry. Returns false if these changes already include its ID.
    pub(super) fn remove_pending(&mut self, group: Group, pending: Pending) -> bool {
        self.set(&group.owned_by(pending.owner).id(pending.id), Change::Remove);
        self.set(&group.part(GroupPart::Pending).id(pending.id), Change::Remove)
    }

    /// Returns the edit that makes these changes. An unchanged element gets no step.
    pub(super) fn edit(self, stream: Stream<'_>) -> Edit {
        // `shift` is how far the steps so far have moved the later elements. Adjacent removals are merged into one
        // step.
        let (mut edit, mut shift, mut removed) = (Edit::new(), 0, 0..0);
        // Many new elements often go to the same position. `gap` caches that rank and the existing element there, to
        // save lookups.
        let mut gap: Option<(usize, Option<&[u8]>)> = None;
        let is_large = self.0.len() > FEW;
        for (key, change) in self.0 {
            let is_before = |next: &[u8]| *key < *next && !next.starts_with(&key);
            gap = gap.filter(|(_, next)| next.is_none_or(is_before));
            let (rank, old) = gap.map_or_else(|| stream.all.find(&key), |(rank, _)| (rank, None));
            if is_large && gap.is_none() && old.is_none() {
                gap = Some((rank, stream.all.get(rank)));
            }
            let at = rank.wrapping_add_signed(shift);
            if at != removed.start || matches!(change, Change::Put(_)) {
                edit.remove(std::mem::replace(&mut removed, at..at));
            }
            let count = match (change, old) {
                (Change::Put(value), Some(old)) if old[key.len()..] == *value => 0,
                (Change::Put(value), Some(_)) => {
                    edit.replace(at, &[&key, &value]);
                    0
                }
                (Change::Put(value), None) => {
                    edit.insert(at, &[&key, &value]);
                    shift += 1;
                    0
                }
                (Change::Remove, old) => usize::from(old.is_some()),
                (Change::RemoveAll, _) => stream.ranks(&key).len(),
            };
            removed.end += count;
            shift -= count as isize;
        }
        edit.remove(removed);
        edit
    }

    /// Removes all elements that start with `start`.
    pub(super) fn remove_all(&mut self, start: &[u8]) {
        self.set(start, Change::RemoveAll);
    }

    /// Stores an element. Returns false if these changes already include its key.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.set(key, Change::Put(Bytes::from(value)))
    }

    fn set(&mut self, key: &[u8], change: Change) -> bool {
        self.0.insert(Bytes::from(key), change).is_none()
    }
}
