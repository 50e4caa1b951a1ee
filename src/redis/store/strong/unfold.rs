//! Turns ("unfolds") a large collection into changes of bounded size: a put of an empty collection, followed by edits
//! that push its elements.

use slab::Slab;
use smallvec::SmallVec;

use super::{
    change::{Base, Change, StrongDb},
    collection::{CollectionHeader, Storage, tree_of},
    large::{LargeChange, PendingLargeChanges},
};
use crate::sequence::{Edit, Sequence, Steps, Tree};
use base::record::{Encoded, Record};

/// Approximate size of one edit in bytes, unless a single element is larger.
const EDIT_SIZE: usize = 16 * 1024;
/// A smaller tree has few pages of the allocator to itself, so unsharing it would free none.
const UNSHARED_SIZE_MIN: usize = 256 * 1024;

#[derive(Clone, Debug)]
pub(super) struct Unfolding {
    db: StrongDb,
    /// The encoded record, without elements.
    empty: Vec<u8>,
    pub(super) tree: Tree,
    /// The rank of the next element, or `None` until the put is emitted.
    next: Option<usize>,
    /// The number of the database's tree of which `tree` is a clone, and the rank up to which that is unshared.
    original: Option<usize>,
    unshared: usize,
}

impl Unfolding {
    /// `record` is the record that refers to `tree`.
    pub(super) fn new(db: StrongDb, record: &Record<'_>, tree: Tree) -> Self {
        let (mut value, mut empty) = (SmallVec::<[u8; 32]>::new(), Vec::new());
        CollectionHeader::of(record)
            .into_iter()
            .for_each(|(head, _)| head.value(Storage::Packed(&[]), &mut value));
        Record { value: Some(&value), ..*record }.encode(&mut empty);
        Self { db, empty, tree, next: None, original: tree_of(record), unshared: 0 }
    }

    /// Returns the database of the collection, and its record without elements.
    pub(super) fn record(&self) -> (StrongDb, Record<'_>) {
        (self.db, Encoded::at_start_of(&self.empty).record())
    }

    pub(super) fn is_done(&self) -> bool {
        self.next == Some(self.tree.len())
    }

    /// Runs a step of [`Tree::unshare`] on the original among `trees`. Returns its cost, or `None` if nothing is left.
    /// Another tree may have taken that number since, which does no harm.
    pub(super) fn unshare(&mut self, trees: &mut Slab<Tree>) -> Option<usize> {
        let original = trees.get_mut(self.original?)?;
        // The bound keeps writers from prolonging the snapshot for ever.
        let end = original.len().min(2 * self.tree.len());
        if self.tree.size() < UNSHARED_SIZE_MIN || self.unshared >= end {
            return None;
        }
        let (next, cost) = original.unshare(self.unshared);
        self.unshared = next;
        Some(cost)
    }

    /// Passes the next change, of at most about `size` bytes, to `show`, and returns its size. The push of a large
    /// element is set `aside` instead, and counts as all of `size`.
    pub(super) fn step(
        &mut self,
        size: usize,
        aside: &mut PendingLargeChanges,
        show: impl FnOnce(Change<'_>),
    ) -> usize {
        let (db, record) = (self.db, Encoded::at_start_of(&self.empty).record());
        let Some(next) = &mut self.next else {
            show(Change::Put { db, record });
            self.next = Some(0);
            return self.empty.len();
        };
        let (mut edit, mut left) =
            (Edit::new(), Sequence::Tree(&self.tree).range(*next..usize::MAX));
        let Record { key, version, expires_at_ms, .. } = record;
        let change = |steps| Change::Edit {
            db,
            version,
            key,
            expires_at_ms,
            base: Base::of(version),
            steps,
        };
        // Each edit repeats the key, so its steps are made at least as large as the empty record.
        while edit.steps().0.len() < size.min(EDIT_SIZE).max(self.empty.len())
            && let Some(element) = left.next()
        {
            if element.len() <= aside.element_size_max() {
                edit.push(&[element]);
                *next += 1;
            } else if edit.is_empty() {
                let element = self.tree.share(*next);
                aside.changes.push_back(LargeChange::pushing(&change(Steps::default()), element));
                *next += 1;
                return size;
            } else {
                break;
            }
        }
        show(change(edit.steps()));
        self.empty.len() + edit.steps().0.len()
    }
}
