//! How to take changes back, newest first. Old records are copied here, so that a value is still overwritten in place.
//! Of a large one only the part that changes is copied, and one that leaves its place is kept as it is.

use std::{collections::VecDeque, sync::Arc};

use super::{change::StrongDb, patch::Patch};
use crate::store::{large::Large, sequence::Tree};
use base::{
    buffer::OutBuf,
    record::{
        Version,
        fields::{Body, Fields},
    },
    shards::Layout,
};

/// Each step is its bytes, then their size u32, a database u8 and one of these.
const RESTORE: u8 = 0;
const REMOVE: u8 = 1;
const REARRANGE: u8 = 2;
const RESTORE_KEPT: u8 = 3;
const PATCH: u8 = 4;
const MOVE_BACK: u8 = 5;
const EDIT: u8 = 6;
const RESTORE_TREE: u8 = 7;
const RESTORE_LAYOUT: u8 = 8;
const TRAILER_SIZE: usize = 6;
/// A buffer with more capacity shrinks when less than one part in [`SPARSE_PART`] of it is in use.
const SHRUNK_SIZE_MIN: usize = 1024 * 1024;
const SPARSE_PART: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Undo {
    steps: OutBuf,
    /// Bytes that have left `steps` at the front.
    forgotten: u64,
    /// Flushes and swaps, each with the position of its step.
    arrangements: VecDeque<(u64, Arrangement)>,
    /// The same for large records, and the sum of their sizes.
    kept: VecDeque<(u64, Large)>,
    kept_size: usize,
    /// The same for trees.
    trees: VecDeque<(u64, Tree)>,
    /// The same for what this shard knew about shards.
    layouts: VecDeque<(u64, Option<Logged>)>,
}

/// A layout, and the version of the change that has set it.
pub(super) type Logged = (Version, Arc<Layout>);

/// Which records each database has, and when that last changed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Binding {
    /// The place of its records among all databases.
    pub(super) place: usize,
    /// The last flush or swap.
    pub(super) replaced: Version,
    /// No key that came after this version has gone by a flush or swap.
    pub(super) lost: Version,
}

/// The bindings before a flush or swap.
#[derive(Clone, Copy, Debug)]
pub(super) enum Arrangement {
    /// It holds the old records.
    Flush(StrongDb, Binding),
    Swap([(StrongDb, Binding); 2]),
}

pub(super) enum Step {
    /// A key, the version and the expiry that it had, and the steps of an edit, which are to be applied in reverse
    /// order.
    Edit(StrongDb, Vec<u8>, (Version, Option<u64>), Vec<u8>),
    /// A key that is restored already, with the layout of its table and its bucket before it was deleted.
    MoveBack(StrongDb, Vec<u8>, (u64, usize)),
    /// An encoded patch.
    Patch(StrongDb, Vec<u8>),
    Rearrange(Arrangement),
    /// The key did not exist.
    Remove(StrongDb, Vec<u8>),
    /// An encoded record.
    Restore(StrongDb, Vec<u8>),
    RestoreLarge(StrongDb, Large),
    /// An encoded record, and the tree that it stood for.
    RestoreTree(StrongDb, Vec<u8>, Tree),
    RestoreLayout(Option<Logged>),
}

impl Undo {
    /// Where the next step goes, counted from the first byte ever.
    pub(super) const fn end(&self) -> u64 {
        self.forgotten + self.steps.len() as u64
    }

    pub(super) const fn size(&self) -> usize {
        self.steps.len() + self.kept_size
    }

    /// A key is about to change. `held` is its record.
    #[inline]
    pub(super) fn note(&mut self, db: StrongDb, key: &[u8], held: Option<&[u8]>) {
        self.push(held.unwrap_or(key), db, if held.is_some() { RESTORE } else { REMOVE });
    }

    /// The same for a large record that is about to leave its place.
    pub(super) fn keep(&mut self, db: StrongDb, held: &Large) {
        self.kept.push_back((self.end(), held.clone()));
        self.kept_size += held.bytes().len();
        self.push(&[], db, RESTORE_KEPT);
    }

    /// The same for a record that stands for a tree.
    pub(super) fn keep_tree(&mut self, db: StrongDb, held: &[u8], tree: Tree) {
        self.trees.push_back((self.end(), tree));
        self.push(held, db, RESTORE_TREE);
    }

    #[inline]
    pub(super) fn note_edit(
        &mut self,
        db: StrongDb,
        (key, (version, end)): (&[u8], (Version, Option<u64>)),
        write_inverse: impl FnOnce(&mut Vec<u8>),
    ) {
        let before = self.steps.len();
        Body::of(self.steps.tail()).sized(key).version(version).u64(end.unwrap_or(0));
        write_inverse(self.steps.tail());
        self.end_step(self.steps.len() - before, db, EDIT);
    }

    pub(super) fn note_patch(&mut self, db: StrongDb, inverse: &Patch<'_>) {
        let before = self.steps.len();
        inverse.encode(self.steps.tail());
        self.end_step(self.steps.len() - before, db, PATCH);
    }

