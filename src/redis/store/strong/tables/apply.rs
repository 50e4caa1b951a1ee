//! Applies changes to the tables, undoes them, and takes snapshots.

use slab::Slab;
use smallvec::SmallVec;

use super::{Savepoint, Tables};
use crate::{
    arena::CELL_SIZE_MAX,
    garbage::Garbage,
    key::{Key, PREFETCH_MAX},
    large::Large,
    sequence::Steps,
    strong::{
        change::{Change, Copied, StrongDb},
        collection::{CollectionHeader, has_deadline, is_of_module, stored_size, tree_of},
        database::{Counts, Database, EXPIRED_COST, Found},
        deletions::Deletions,
        estimates::Estimates,
        features::Feature,
        following::Following,
        large::LargeChange,
        libraries::{Libraries, Library},
        patch::Patch,
        quiet::QuietEdits,
        snapshot::{Snapshot, SnapshotId},
        undo::{Binding, OldBindings, UndoEntry},
        users::LoggedUsers,
        whole::{SharedKey, SharedValue, WholeKey},
    },
};
use base::{
    probe::{Mutant, planted},
    record::{Db, Encoded, Record, VALUE_SIZE_MAX, Version},
    shards::{ShardState, Slots},
};
use std::sync::Arc;

/// Undo copies a record below this size instead of sharing it, so that a new value of the same size can still be
/// written in place.
const KEPT_SIZE_MIN: usize = 16 * 1024;

/// Methods that apply changes.
impl Tables {
    /// Applies encoded changes in order, and calls `on_note` for each note among them. Returns false at a change that
    /// can't be decoded.
    pub fn apply_all(&mut self, changes: &[u8], mut on_note: impl FnMut(&mut Self, &[u8])) -> bool {
        let mut changes = Change::all(changes).peekable();
        while changes.peek().is_some() {
            let Some(some) = changes
                .by_ref()
                .take(PREFETCH_MAX)
                .collect::<Option<SmallVec<[_; PREFETCH_MAX]>>>()
            else {
                return false;
            };
            let hashed = self.prefetch(some.iter().filter_map(Change::key));
            if self.features.has(Feature::Collections) {
                self.prefetch_edits(&some, &hashed);
            }
            let mut hashed = hashed.iter().copied();
            for change in some {
                match change {
                    Change::Note(note) => on_note(self, note),
                    _ => self.apply_at(change, change.key().and_then(|_| hashed.next())),
                }
            }
        }
        true
    }

    /// Like [`Tables::apply_all`], for a [`LargeChange`]. A string keeps the buffer, so that a node whose data fill its
    /// memory can load them.
    pub fn apply_large(&mut self, change: Vec<u8>) -> bool {
        let mut changes = Change::all(&change);
        if let (Some(Some(Change::Put { db, record })), None) = (changes.next(), changes.next())
            && !record.is_collection
            && let size = record.encoded_size()
            && size > CELL_SIZE_MAX
        {
            drop(changes);
            let large = Large::adopt(change, size);
            let key = self.key(large.record().key);
            self.put_large(db, key, self.find(db, key), &large);
            return true;
        }
        self.apply_all(&change, |_, _| {})
    }

