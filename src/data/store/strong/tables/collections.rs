//! How collections change. A small one is rewritten in its record, and a tree is edited in its place.

use smallvec::SmallVec;

use super::Tables;
use crate::store::{
    key::Key,
    sequence::{INVERTED_MAX, Pack, Sequence, Step, Steps, Tree},
    strong::{
        change::{Base, StrongDb},
        collection::{Form, Head, PACKED_SIZE_MAX, tree_of},
        database::Found,
    },
};
use base::record::{Db, Record, Version};

/// An edit that removes more than one in so many elements is undone by a copy of the tree, for it changes most leaves.
const COPIED_PART: usize = 8;
/// The inverse of one edit takes no more steps once it has so many bytes, because undo has 32 bits for its size.
const INVERSE_SIZE_MAX: usize = 1 << 30;

/// The value of a record that holds its elements.
type Packed = SmallVec<[u8; 2048]>;

/// What a change gives a record besides its value: a version, and an expiry.
pub(crate) type Stamp = (Version, Option<u64>);

/// What an edit needs to know of a collection. It is true until the next change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Edited {
    found: Found,
    head: Head,
    /// The number of its tree, if it has one.
    tree: Option<usize>,
    pub(crate) stamp: Stamp,
    pub(crate) len: usize,
}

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

    /// None if the key is absent or a string.
    #[inline(always)]
    pub(crate) fn edited(&self, db: StrongDb, key: Key<'_>) -> Option<Edited> {
        let database = self.database(db);
        let (found, held) = database.find_encoded(key)?;
        let held = held.record();
        let (head, form) = Head::of(&held)?;
        let (tree, len) = match form {
            Form::Packed(pack) => (None, Sequence::Packed(Pack::of(pack)).len()),
            Form::Tree { number, .. } => (Some(number), database.trees[number].len()),
        };
        Some(Edited { found, head, tree, stamp: (held.version, held.expires_at_ms), len })
    }

    /// Applies an edit from the log. One that was made for another state of its key is counted, and has no effect.
    pub(super) fn apply_edit(
        &mut self,
        (db, key): (StrongDb, Key<'_>),
        (base, stamp): (Base, Stamp),
        steps: Steps<'_>,
    ) {
        let held = self.edited(db, key).filter(|held| Base::of(held.stamp.0) == base);
        match held.and_then(|held| Some((held, steps.effect_on(held.len)?))) {
            Some((held, effect)) => {
                self.edit((db, key), held, stamp, (steps.iter(), effect.removed))
            }
            None => self.skip(stamp.0),
        }
    }

    /// Applies steps that fit a collection, and remove or replace so many of its elements.
    #[inline]
    pub(crate) fn edit<'s>(
        &mut self,
        (db, key): (StrongDb, Key<'_>),
        held: Edited,
        stamp: Stamp,
        (steps, removed): (impl Iterator<Item = Step<'s>>, usize),
    ) {
        if let Some(number) = held.tree {
            return self.edit_tree((db, key), (held, number), stamp, (steps, removed));
        }
        let database = &self.databases[self.bindings[db.index()].place];
        let Some((_, Form::Packed(pack))) = Head::of(&database.encoded(held.found).record()) else {
            unreachable!("a collection without a tree has a pack")
        };
        self.scratch.load(pack);
        steps.for_each(|step| step.apply(&mut self.scratch, &mut self.garbage.pruned));
        if let Some(pack) = self.scratch.as_pack().filter(|pack| pack.len() <= PACKED_SIZE_MAX) {
            let value = &mut Packed::new();
            held.head.value(Form::Packed(pack), value);
            self.put_at(db, key, Some(held.found), &record(key, stamp, value));
        } else {
            let tree = std::mem::take(&mut self.scratch);
            self.put_tree((db, key), held.head, stamp, tree);
        }
    }

    /// Undo gets the inverse of each step. From the first step on whose inverse would be long, it gets a copy of the
    /// tree instead, which costs only the nodes that change afterwards.
    #[inline(always)]
    fn edit_tree<'s>(
        &mut self,
        (db, key): (StrongDb, Key<'_>),
        (held, number): (Edited, usize),
        stamp: Stamp,
        (mut steps, removed): (impl Iterator<Item = Step<'s>>, usize),
    ) {
        self.show_to_images(db, key, held.found);
        let database = &mut self.databases[self.bindings[db.index()].place];
        let (tree, pruned) = (&mut database.trees[number], &mut self.garbage.pruned);
        let (old, others) = (tree.size() as u64, self.keys_and_bytes.1 - database.counts.bytes);
        let mut copy = None;
        if self.keeps_undo {
            let removes_many = removed > INVERTED_MAX && removed > held.len / COPIED_PART;
            self.undo.note_edit(db, (key.bytes, held.stamp), |inverse| {
                let end = if removes_many { 0 } else { inverse.len() + INVERSE_SIZE_MAX };
                for step in &mut steps {
                    if inverse.len() >= end || !step.invert(Sequence::Tree(tree), inverse) {
                        copy = Some((tree.clone(), step));
                        break;
                    }
                    step.apply(tree, pruned);
                }
            });
        } else {
            steps.by_ref().for_each(|step| step.apply(tree, pruned));
        }
        let mut size = tree.size() as u64;
        if let Some((copy, step)) = copy {
            std::iter::once(step).chain(steps).for_each(|step| step.apply(tree, pruned));
            size = tree.size() as u64;
            self.undo.keep_tree(db, database.encoded(held.found).bytes(), copy);
        }
        if stamp.1 == held.stamp.1 {
            database.renew(held.found, stamp.0, (old, size));
        } else {
            let value = &mut SmallVec::<[u8; 32]>::new();
            held.head.value(Form::Tree { number, size }, value);
            database.put(
                key,
                Some(held.found),
                &record(key, stamp, value),
                (self.slots, self.seed),
            );
        }
        self.keys_and_bytes.1 = others + database.counts.bytes;
        self.version = self.version.max(stamp.0);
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
