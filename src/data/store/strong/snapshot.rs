//! A `Snapshot` shows all keys as they were at one version, taken without a fork and without a pause.
//!
//! Its reader goes through the tables in slices, and skips records that are newer than the snapshot. The first change
//! to a key that the reader has not reached saves the old record in the snapshot. A key may be emitted twice, with the
//! same record. The tree of a large collection is cloned when the reader or a change reaches it, and is emitted over
//! several slices.

use std::{collections::VecDeque, sync::Arc};

use slab::Slab;

use super::{
    change::{Change, StrongDb},
    collection::tree_of,
    database::{Database, Found},
    large::{LargeChange, PendingLargeChanges},
    libraries::{Libraries, Library},
    undo::VersionedShardState,
    unfold::Unfolding,
};
use crate::store::{cursor::PageCursor, large::Large, sequence::Pruned};
use base::{
    buffer::OutBuf,
    probe::{Mutant, planted},
    record::Version,
    shards::Slots,
};

/// The reader advances in the tables only while fewer than this many trees are waiting to be emitted.
const TREES_MAX: usize = 16;

/// Identifies a snapshot that is being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotId(pub(super) usize);

#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    version: Version,
    /// For each database number, the index of the `Database` that it mapped to when the snapshot started. A flush or
    /// swap does not change these.
    pub(super) slab_keys: [usize; StrongDb::COUNT],
    /// The slots whose keys the snapshot contains.
    slots: Slots,
    /// The shard state, until it is emitted, which happens before all keys.
    shard_state: Option<VersionedShardState>,
    /// The libraries that are not emitted yet. They follow the shard state, and precede all keys.
    libraries: VecDeque<Arc<Library>>,
    /// The stamp of the libraries, until it is emitted after them. `None` if no library was ever stored.
    stamp: Option<Version>,
    /// The reader's position, as (database, slot). `cursor` holds the bucket.
    at: (usize, u32),
    cursor: PageCursor,
    /// The small records that were saved before a change, encoded as `Put` changes.
    handed: OutBuf,
    /// The large records that were saved before a change, shared rather than copied. `kept_size` is the sum of their
    /// sizes.
    kept: VecDeque<(StrongDb, Large)>,
    kept_size: usize,
    /// Trees that are waiting to be emitted, because the reader has reached them or they were saved before a change.
    pub(super) trees: VecDeque<Unfolding>,
    pub(super) aside: PendingLargeChanges,
}

impl Snapshot {
    pub(super) fn new(
        version: Version,
        slab_keys: [usize; StrongDb::COUNT],
        shard_state: Option<VersionedShardState>,
        libraries: &Libraries,
    ) -> Self {
        let is_kept = |_: &&Arc<Library>| !planted(Mutant::SnapshotOmitsLibraries);
        Self {
            version,
            slab_keys,
            slots: 0..u32::MAX,
            shard_state,
            libraries: libraries.iter().filter(is_kept).cloned().collect(),
            stamp: Some(libraries.stamp).filter(|stamp| *stamp != Version::NONE),
            at: (0, 0),
            cursor: PageCursor::default(),
            handed: OutBuf::new(),
            kept: VecDeque::new(),
            kept_size: 0,
            trees: VecDeque::new(),
            aside: PendingLargeChanges::nothing(),
        }
    }

    /// Restricts the snapshot to the keys of `slots`, and removes and returns its shard state. Must be called before
    /// anything is read or changed.
    pub(super) fn narrow(&mut self, slots: Slots) -> Option<VersionedShardState> {
        (self.at.1, self.slots) = (slots.start, slots);
        self.shard_state.take()
    }

    pub(super) fn omit_libraries(&mut self) {
        (self.libraries, self.stamp) = (VecDeque::new(), None);
    }

    pub(super) const fn memory(&self) -> usize {
        self.handed.capacity() + self.kept_size
    }

    /// Saves a record that is about to change, if the snapshot still needs it.
    pub(super) fn on_change(
        &mut self,
        (slab_key, slot): (usize, u32),
        database: &Database,
        found: Found,
    ) {
        let current = database.encoded(found);
        let db = StrongDb::all()
            .find(|db| self.slab_keys[db.index()] == slab_key && self.slots.contains(&slot));
        if let Some(db) = db
            .filter(|db| (db.index(), slot) >= self.at && current.record().version <= self.version)
        {
            match (tree_of(&current.record()), database.large(found)) {
                (Some(number), _) => self.trees.push_back(Unfolding::new(
                    db,
                    &current.record(),
                    database.trees[number].clone(),
                )),
                (None, Some(large)) => {
                    self.kept.push_back((db, large.clone()));
                    self.kept_size += large.bytes().len();
                }
                (None, None) => Change::encode_put(db, current.bytes(), self.handed.tail()),
            }
        }
    }

    /// Emits about `budget` bytes of libraries. Returns whether all have been emitted with budget to spare.
    fn read_libraries(&mut self, mut budget: usize, mut show: impl FnMut(Change<'_>)) -> bool {
        let (version, stamp) = (self.version, self.stamp.unwrap_or(Version::NONE));
        while let Some(library) = self.libraries.pop_front() {
            let (name, bytes) = (&library.name, &library.encode());
            show(Change::Library { version, stamp, name, bytes });
            budget = budget.saturating_sub(bytes.len());
            if budget == 0 {
                return false;
            }
        }
        if self.stamp.take().is_some() {
            show(Change::Library { version, stamp, name: &[], bytes: &[] });
        }
        true
    }

    /// Emits about `budget` bytes of the records that writers have replaced since the snapshot started. Returns their
    /// size.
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

    /// Passes records to `show` until `budget` is used up. A record costs its size in bytes, and each slot costs a
    /// little too. Returns whether all records have been emitted. If `has_edits` is false, a large collection is
    /// emitted as an empty one.
    pub(super) fn read(
        &mut self,
        (databases, pruned): (&Slab<Database>, &mut Pruned),
        (mut budget, has_edits): (usize, bool),
        mut show: impl FnMut(Change<'_>),
    ) -> bool {
        const SLOT_COST: usize = 16;
        if let Some((version, shard_state)) = self.shard_state.take() {
            show(Change::ShardState { version, bytes: &shard_state.encode() });
        }
        if !self.read_libraries(budget, &mut show) {
            return false;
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
        // The tables get a share of the budget too, or writers could keep the reader from ever finishing.
        budget = budget.saturating_sub(taken).max(budget.div_ceil(2));
        while budget > 0
            && self.trees.len() < TREES_MAX
            && let Some(db) = StrongDb::new(self.at.0 as u8)
        {
            let (database, slot) = (&databases[self.slab_keys[db.index()]], self.at.1);
            budget = budget.saturating_sub(SLOT_COST);
            let rest = database.page(slot, self.cursor, |current| {
                budget = budget.saturating_sub(current.bytes().len());
                match (current.record(), tree_of(&current.record())) {
                    (record, tree)
                        if record.version > self.version
                            && !(tree.is_some() && planted(Mutant::SnapshotSeesEdits)) => {}
                    (record, Some(number)) => self.trees.push_back(Unfolding::new(
                        db,
                        &record,
                        database.trees[number].clone(),
                    )),
                    (record, None) if self.aside.wants(&record) => {
                        self.aside.add_record(db, database, current)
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