    /// Applies one change. `key` is the change's key, if the caller has already hashed it.
    #[inline]
    pub fn apply_at(&mut self, change: Change<'_>, key: Option<Key<'_>>) {
        let key = key.or_else(|| change.key().map(|(_, key)| self.key(key)));
        match (change, key) {
            (Change::Put { db, record }, Some(key)) => drop(self.put(db, key, &record)),
            (Change::Delete { db, version, .. }, Some(key)) => self.delete(db, key, version),
            (Change::Edit { db, version, base, expires_at_ms, steps, .. }, Some(key)) => {
                self.apply_edit((db, key), (base, (version, expires_at_ms)), steps)
            }
            (Change::Copy { db, version, from: (other, source, copied), .. }, Some(key)) => {
                if let Copied::Collection(base) = copied {
                    self.copy_collection((db, key), version, (other, source, base));
                } else {
                    self.copy_string((db, key), version, (other, self.key(source), copied));
                }
            }
            (Change::Deadline { db, version, base, at_ms, .. }, Some(key)) => {
                self.apply_deadline((db, key), (base, version), at_ms)
            }
            (Change::Expire { db, version, at_ms, .. }, Some(key)) => {
                self.splice(db, key, version, (0, &[]), |_| at_ms);
            }
            (Change::Splice { db, version, offset, bytes, .. }, Some(key)) => {
                self.splice(db, key, version, (offset as usize, bytes), |end| end);
            }
            (Change::Flush { db, version }, _) => self.flush(db, version),
            (Change::Swap { db, version, other }, _) => self.swap([db, other], version),
            (Change::ShardState { version, bytes }, _) => self.set_shard_state(version, bytes),
            (Change::Library { version, stamp, name, bytes }, _) => {
                self.set_library((stamp, version), name, bytes)
            }
            (Change::Following { version, stream, value }, _) => {
                self.set_following(version, stream, value)
            }
            (Change::User { version, name, .. }, _) => self.set_user(version, name, change),
            (Change::Note(_), _) | (_, None) => {}
        }
    }

    /// Applies a [`Change::Put`]. Returns the encoded record.
    #[inline(always)]
    pub fn put(&mut self, db: StrongDb, key: Key<'_>, record: &Record<'_>) -> &[u8] {
        self.put_at(db, key, self.find(db, key), record)
    }

    /// Like `put`, for a key that was just looked up with the result `found`.
    #[inline(always)]
    pub fn put_at(
        &mut self,
        db: StrongDb,
        key: Key<'_>,
        found: Option<Found>,
        record: &Record<'_>,
    ) -> &[u8] {
        if record.is_collection {
            self.features.add(Feature::Collections);
            self.features.add_if(Feature::Deadlines, has_deadline(record));
            self.features.add_if(Feature::Modules, is_of_module(record));
        }
        self.save(db, key, found, record.encoded_size());
        self.count_in((db, key), record.version, stored_size(record));
        self.databases[self.bindings[db.index()].slab_key].put(
            key,
            found,
            record,
            (self.slots, self.seed),
        )
    }

    /// Like [`Tables::put_at`], for a string that already has its own allocation. The string is not copied.
    fn put_large(&mut self, db: StrongDb, key: Key<'_>, found: Option<Found>, record: &Large) {
        self.save(db, key, found, record.bytes().len());
        self.count_in((db, key), record.record().version, record.bytes().len() as u64);
        let database = &mut self.databases[self.bindings[db.index()].slab_key];
        database.put_large(key, found, record, (self.slots, self.seed));
    }

    /// Finds up to about `most` keys that have expired or have reached their deadline, in the slots that this shard
    /// serves. The caller must look them up at the leader, which expires them or their fields. Returns whether the
    /// search has covered all keys that may be due.
    pub fn find_expired(
        &mut self,
        wall_ms: u64,
        most: usize,
        found: &mut Vec<(StrongDb, Vec<u8>)>,
    ) -> bool {
        let mut budget = most.saturating_mul(EXPIRED_COST);
        let is_served = |slot| {
            self.shard_state.as_ref().is_none_or(|(_, shard_state)| shard_state.serves(slot))
        };
        StrongDb::all().all(|db| {
            let database = &mut self.databases[self.bindings[db.index()].slab_key];
            !database.counts.has_expiring()
                || database
                    .sweep(wall_ms, (&mut budget, is_served), |key| found.push((db, key.to_vec())))
        })
    }

