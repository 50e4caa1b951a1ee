//! An image is all keys as they were at one version, without a fork and without a pause.
//!
//! Its reader goes through the tables in slices, and passes over records that are newer than the image. The first
//! change of a key that the reader has not reached hands the old record to the image. A key may be shown twice, with
//! the same record. A large collection is copied when the reader or a change comes to it, and shown over several
//! slices.

use std::collections::VecDeque;

use slab::Slab;

use super::{
    change::{Change, StrongDb},
    collection::tree_of,
    database::{Database, Found},
    large::{LargeChange, SetAside},
    undo::Logged,
    unfold::Unfolding,
};
use crate::store::{cursor::PageCursor, large::Large, sequence::Pruned};
use base::{
    buffer::OutBuf,
    probe::{Mutant, planted},
    record::Version,
    shards::Slots,
};

/// The reader goes on in the tables only while fewer trees wait to be shown.
const TREES_MAX: usize = 16;

/// Names an image that is being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ImageId(pub(super) usize);

#[derive(Clone, Debug)]
pub(super) struct Image {
    version: Version,
    /// The records of each database at that time. A flush or swap leaves them to the image.
    pub(super) places: [usize; StrongDb::COUNT],
    /// It has only the keys of these slots.
    slots: Slots,
    /// Until it is shown, which is before all keys.
    layout: Option<Logged>,
    /// How far the reader is: database, slot and bucket.
    at: (usize, u32),
    cursor: PageCursor,
    /// Puts of the small records that were handed over.
    handed: OutBuf,
    /// The large records that were handed over, which are not copied, and the sum of their sizes.
    kept: VecDeque<(StrongDb, Large)>,
    kept_size: usize,
    /// Trees that were met or handed over.
    pub(super) trees: VecDeque<Unfolding>,
    pub(super) aside: SetAside,
}

impl Image {
    pub(super) fn new(
        version: Version,
        places: [usize; StrongDb::COUNT],
        layout: Option<Logged>,
    ) -> Self {
        Self {
            version,
            places,
            slots: 0..u32::MAX,
            layout,
            at: (0, 0),
            cursor: PageCursor::default(),
            handed: OutBuf::new(),
            kept: VecDeque::new(),
            kept_size: 0,
            trees: VecDeque::new(),
            aside: SetAside::nothing(),
        }
    }

    /// Leaves out the keys of other slots, and the layout, which it returns. Nothing may have been read or changed yet.
    pub(super) fn narrow(&mut self, slots: Slots) -> Option<Logged> {
        (self.at.1, self.slots) = (slots.start, slots);
        self.layout.take()
    }

    pub(super) const fn memory(&self) -> usize {
        self.handed.capacity() + self.kept_size
    }

    /// A record is about to change.
    pub(super) fn on_change(
        &mut self,
        (place, slot): (usize, u32),
        database: &Database,
        found: Found,
    ) {
        let held = database.encoded(found);
        let db = StrongDb::all()
            .find(|db| self.places[db.index()] == place && self.slots.contains(&slot));
        if let Some(db) =
            db.filter(|db| (db.index(), slot) >= self.at && held.record().version <= self.version)
        {
            match (tree_of(&held.record()), database.large(found)) {
                (Some(number), _) => self.trees.push_back(Unfolding::new(
                    db,
                    &held.record(),
                    database.trees[number].clone(),
                )),
                (None, Some(large)) => {
                    self.kept.push_back((db, large.clone()));
                    self.kept_size += large.bytes().len();
                }
                (None, None) => Change::encode_put(db, held.bytes(), self.handed.tail()),
            }
        }
    }

    /// Shows records that writers have replaced since the image began, of about `budget` bytes. Returns their size.
    fn read_replaced(&mut self, budget: usize, mut show: impl FnMut(Change<'_>)) -> usize {
        let mut taken = 0;
        for change in Change::all(self.handed.pending()) {
            let Some(Change::Put { db, record }) = change.filter(|_| taken < budget) else { break };
            taken += 2 + record.encoded_size();
            show(Change::Put { db, record });
        }
        self.handed.consume(taken);
        while taken < budget
            && let Some((db, large)) = self.kept.pop_front()
        {
            taken += large.bytes().len();
            self.kept_size -= large.bytes().len();
            if self.aside.wants(&large.record()) {
                self.aside.changes.push_back(LargeChange::putting(db, &large));
            } else {
                show(Change::Put { db, record: large.record() });
            }
        }
        taken
    }

    /// Shows records until `budget` is used up. Each costs its size, and so does a little of each slot. Returns
    /// whether all were shown. Without `has_edits` a large collection is shown as an empty one.
    pub(super) fn read(
        &mut self,
        (databases, pruned): (&Slab<Database>, &mut Pruned),
        (mut budget, has_edits): (usize, bool),
        mut show: impl FnMut(Change<'_>),
    ) -> bool {
        const SLOT_COST: usize = 16;
        if let Some((version, layout)) = self.layout.take() {
            show(Change::Layout { version, bytes: &layout.encode() });
        }
        let mut taken = self.read_replaced(budget, &mut show);
        while taken < budget
            && let Some(first) = self.trees.front_mut()
        {
            taken += first.step(budget - taken, &mut self.aside, &mut show);
            if let Some(done) = self.trees.pop_front_if(|first| first.is_done() || !has_edits) {
                pruned.add(done.tree);
            }
        }
        // The tables get their share too, or writers could keep the reader from ever ending.
        budget = budget.saturating_sub(taken).max(budget.div_ceil(2));
        while budget > 0
            && self.trees.len() < TREES_MAX
            && let Some(db) = StrongDb::new(self.at.0 as u8)
        {
            let (database, slot) = (&databases[self.places[db.index()]], self.at.1);
            budget = budget.saturating_sub(SLOT_COST);
            let rest = database.page(slot, self.cursor, |held| {
                budget = budget.saturating_sub(held.bytes().len());
                match (held.record(), tree_of(&held.record())) {
                    (record, tree)
                        if record.version > self.version
                            && !(tree.is_some() && planted(Mutant::ImageSeesEdits)) => {}
                    (record, Some(number)) => self.trees.push_back(Unfolding::new(
                        db,
                        &record,
                        database.trees[number].clone(),
                    )),
                    (record, None) if self.aside.wants(&record) => {
                        self.aside.add_record(db, database, held)
                    }
                    (record, None) => show(Change::Put { db, record }),
                }
                budget > 0
            });
            self.cursor = rest.unwrap_or_default();
            if rest.is_none() {
                self.at = if database.table(slot + 1).is_some() && slot + 1 < self.slots.end {
                    (self.at.0, slot + 1)
                } else {
                    (self.at.0 + 1, self.slots.start)
                };
            }
        }
        self.at.0 == StrongDb::COUNT
            && self.handed.is_empty()
            && self.kept.is_empty()
            && self.trees.is_empty()
    }
}