    /// A key is about to be deleted from this bucket of a table with this layout.
    pub(super) fn note_bucket(&mut self, db: StrongDb, key: &[u8], (layout, bucket): (u64, usize)) {
        let before = self.steps.len();
        Body::of(self.steps.tail()).u64(layout).u32(bucket as u32).rest(key);
        self.end_step(self.steps.len() - before, db, MOVE_BACK);
    }

    pub(super) fn keep_layout(&mut self, held: Option<Logged>) {
        self.layouts.push_back((self.end(), held));
        self.push(&[], StrongDb::FIRST, RESTORE_LAYOUT);
    }

    pub(super) fn note_arrangement(&mut self, arrangement: Arrangement) {
        self.arrangements.push_back((self.end(), arrangement));
        self.push(&[], StrongDb::FIRST, REARRANGE);
    }

    #[inline]
    fn push(&mut self, bytes: &[u8], db: StrongDb, kind: u8) {
        self.steps.extend(bytes);
        self.end_step(bytes.len(), db, kind);
    }

    #[inline]
    fn end_step(&mut self, size: usize, db: StrongDb, kind: u8) {
        let [a, b, c, d] = (size as u32).to_le_bytes();
        self.steps.extend(&[a, b, c, d, db.number(), kind]);
    }

    /// Takes the newest step.
    pub(super) fn pop(&mut self) -> Option<Step> {
        let &[a, b, c, d, db, kind] = self.steps.pending().last_chunk::<TRAILER_SIZE>()?;
        let (all, db) = (self.steps.tail(), StrongDb::new(db)?);
        all.truncate(all.len() - TRAILER_SIZE);
        let bytes = all.split_off(all.len() - u32::from_le_bytes([a, b, c, d]) as usize);
        Some(match kind {
            RESTORE => Step::Restore(db, bytes),
            RESTORE_KEPT => {
                let (_, held) = self.kept.pop_back()?;
                self.kept_size -= held.bytes().len();
                Step::RestoreLarge(db, held)
            }
            RESTORE_TREE => Step::RestoreTree(db, bytes, self.trees.pop_back()?.1),
            EDIT => {
                let mut fields = Fields::of(&bytes);
                let (key, version, end) =
                    (fields.sized()?.to_vec(), fields.version()?, fields.u64()?);
                Step::Edit(db, key, (version, (end > 0).then_some(end)), fields.rest()?.to_vec())
            }
            RESTORE_LAYOUT => Step::RestoreLayout(self.layouts.pop_back()?.1),
            PATCH => Step::Patch(db, bytes),
            MOVE_BACK => {
                let mut fields = Fields::of(&bytes);
                let to = (fields.u64()?, fields.u32()? as usize);
                Step::MoveBack(db, fields.rest()?.to_vec(), to)
            }
            REMOVE => Step::Remove(db, bytes),
            _ => Step::Rearrange(self.arrangements.pop_back()?.1),
        })
    }

    /// The next tree of a step before a position.
    #[inline]
    pub(super) fn forget_tree(&mut self, until: u64) -> Option<Tree> {
        self.trees.pop_front_if(|(at, _)| *at < until).map(|(_, tree)| tree)
    }

    /// Drops the steps before a position. `release` gets the places of flushed databases among them.
    pub(super) fn forget(&mut self, until: u64, mut release: impl FnMut(usize)) {
        let count = until.saturating_sub(self.forgotten);
        let was_large = self.steps.capacity() > SHRUNK_SIZE_MIN;
        self.steps.consume_of_peer(count as usize);
        self.forgotten += count;
        while let Some((_, held)) = self.kept.pop_front_if(|(at, _)| *at < until) {
            self.kept_size -= held.bytes().len();
        }
        while self.layouts.pop_front_if(|(at, _)| *at < until).is_some() {}
        while let Some((_, arrangement)) = self.arrangements.pop_front_if(|(at, _)| *at < until) {
            if let Arrangement::Flush(_, Binding { place, .. }) = arrangement {
                release(place);
            }
        }
        if was_large && self.steps.len() <= self.steps.capacity() / SPARSE_PART {
            self.shrink();
        }
    }

    /// Frees the room that a large request has left. A busy leader always has some steps, so it is not enough to do
    /// that when none is left.
    #[cold]
    fn shrink(&mut self) {
        self.steps.tail().shrink_to_fit();
        self.kept.shrink_to_fit();
        self.trees.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_of_a_large_request_is_freed_while_later_steps_remain() {
        let mut undo = Undo::default();
        (0..200_000).for_each(|_| undo.note(StrongDb::FIRST, b"12345678", None));
        assert_eq!(undo.size(), 200_000 * (8 + TRAILER_SIZE));
        let committed = undo.end();
        undo.note(StrongDb::FIRST, b"later", None);
        undo.forget(committed, |_| {});
        assert!(undo.steps.capacity() < 1000, "{}", undo.steps.capacity());
        assert!(matches!(undo.pop(), Some(Step::Remove(_, key)) if key == b"later"));
    }
}