    /// Drops all keys and all undo, before the keys of a snapshot at `version` are loaded as puts.
    pub fn reset(&mut self, version: Version) {
        self.forget_undo(self.savepoint());
        let keeps_undo = std::mem::take(&mut self.keeps_undo);
        let kept = planted(Mutant::IndexSurvivesSnapshot).then(|| self.indexes.clone());
        StrongDb::all_stored().for_each(|db| self.flush(db, version));
        if let Some(kept) = kept {
            self.indexes = kept;
        }
        for binding in &mut self.bindings {
            (binding.replaced, binding.lost) = (version, version);
            let refills = &mut self.databases[binding.slab_key].refills;
            *refills = refills.wrapping_add(1);
        }
        (self.deletions, self.keeps_undo, self.shard_state) =
            (Deletions::after(version), keeps_undo, None);
        self.quiet_edits = QuietEdits::default();
        self.estimates = Estimates::default();
        self.following = Following::default();
        self.users = LoggedUsers::default();
        self.libraries = Libraries::default();
        self.libraries.changed = version;
    }

    #[must_use]
    pub const fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    pub fn garbage_count(&self) -> usize {
        self.garbage.count()
    }

    /// Frees some of the memory of flushed databases.
    pub fn free_garbage(&mut self) {
        self.garbage.free_some();
    }

    /// Queues a clone of a tree that is not needed any more to be freed.
    pub fn discard(&mut self, tree: crate::sequence::Tree) {
        self.garbage.pruned.add(tree);
    }

    /// Saves a key's current record for undo and for snapshots. `size` is the size in bytes of the record that will
    /// replace it.
    #[inline(always)]
    fn save(&mut self, db: StrongDb, key: Key<'_>, found: Option<Found>, size: usize) {
        let database = &self.databases[self.bindings[db.index()].slab_key];
        if let Some(found) = found
            && tree_of(&database.encoded(found).record()).is_some()
        {
            self.count_out(db, key, found);
            return self.retire_tree(db, found);
        }
        if self.keeps_undo {
            let is_kept = |current: &Large| current.bytes().len() != size || size >= KEPT_SIZE_MIN;
            match found {
                None => self.undo.note(db, key.bytes, None),
                Some(found) => match database.large(found) {
                    Some(current) if is_kept(current) => self.undo.keep(db, current),
                    _ => self.undo.note(db, key.bytes, Some(database.encoded(found).bytes())),
                },
            }
        }
        if let Some(found) = found {
            self.count_out(db, key, found);
        }
    }

    /// Subtracts a record that is about to change from the totals, and offers it to the open snapshots.
    #[inline(always)]
    pub(super) fn count_out(&mut self, db: StrongDb, key: Key<'_>, found: Found) {
        let ((keys, bytes), size) = (self.keys_and_bytes, stored_size(&self.record(db, found)));
        self.keys_and_bytes = (keys - 1, bytes - size);
        self.show_to_snapshots(db, key, found);
    }

    /// Offers a record that is about to change to the open snapshots and the paused searches, which save it if they
    /// still need it.
    #[inline(always)]
    pub(super) fn show_to_snapshots(&mut self, db: StrongDb, key: Key<'_>, found: Found) {
        if self.indexes.searches.has_views() && db == StrongDb::FIRST {
            self.indexes.searches.save(self, key.bytes);
        }
        if !self.snapshots.is_empty() {
            let slab_key = self.bindings[db.index()].slab_key;
            let database = &self.databases[slab_key];
            self.snapshots
                .iter_mut()
                .for_each(|(_, snapshot)| snapshot.on_change((slab_key, key), database, found));
        }
    }

    #[inline(always)]
    fn mark_for_indexes(&mut self, db: StrongDb, key: Key<'_>) {
        if !self.indexes.is_empty() && db == StrongDb::FIRST {
            self.indexes.on_key_changed(key.bytes);
        }
    }

    /// Maps a database number to other records, and returns its old binding.
    fn bind(&mut self, db: StrongDb, binding: Binding) -> Binding {
        if db == StrongDb::FIRST {
            self.indexes.on_keys_replaced();
        }
        std::mem::replace(&mut self.bindings[db.index()], binding)
    }

