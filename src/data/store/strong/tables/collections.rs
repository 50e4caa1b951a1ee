//! How collections change. A small one is rewritten in its record, and a tree is edited in its place.

use smallvec::SmallVec;

use super::Tables;
use crate::store::{
    key::Key,
    sequence::{Edit, Sequence, Step, Steps, Tree},
    strong::{
        change::{Base, StrongDb},
        collection::{Form, Head, PACKED_SIZE_MAX, stored_size, tree_of},
        database::Found,
    },
};
use base::record::{Db, Record, Version};

/// An edit that removes more elements is undone by a copy of the tree, which costs only the nodes on its way.
const INVERTED_MAX: usize = 64;

/// The value of a record that holds its elements.
type Packed = SmallVec<[u8; 2048]>;

/// What a change gives a record besides its value: a version, and an expiry.
pub(crate) type Stamp = (Version, Option<u64>);

const fn record<'a>(key: Key<'a>, (version, expires_at_ms): Stamp, value: &'a [u8]) -> Record<'a> {
    Record {
        db: Db::STRONG,
        key: key.bytes,
        version,
        expires_at_ms,
        value: Some(value),
        is_collection: true,
    }
}

impl Tables {
    /// Puts a new collection, and returns the bytes of its record. That has the elements that `steps` make if they are
    /// few, and else none: the flag tells which.
    pub(crate) fn create(
        &mut self,
        (db, key): (StrongDb, Key<'_>),
        head: Head,
        stamp: Stamp,
        steps: Steps<'_>,
    ) -> (&[u8], bool) {
        let value = &mut Packed::new();
        self.scratch.load(&[]);
        if steps.0.len() <= PACKED_SIZE_MAX {
            steps.iter().for_each(|step| step.apply(&mut self.scratch, &mut self.garbage.pruned));
        }
        let pack =
            self.scratch.as_pack().filter(|pack| pack.len() <= PACKED_SIZE_MAX).unwrap_or_default();
        let is_whole = !pack.is_empty();
        head.value(Form::Packed(pack), value);
        (self.put(db, key, &record(key, stamp, value)), is_whole)
    }

    /// Applies an edit from the log. One that was made for another state of its key is counted, and has no effect.
    pub(super) fn apply_edit(
        &mut self,
        (db, key): (StrongDb, Key<'_>),
        (base, stamp): (Base, Stamp),
        steps: Steps<'_>,
    ) {
        let found =
            self.find(db, key).filter(|found| Base::of(self.record(db, *found).version) == base);
        let fit =
            found.and_then(|found| steps.effect_on(self.collection(db, found)?.elements.len()));
        match found.zip(fit) {
            Some((found, effect)) => {
                self.edit((db, key), found, stamp, (steps.iter(), effect.removed))
            }
            None => self.skip(stamp.0),
        }
    }

    /// Applies steps that fit a collection, and remove or replace so many of its elements.
    #[inline]
    pub(crate) fn edit<'s>(
        &mut self,
        (db, key): (StrongDb, Key<'_>),
        found: Found,
        stamp: Stamp,
        (steps, removed): (impl Iterator<Item = Step<'s>>, usize),
    ) {
        let place = self.bindings[db.index()].place;
        let (database, pruned) = (&self.databases[place], &mut self.garbage.pruned);
        let held = database.encoded(found).record();
        let (head, form) = Head::of(&held).expect("a collection");
        let tree = match form {
            Form::Packed(pack) => {
                self.scratch.load(pack);
                steps.for_each(|step| step.apply(&mut self.scratch, pruned));
                if let Some(pack) =
                    self.scratch.as_pack().filter(|pack| pack.len() <= PACKED_SIZE_MAX)
                {
                    let value = &mut Packed::new();
                    head.value(Form::Packed(pack), value);
                    self.put_at(db, key, Some(found), &record(key, stamp, value));
                    return;
                }
                std::mem::take(&mut self.scratch)
            }
            Form::Tree { number, .. } if self.keeps_undo && removed > INVERTED_MAX => {
                let mut tree = database.trees[number].clone();
                steps.for_each(|step| step.apply(&mut tree, pruned));
                tree
            }
            Form::Tree { number, .. } => {
                let before = (held.version, held.expires_at_ms);
                return self.edit_tree((db, key), (found, head, number), (before, stamp), steps);
            }
        };
        self.put_tree((db, key), head, stamp, tree);
    }

    #[inline]
    fn edit_tree<'s>(
        &mut self,
        (db, key): (StrongDb, Key<'_>),
        (found, head, number): (Found, Head, usize),
        (before, stamp): (Stamp, Stamp),
        steps: impl Iterator<Item = Step<'s>>,
    ) {
        self.count_out(db, key, found);
        let (place, inverse) = (self.bindings[db.index()].place, &mut Edit::new());
        let tree = &mut self.databases[place].trees[number];
        for step in steps {
            if self.keeps_undo {
                step.invert(Sequence::Tree(tree), inverse);
            }
            step.apply(tree, &mut self.garbage.pruned);
        }
        if self.keeps_undo {
            self.undo.note_edit(db, (key.bytes, before), inverse.steps());
        }
        let value = &mut SmallVec::<[u8; 32]>::new();
        head.value(Form::Tree { number, size: tree.size() as u64 }, value);
        let record = &record(key, stamp, value);
        self.count_in(stamp.0, stored_size(record));
        self.databases[place].put(key, Some(found), record, (self.slots, self.seed));
    }

    /// Gives a key the tree of another one. The two share its nodes until one of them changes.
    pub(super) fn apply_copy(
        &mut self,
        to: (StrongDb, Key<'_>),
        version: Version,
        (db, key, base): (StrongDb, &[u8], Base),
    ) {
        let held = self.get(db, key).filter(|held| Base::of(held.version) == base);
        let Some((held, (head, form))) = held.and_then(|held| Some((held, Head::of(&held)?)))
        else {
            return self.skip(version);
        };
        let stamp = (version, held.expires_at_ms);
        match form {
            Form::Tree { number, .. } => {
                self.put_tree(to, head, stamp, self.database(db).trees[number].clone())
            }
            // It was loaded from an image after it had shrunk.
            Form::Packed(_) => {
                let value = held.value.unwrap_or_default().to_vec();
                self.put(to.0, to.1, &record(to.1, stamp, &value));
            }
        }
    }

    pub(super) fn put_tree(
        &mut self,
        (db, key): (StrongDb, Key<'_>),
        head: Head,
        stamp: Stamp,
        tree: Tree,
    ) {
        let (value, size) = (&mut SmallVec::<[u8; 32]>::new(), tree.size() as u64);
        let number = self.databases[self.bindings[db.index()].place].trees.insert(tree);
        head.value(Form::Tree { number, size }, value);
        self.put(db, key, &record(key, stamp, value));
    }

    /// A record that stands for a tree is about to go. Undo gets both.
    pub(super) fn retire_tree(&mut self, db: StrongDb, found: Found) {
        let database = &mut self.databases[self.bindings[db.index()].place];
        let Some(number) = tree_of(&database.encoded(found).record()) else { return };
        let tree = database.trees.remove(number);
        if self.keeps_undo {
            self.undo.keep_tree(db, database.encoded(found).bytes(), tree);
        } else {
            self.garbage.pruned.add(tree);
        }
    }

    /// Only a repair leaves a gap in the changes. The ranks of later edits mean nothing then.
    #[cold]
    pub(super) fn skip(&mut self, version: Version) {
        (self.version, self.skipped) = (self.version.max(version), self.skipped + 1);
    }
}
