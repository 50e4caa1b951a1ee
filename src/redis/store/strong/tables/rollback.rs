//! Rolls the tables back to a savepoint, by the steps of the undo log.

use super::{Savepoint, Tables};
use crate::{
    key::Key,
    sequence::Steps,
    strong::{
        change::StrongDb,
        collection::{Collection, portable_value},
        pages::ColdRecord,
        patch::Patch,
        undo::{Kept, UndoEntry},
        whole::SharedValue,
    },
};
use base::{
    probe::{Mutant, planted},
    record::{Encoded, Record, Version},
};

impl Tables {
    #[inline]
    #[must_use]
    pub const fn savepoint(&self) -> Savepoint {
        Savepoint { undo: self.old_values.undo.end(), version: self.version }
    }

    /// Rolls back all changes since `savepoint`. No open snapshot may have started after the savepoint.
    pub fn undo_to(&mut self, savepoint: Savepoint) {
        let kept = planted(Mutant::UndoSkipsIndexes).then(|| self.indexes.clone());
        let keeps_undo = std::mem::take(&mut self.old_values.keeps_undo);
        while self.old_values.undo.end() > savepoint.undo
            && let Some(step) = self.old_values.undo.pop()
        {
            undo(self, step);
            self.balance();
        }
        self.keys.on_undone(savepoint.version);
        self.estimates.undo(savepoint.version);
        (self.version, self.old_values.keeps_undo) = (savepoint.version, keeps_undo);
        if let Some(kept) = kept {
            self.indexes = kept;
        }
    }

    /// Drops the undo of the changes before `until`, which will never be rolled back.
    pub fn forget_undo(&mut self, until: Savepoint) {
        self.old_values.forget_undo(&mut self.keys, until.undo);
    }
}

fn undo(tables: &mut Tables, step: UndoEntry) {
    match step {
        UndoEntry::RestoreKept(db, _, Kept::Flushed(old)) => {
            let new = tables.bind(db, old);
            tables.keys.stored.release(new.slab_key, &mut tables.old_values.garbage);
        }
        UndoEntry::RestoreKept(_, _, Kept::Swapped(both)) => {
            both.into_iter().for_each(|(db, old)| _ = tables.bind(db, old));
        }
        UndoEntry::MoveBack(db, key, to) => {
            let key = tables.keys.key(&key);
            tables.keys.stored.change(db, |database| database.move_back(key, to));
        }
        UndoEntry::Patch(db, bytes) => {
            let patch = Patch::decode(&bytes).expect("a patch was written there");
            let key = tables.keys.key(patch.part.key);
            let found = tables.spilling.find_hot(&mut tables.keys, db, key);
            tables.patch(db, key, found, &patch);
        }
        UndoEntry::Edit(db, key, stamp, inverse) => {
            let (key, steps) = (tables.keys.key(&key), Vec::from_iter(Steps(&inverse).iter()));
            let current = tables.edited(db, key).expect("it was edited");
            let steps = steps.into_iter().rev().filter(|_| !planted(Mutant::EditNotUndone));
            tables.edit((db, key), current, stamp, (steps, 0));
        }
        UndoEntry::RestoreKept(db, bytes, Kept::Value(SharedValue::Tree(head, tree))) => {
            let Record { key, version, expires_at_ms, .. } = Encoded::at_start_of(&bytes).record();
            tables.put_tree((db, tables.keys.key(key)), head, (version, expires_at_ms), tree);
        }
        UndoEntry::RestoreKept(db, _, Kept::Value(SharedValue::Record(record))) => {
            let key = tables.keys.key(record.record().key);
            tables.put_large(db, key, tables.keys.find(db, key), &record);
        }
        UndoEntry::Rename((db, key), (other, source), version) => {
            let (key, source) = (tables.keys.key(&key), tables.keys.key(&source));
            move_large_back(tables, (db, key), (other, source), version);
        }
        UndoEntry::RestoreKept(_, _, Kept::Library(..)) => {
            tables.metadata.restore(step);
            tables.indexes.on_definitions_changed();
        }
        UndoEntry::RestoreFollowing(..)
        | UndoEntry::RestoreKept(_, _, Kept::ShardState(_))
        | UndoEntry::RestoreUser(_) => tables.metadata.restore(step),
        UndoEntry::Remove(db, key) => tables.remove(db, tables.keys.key(&key)),
        UndoEntry::Restore(db, bytes) => {
            let record = Encoded::at_start_of(&bytes).record();
            tables.put(db, tables.keys.key(record.key), &record);
        }
        UndoEntry::RestoreCold(db, cold) => restore_cold(tables, db, &cold),
    }
}

fn restore_cold(tables: &mut Tables, db: StrongDb, cold: &ColdRecord) {
    let bytes = cold.page.read();
    let record = ColdRecord::within(&bytes, cold.index).record();
    let (key, stamp) = (tables.keys.key(record.key), (record.version, record.expires_at_ms));
    match Collection::packed(&record).filter(|_| portable_value(&record).is_none()) {
        Some(it) => tables.put_tree((db, key), it.head, stamp, it.elements.to_tree()),
        None => _ = tables.put(db, key, &record),
    }
}

/// Undoes [`Tables::move_large`]. The destination keeps its bucket and gets an empty string, which the next undo
/// step replaces or removes.
fn move_large_back(
    tables: &mut Tables,
    (db, key): (StrongDb, Key<'_>),
    (other, source): (StrongDb, Key<'_>),
    version: Version,
) {
    let large = tables
        .spilling
        .find_hot(&mut tables.keys, db, key)
        .and_then(|found| tables.keys.database(db).large(found));
    let mut large = large.expect("it was moved there").clone();
    tables.put(db, key, &Record { value: Some(&[]), ..large.record() });
    large.rename(source.bytes, version);
    tables.put_large(other, source, tables.keys.find(other, source), &large);
}