    /// Tells the search indexes and the open snapshots that a key is getting a record with this version.
    #[inline(always)]
    pub(super) fn announce(&mut self, db: StrongDb, key: Key<'_>, version: Version) {
        self.mark_for_indexes(db, key);
        if !self.snapshots.is_empty() {
            let slab_key = self.bindings[db.index()].slab_key;
            self.snapshots
                .iter_mut()
                .for_each(|(_, snapshot)| snapshot.on_store((slab_key, key), version));
        }
    }

    /// Adds a record that is about to be stored to the totals, and announces it to the open snapshots.
    #[inline(always)]
    fn count_in(&mut self, (db, key): (StrongDb, Key<'_>), version: Version, size: u64) {
        self.announce(db, key, version);
        let (keys, bytes) = self.keys_and_bytes;
        (self.version, self.keys_and_bytes) = (self.version.max(version), (keys + 1, bytes + size));
    }

    fn delete(&mut self, db: StrongDb, key: Key<'_>, version: Version) {
        self.remove(db, key);
        self.deletions.note((db.number(), key), version, self.slots);
        self.version = version;
    }

    fn remove(&mut self, db: StrongDb, key: Key<'_>) {
        let slab_key = self.bindings[db.index()].slab_key;
        let Some(found) = self.databases[slab_key].find(key) else { return };
        if self.keeps_undo {
            self.undo.record_bucket(db, key.bytes, self.databases[slab_key].bucket(key, found));
        }
        self.save(db, key, Some(found), 0);
        self.mark_for_indexes(db, key);
        self.databases[slab_key].remove(key, found, self.seed);
    }

    /// Applies the `Change::Copy` of a string. If a repair has lost the source, the destination is deleted, because its
    /// value is outdated.
    fn copy_string(
        &mut self,
        (db, key): (StrongDb, Key<'_>),
        version: Version,
        (other, source, copied): (StrongDb, Key<'_>, Copied),
    ) {
        self.features.add(Feature::CopiedStrings);
        let Some((found, current)) = self.find_record(other, source) else {
            return self.delete(db, key, version);
        };
        if current.is_collection {
            return self.skip(version);
        }
        let copy = Record { key: key.bytes, version, ..current };
        let is_large = copy.encoded_size() > CELL_SIZE_MAX;
        if is_large && copied == Copied::MovedString && self.is_large(other, found) {
            return self.move_large((other, source, found), (db, key), version);
        }
        let copy = Large::new(&copy, 0);
        if copied == Copied::MovedString {
            self.remove(other, source);
        }
        if is_large {
            self.put_large(db, key, self.find(db, key), &copy);
        } else {
            self.put(db, key, &copy.record());
        }
    }

    /// Gives the allocation of a large string to another key. Undo does not keep the old record, since a shared
    /// allocation could not be changed. It moves the allocation back instead.
    fn move_large(
        &mut self,
        (other, source, found): (StrongDb, Key<'_>, Found),
        (db, key): (StrongDb, Key<'_>),
        version: Version,
    ) {
        if self.keeps_undo {
            let bucket = self.database(other).bucket(source, found);
            self.undo.record_bucket(other, source.bytes, bucket);
        }
        self.count_out(other, source, found);
        let database = &mut self.databases[self.bindings[other.index()].slab_key];
        let mut large = database.large(found).expect("a large record").clone();
        database.remove(source, found, self.seed);
        let old_version = large.record().version;
        large.rename(key.bytes, version);
        self.put_large(db, key, self.find(db, key), &large);
        if self.keeps_undo {
            self.undo.record_rename((db, key.bytes), (other, source.bytes), old_version);
        }
    }

    /// Overwrites a part of a string. `end` maps the old expiry time to the new one.
    fn splice(
        &mut self,
        db: StrongDb,
        key: Key<'_>,
        version: Version,
        (offset, bytes): (usize, &[u8]),
        end: impl FnOnce(Option<u64>) -> Option<u64>,
    ) {
        let found = self.find(db, key);
        let current = found.map(|found| self.record(db, found));
        if current.is_some_and(|current| current.is_collection) {
            return self.skip(version);
        }
        let expires_at_ms = end(current.and_then(|current| current.expires_at_ms));
        let size = current
            .and_then(|current| current.value)
            .map_or(0, <[u8]>::len)
            .max(offset + bytes.len());
        self.features.add_if(Feature::LargeValues, size > VALUE_SIZE_MAX);
        let part = Record {
            db: Db::STRONG,
            key: key.bytes,
            version,
            expires_at_ms,
            value: Some(bytes),
            is_collection: false,
        };
        self.patch(db, key, found, &Patch { part, offset, size });
    }

    fn patch(&mut self, db: StrongDb, key: Key<'_>, found: Option<Found>, patch: &Patch<'_>) {
        let slab_key = self.bindings[db.index()].slab_key;
        let current = found.map(|found| self.databases[slab_key].encoded(found).record());
        match found.zip(current) {
            Some((found, current))
                if current.encoded_size().min(patch.encoded_size()) > CELL_SIZE_MAX =>
            {
                if self.keeps_undo {
                    self.undo.record_patch(db, &patch.inverse(current));
                }
                self.count_out(db, key, found);
                self.count_in((db, key), patch.part.version, patch.encoded_size() as u64);
                self.databases[slab_key].patch(key, found, patch);
            }
            Some(_) | None => {
                let old = current.and_then(|current| current.value).unwrap_or_default();
                if patch.encoded_size() > CELL_SIZE_MAX && patch.size >= old.len() {
                    return self.put_large(db, key, found, &patch.record_after(old));
                }
                let value = patch.value_after(old);
                self.put_at(db, key, found, &Record { value: Some(&value), ..patch.part });
            }
        }
    }

    fn flush(&mut self, db: StrongDb, version: Version) {
        let old = self.bindings[db.index()];
        // The newest record may have been undone, so its version may be above the current one.
        let lost = old.lost.max(self.databases[old.slab_key].newest.min(version));
        let mut empty = Database::new();
        // A shard may put back the keys of slots that the flush does not apply to.
        empty.refills =
            self.databases[old.slab_key].refills.wrapping_add(self.shard_state.is_some().into());
        let slab_key = self.databases.insert(empty);
        self.bind(db, Binding { slab_key, replaced: version, lost });
        if self.keeps_undo {
            self.undo.record_bindings(OldBindings::Flush(db, old));
        } else {
            release(&mut self.databases, &mut self.garbage, old.slab_key);
        }
        (self.version, self.keys_and_bytes) = (version, self.count_all());
    }

    #[cold]
    fn set_shard_state(&mut self, version: Version, bytes: &[u8]) {
        let shard_state = ShardState::decode(bytes).expect("it was checked with its change");
        // The keys of a slot that comes back to this shard are in different buckets than before.
        let gained = self.shard_state().map(|old| shard_state.served().without(&old.served()));
        for slot in gained.unwrap_or_default().iter() {
            self.bindings
                .iter()
                .for_each(|binding| self.databases[binding.slab_key].void_cursors(slot));
            if !planted(Mutant::WatchesOverMoves) {
                self.deletions.record_arrival(slot, version, self.slots);
            }
        }
        let old = self.shard_state.replace((version, Arc::new(shard_state)));
        if self.keeps_undo {
            self.undo.keep_shard_state(old);
        }
        self.features.add(Feature::ShardState);
        self.version = self.version.max(version);
    }

    #[cold]
    fn set_library(&mut self, (stamp, version): (Version, Version), name: &[u8], bytes: &[u8]) {
        let old = self.libraries.replace(name, Library::decode(bytes).map(Arc::new));
        if self.keeps_undo {
            self.undo.keep_library(name, (old, (self.libraries.stamp, self.libraries.changed)));
        }
        (self.libraries.stamp, self.libraries.changed) = (stamp, version);
        if Library::index_name(name).is_some() {
            self.features.add(Feature::Modules);
            self.indexes.on_definitions_changed();
        }
        self.features.add(Feature::Libraries);
        self.version = self.version.max(version);
    }

    #[cold]
    fn set_following(&mut self, version: Version, stream: &[u8], value: &[u8]) {
        let old = self.following.replace(stream, value);
        if self.keeps_undo {
            self.undo.record_following(stream, &old);
        }
        self.features.add_if(Feature::Staging, Following::is_field(stream));
        self.features.add(Feature::Following);
        self.version = self.version.max(version);
    }

    #[cold]
    fn set_user(&mut self, version: Version, name: &[u8], change: Change<'_>) {
        if self.keeps_undo {
            self.undo.record_user(self.users.change_for(name));
        }
        self.users.apply(change);
        self.features.add(Feature::Users);
        self.version = self.version.max(version);
    }

    fn swap(&mut self, both: [StrongDb; 2], version: Version) {
        let old @ [(first, a), (second, b)] = both.map(|db| (db, self.bindings[db.index()]));
        self.bind(first, Binding { slab_key: b.slab_key, replaced: version, lost: version });
        self.bind(second, Binding { slab_key: a.slab_key, replaced: version, lost: version });
        if self.keeps_undo {
            self.undo.record_bindings(OldBindings::Swap(old));
        }
        self.version = version;
    }
}

/// Methods that undo changes.
impl Tables {
    /// Sets whether later changes record undo, so that they can be rolled back.
    pub const fn keep_undo(&mut self, keeps: bool) {
        self.keeps_undo = keeps;
    }

    #[inline]
    #[must_use]
    pub const fn savepoint(&self) -> Savepoint {
        Savepoint { undo: self.undo.end(), version: self.version }
    }

    /// Rolls back all changes since `savepoint`. No open snapshot may have started after the savepoint.
    pub fn undo_to(&mut self, savepoint: Savepoint) {
        let kept = planted(Mutant::UndoSkipsIndexes).then(|| self.indexes.clone());
        self.undo_changes(savepoint);
        if let Some(kept) = kept {
            self.indexes = kept;
        }
    }

    fn undo_changes(&mut self, savepoint: Savepoint) {
        let keeps_undo = std::mem::take(&mut self.keeps_undo);
        while self.undo.end() > savepoint.undo
            && let Some(step) = self.undo.pop()
        {
            match step {
                UndoEntry::Rearrange(OldBindings::Flush(db, old)) => {
                    let new = self.bind(db, old);
                    release(&mut self.databases, &mut self.garbage, new.slab_key);
                    self.keys_and_bytes = self.count_all();
                }
                UndoEntry::Rearrange(OldBindings::Swap(both)) => {
                    both.into_iter().for_each(|(db, old)| _ = self.bind(db, old));
                }
                UndoEntry::MoveBack(db, key, to) => {
                    let key = self.key(&key);
                    self.databases[self.bindings[db.index()].slab_key].move_back(key, to);
                }
                UndoEntry::Patch(db, bytes) => {
                    let patch = Patch::decode(&bytes).expect("a patch was written there");
                    let key = self.key(patch.part.key);
                    self.patch(db, key, self.find(db, key), &patch);
                }
                UndoEntry::Edit(db, key, stamp, inverse) => {
                    let (key, steps) = (self.key(&key), Vec::from_iter(Steps(&inverse).iter()));
                    let current = self.edited(db, key).expect("it was edited");
                    let steps = steps.into_iter().rev().filter(|_| !planted(Mutant::EditNotUndone));
                    self.edit((db, key), current, stamp, (steps, 0));
                }
                UndoEntry::RestoreTree(db, bytes, tree) => {
                    let record = Encoded::at_start_of(&bytes).record();
                    let (head, _) = CollectionHeader::of(&record).expect("it stood for the tree");
                    self.put_tree(
                        (db, self.key(record.key)),
                        head,
                        (record.version, record.expires_at_ms),
                        tree,
                    );
                }
                UndoEntry::RestoreLarge(db, record) => {
                    let key = self.key(record.record().key);
                    self.put_large(db, key, self.find(db, key), &record);
                }
                UndoEntry::Rename((db, key), (other, source), version) => {
                    self.move_large_back((db, self.key(&key)), (other, self.key(&source)), version);
                }
                UndoEntry::RestoreLibrary(name, (old, versions)) => {
                    self.libraries.replace(&name, old);
                    self.indexes.on_definitions_changed();
                    (self.libraries.stamp, self.libraries.changed) = versions;
                }
                UndoEntry::RestoreFollowing(stream, old) => {
                    _ = self.following.replace(&stream, &old)
                }
                UndoEntry::RestoreUser(old) => {
                    Change::all(&old).flatten().for_each(|old| self.users.apply(old))
                }
                UndoEntry::RestoreShardState(old) => self.shard_state = old,
                UndoEntry::Remove(db, key) => self.remove(db, self.key(&key)),
                UndoEntry::Restore(db, bytes) => {
                    let record = Encoded::at_start_of(&bytes).record();
                    self.put(db, self.key(record.key), &record);
                }
            }
        }
        self.deletions.undo(savepoint.version);
        self.quiet_edits.undo(savepoint.version);
        self.estimates.undo(savepoint.version);
        (self.version, self.keeps_undo) = (savepoint.version, keeps_undo);
    }

    /// Undoes [`Tables::move_large`]. The destination keeps its bucket and gets an empty string, which the next undo
    /// step replaces or removes.
    fn move_large_back(
        &mut self,
        (db, key): (StrongDb, Key<'_>),
        (other, source): (StrongDb, Key<'_>),
        version: Version,
    ) {
        let large = self.find(db, key).and_then(|found| self.database(db).large(found));
        let mut large = large.expect("it was moved there").clone();
        self.put(db, key, &Record { value: Some(&[]), ..large.record() });
        large.rename(source.bytes, version);
        self.put_large(other, source, self.find(other, source), &large);
    }

    /// Drops the undo of the changes before `until`, which will never be rolled back.
    pub fn forget_undo(&mut self, until: Savepoint) {
        while let Some(tree) = self.undo.forget_tree(until.undo) {
            self.garbage.pruned.add(tree);
        }
        self.undo.forget(until.undo, |slab_key| {
            release(&mut self.databases, &mut self.garbage, slab_key)
        });
    }
}

/// Methods for snapshots (`Snapshot`).
impl Tables {
    /// Starts a snapshot of all keys in their current state. The snapshot holds memory until [`Tables::end_snapshot`],
    /// at most as much as the keys use at its start.
    pub fn begin_snapshot(&mut self) -> SnapshotId {
        let slab_keys = self.bindings.map(|binding| binding.slab_key);
        slab_keys.iter().for_each(|slab_key| self.databases[*slab_key].holders += 1);
        SnapshotId(self.snapshots.insert(Snapshot::new(
            self.version,
            (slab_keys, &self.databases),
            self.shard_state.clone(),
            &self.libraries,
            self.following.clone(),
            &self.users,
        )))
    }

    /// Like [`Tables::begin_snapshot`], without the staging databases.
    pub fn begin_visible_snapshot(&mut self) -> SnapshotId {
        let snapshot = self.begin_snapshot();
        self.snapshots[snapshot.0].omit_staged();
        snapshot
    }

    /// Restricts a snapshot to the keys of some slots, and returns its shard state instead of emitting it. The
    /// following state, the staged keys and the users are left out. Nothing may have changed since the snapshot
    /// started.
    pub fn narrow_snapshot(
        &mut self,
        snapshot: SnapshotId,
        slots: Slots,
    ) -> Option<Arc<ShardState>> {
        self.snapshots[snapshot.0].narrow(slots).map(|(_, shard_state)| shard_state)
    }

    /// Makes a snapshot that has not been read yet leave out the libraries.
    pub fn omit_libraries(&mut self, snapshot: SnapshotId) {
        self.snapshots[snapshot.0].omit_libraries();
    }

    /// Makes a snapshot set aside the changes that are [large](Change::is_large) for `value_size_max` instead of
    /// emitting them. Its reader must get them from [`Tables::take_large_change`] after each call of
    /// [`Tables::read_snapshot`].
    pub fn set_large_changes_aside(&mut self, snapshot: SnapshotId, value_size_max: usize) {
        self.snapshots[snapshot.0].aside.value_size_max = value_size_max;
    }

    pub fn take_large_change(&mut self, snapshot: SnapshotId) -> Option<LargeChange> {
        self.snapshots[snapshot.0].aside.changes.pop_front()
    }

    /// Passes about `size` more bytes of a snapshot to `show`, as the changes that rebuild its keys: puts, and edits of
    /// large collections. Returns whether the snapshot is complete.
    pub fn read_snapshot(
        &mut self,
        snapshot: SnapshotId,
        size: usize,
        show: impl FnMut(Change<'_>),
    ) -> bool {
        self.snapshots[snapshot.0].read((&mut self.databases, &mut self.garbage.pruned), size, show)
    }

    /// Restricts a snapshot to the keys of one database. Nothing may have changed since the snapshot started.
    pub fn narrow_snapshot_to(&mut self, snapshot: SnapshotId, db: StrongDb) {
        self.snapshots[snapshot.0].narrow_to(db);
    }

    /// Like `read_snapshot`, for a reader of the keys' names. It emits only records, and their values don't count
    /// towards `size`. The record of a large collection has no elements.
    pub fn list_snapshot(
        &mut self,
        snapshot: SnapshotId,
        size: usize,
        show: impl FnMut(StrongDb, Record<'_>),
    ) -> bool {
        self.snapshots[snapshot.0].list((&self.databases, &mut self.garbage.pruned), size, show)
    }

    /// Returns the statistics of each database at the start of a snapshot.
    pub fn snapshot_counts(&self, snapshot: SnapshotId) -> [Counts; StrongDb::COUNT] {
        self.snapshots[snapshot.0].counts
    }

    /// Removes the libraries from a snapshot that has not been read yet.
    pub fn take_libraries(&mut self, snapshot: SnapshotId) -> Vec<Arc<Library>> {
        self.snapshots[snapshot.0].libraries.drain(..).collect()
    }

    /// Passes small keys of a snapshot to `show`, which returns the cost of each, until they have cost about `size`.
    /// Returns their cost, or `None` if no key is left. The large keys must be taken from [`Tables::take_shared_key`]
    /// after each call.
    pub fn read_small_keys(
        &mut self,
        snapshot: SnapshotId,
        size: usize,
        show: impl FnMut(WholeKey<'_>) -> usize,
    ) -> Option<usize> {
        let snapshot = &mut self.snapshots[snapshot.0];
        (!snapshot.is_read()).then(|| snapshot.read_keys(&self.databases, size, show))
    }

    /// Returns a large key of a snapshot, if one is waiting. Pass it to [`Tables::release_shared_key`] afterwards.
    pub fn take_shared_key(&mut self, snapshot: SnapshotId) -> Option<SharedKey> {
        self.snapshots[snapshot.0].take_shared()
    }

    /// Drops a key. Its tree is freed incrementally.
    pub fn release_shared_key(&mut self, key: SharedKey) {
        if let SharedValue::Tree(unfolding) = key.0 {
            self.discard(unfolding.tree);
        }
    }

    pub fn end_snapshot(&mut self, snapshot: SnapshotId) {
        let Snapshot { slab_keys, trees, .. } = self.snapshots.remove(snapshot.0);
        self.garbage.add_trees(trees.into_iter().map(|left| left.tree).enumerate().collect());
        for slab_key in slab_keys {
            release(&mut self.databases, &mut self.garbage, slab_key);
        }
    }
}

fn release(databases: &mut Slab<Database>, garbage: &mut Garbage, slab_key: usize) {
    databases[slab_key].holders -= 1;
    if databases[slab_key].holders == 0 {
        databases.remove(slab_key).discard(garbage);
    }
}
