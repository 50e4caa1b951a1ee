//! The undo log, which rolls changes back, newest first. Old records are copied here, so that a value can still be
//! overwritten in place. For a large record only the part that changes is copied, and a large record that is replaced
//! or removed is kept without a copy.

use std::{collections::VecDeque, sync::Arc};

use super::{
    change::{Change, StrongDb},
    keys::Binding,
    libraries::Library,
    patch::Patch,
    whole::SharedValue,
};
use base::{
    buffer::{KEPT_FOR_PEER, OutBuf},
    record::{
        Version,
        fields::{Body, Fields},
    },
    shards::ShardState,
};

/// The kinds of undo step. A step is encoded as its bytes, followed by their size (u32), a database (u8) and its kind.
const RESTORE: u8 = 0;
const REMOVE: u8 = 1;
const REARRANGE: u8 = 2;
const RESTORE_SHARED: u8 = 3;
const PATCH: u8 = 4;
const MOVE_BACK: u8 = 5;
const EDIT: u8 = 6;
const RESTORE_SHARD_STATE: u8 = 8;
const RENAME: u8 = 9;
const RESTORE_LIBRARY: u8 = 11;
const RESTORE_FOLLOWING: u8 = 12;
const RESTORE_USER: u8 = 13;
const TRAILER_SIZE: usize = 6;
/// A buffer with more capacity than this shrinks when less than one part in [`SPARSE_PART`] of it is in use.
const SHRUNK_SIZE_MIN: usize = KEPT_FOR_PEER;
const SPARSE_PART: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Undo {
    steps: OutBuf,
    /// Number of bytes that have been dropped from the front of `steps`.
    forgotten: u64,
    /// Flushes and swaps, each with the position of its step.
    old_bindings: VecDeque<(u64, OldBindings)>,
    /// Large records and trees, each with the position of its step. `kept_size` is the sum of their overhead.
    kept: VecDeque<(u64, SharedValue)>,
    kept_size: usize,
    /// Earlier libraries, each with the position of its step. Their sizes are in `kept_size`.
    libraries: VecDeque<(u64, OldLibrary)>,
    /// Earlier shard states, each with the position of its step.
    shard_states: VecDeque<(u64, Option<VersionedShardState>)>,
}

/// The shard state, with the version of the change that set it.
pub(super) type VersionedShardState = (Version, Arc<ShardState>);

/// The library that a change has replaced, if any, and the (`stamp`, `changed`) of the libraries before it.
pub(super) type OldLibrary = (Option<Arc<Library>>, (Version, Version));

/// The bindings before a flush or swap.
#[derive(Clone, Copy, Debug)]
pub(super) enum OldBindings {
    /// The old binding keeps the flushed records alive.
    Flush(StrongDb, Binding),
    Swap([(StrongDb, Binding); 2]),
}

pub(super) enum UndoEntry {
    /// Undoes an edit. Holds the key, its earlier (version, expiry time), and the inverse steps, which must be applied
    /// in reverse order.
    Edit(StrongDb, Vec<u8>, (Version, Option<u64>), Vec<u8>),
    /// Moves an already restored key back to its old position: (layout of its table, bucket) before it was
    /// deleted.
    MoveBack(StrongDb, Vec<u8>, (u64, usize)),
    /// Applies an encoded patch.
    Patch(StrongDb, Vec<u8>),
    Rearrange(OldBindings),
    /// Removes a key that did not exist before.
    Remove(StrongDb, Vec<u8>),
    /// Moves a large string from the first key back to the second, where it had this version.
    Rename((StrongDb, Vec<u8>), (StrongDb, Vec<u8>), Version),
    /// Restores an encoded record.
    Restore(StrongDb, Vec<u8>),
    RestoreMetadata(OldMetadata),
    /// Restores a large record, or a tree and the encoded record that referred to it.
    RestoreShared(StrongDb, Vec<u8>, SharedValue),
}

pub(super) enum OldMetadata {
    /// The stream and the value of a `Change::Following`.
    Following(Vec<u8>, Vec<u8>),
    /// The library of this name.
    Library(Vec<u8>, OldLibrary),
    ShardState(Option<VersionedShardState>),
    /// A user or the users' stamp, as an encoded `Change::User`.
    User(Vec<u8>),
}

impl Undo {
    /// Returns the position of the next step, counted in bytes from the first step ever written.
    pub(super) const fn end(&self) -> u64 {
        self.forgotten + self.steps.len() as u64
    }

    pub(super) const fn size(&self) -> usize {
        self.steps.len() + self.kept_size
    }

    /// Records undo for a key that is about to change. `current` is its encoded record, or `None` if it does not exist.
    #[inline]
    pub(super) fn note(&mut self, db: StrongDb, key: &[u8], current: Option<&[u8]>) {
        self.push(current.unwrap_or(key), db, if current.is_some() { RESTORE } else { REMOVE });
    }

    /// Records undo for a large value without copying it. `record` is the encoded record of a tree, or else empty.
    pub(super) fn keep(&mut self, db: StrongDb, record: &[u8], value: SharedValue) {
        self.kept_size += value.overhead();
        self.kept.push_back((self.end(), value));
        self.push(record, db, RESTORE_SHARED);
    }

    #[inline]
    pub(super) fn record_edit(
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

    pub(super) fn record_patch(&mut self, db: StrongDb, inverse: &Patch<'_>) {
        let before = self.steps.len();
        inverse.encode(self.steps.tail());
        self.end_step(self.steps.len() - before, db, PATCH);
    }

    /// Records the table layout and the bucket of a key that is about to be deleted.
    pub(super) fn record_bucket(
        &mut self,
        db: StrongDb,
        key: &[u8],
        (layout, bucket): (u64, usize),
    ) {
        let before = self.steps.len();
        Body::of(self.steps.tail()).u64(layout).u32(bucket as u32).rest(key);
        self.end_step(self.steps.len() - before, db, MOVE_BACK);
    }

    /// Records that `key` has got the large string that `source` had at `version`.
    pub(super) fn record_rename(
        &mut self,
        (db, key): (StrongDb, &[u8]),
        (other, source): (StrongDb, &[u8]),
        version: Version,
    ) {
        let before = self.steps.len();
        Body::of(self.steps.tail()).sized(key).u8(other.number()).sized(source).version(version);
        self.end_step(self.steps.len() - before, db, RENAME);
    }

    pub(super) fn record_following(&mut self, stream: &[u8], old: &[u8]) {
        let before = self.steps.len();
        Body::of(self.steps.tail()).sized(stream).rest(old);
        self.end_step(self.steps.len() - before, StrongDb::FIRST, RESTORE_FOLLOWING);
    }

    pub(super) fn record_user(&mut self, old: Change<'_>) {
        let mut bytes = Vec::new();
        old.encode(&mut bytes);
        self.push(&bytes, StrongDb::FIRST, RESTORE_USER);
    }

    pub(super) fn keep_library(&mut self, name: &[u8], old: OldLibrary) {
        self.kept_size += old.0.as_deref().map_or(0, Library::size);
        self.libraries.push_back((self.end(), old));
        self.push(name, StrongDb::FIRST, RESTORE_LIBRARY);
    }

    pub(super) fn keep_shard_state(&mut self, current: Option<VersionedShardState>) {
        self.shard_states.push_back((self.end(), current));
        self.push(&[], StrongDb::FIRST, RESTORE_SHARD_STATE);
    }

    pub(super) fn record_bindings(&mut self, bindings: OldBindings) {
        self.old_bindings.push_back((self.end(), bindings));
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

    /// Removes and returns the newest step.
    pub(super) fn pop(&mut self) -> Option<UndoEntry> {
        let &[a, b, c, d, db, kind] = self.steps.pending().last_chunk::<TRAILER_SIZE>()?;
        let (all, db) = (self.steps.tail(), StrongDb::stored(db)?);
        all.truncate(all.len() - TRAILER_SIZE);
        let bytes = all.split_off(all.len() - u32::from_le_bytes([a, b, c, d]) as usize);
        Some(match kind {
            RESTORE => UndoEntry::Restore(db, bytes),
            RESTORE_SHARED => {
                let (_, value) = self.kept.pop_back()?;
                self.kept_size -= value.overhead();
                UndoEntry::RestoreShared(db, bytes, value)
            }
            EDIT => {
                let mut fields = Fields::of(&bytes);
                let (key, version, end) =
                    (fields.sized()?.to_vec(), fields.version()?, fields.u64()?);
                UndoEntry::Edit(
                    db,
                    key,
                    (version, (end > 0).then_some(end)),
                    fields.rest()?.to_vec(),
                )
            }
            RESTORE_FOLLOWING => {
                let mut fields = Fields::of(&bytes);
                let (stream, value) = (fields.sized()?.to_vec(), fields.rest()?.to_vec());
                UndoEntry::RestoreMetadata(OldMetadata::Following(stream, value))
            }
            RESTORE_LIBRARY => {
                let (_, old) = self.libraries.pop_back()?;
                self.kept_size -= old.0.as_deref().map_or(0, Library::size);
                UndoEntry::RestoreMetadata(OldMetadata::Library(bytes, old))
            }
            RESTORE_SHARD_STATE => {
                UndoEntry::RestoreMetadata(OldMetadata::ShardState(self.shard_states.pop_back()?.1))
            }
            RESTORE_USER => UndoEntry::RestoreMetadata(OldMetadata::User(bytes)),
            PATCH => UndoEntry::Patch(db, bytes),
            MOVE_BACK => {
                let mut fields = Fields::of(&bytes);
                let to = (fields.u64()?, fields.u32()? as usize);
                UndoEntry::MoveBack(db, fields.rest()?.to_vec(), to)
            }
            RENAME => {
                let mut fields = Fields::of(&bytes);
                let key = (db, fields.sized()?.to_vec());
                let source = (StrongDb::stored(fields.u8()?)?, fields.sized()?.to_vec());
                UndoEntry::Rename(key, source, fields.version()?)
            }
            REMOVE => UndoEntry::Remove(db, bytes),
            _ => UndoEntry::Rearrange(self.old_bindings.pop_back()?.1),
        })
    }

    /// Removes and returns the oldest kept value, if its step is before position `until`.
    #[inline]
    pub(super) fn forget_kept(&mut self, until: u64) -> Option<SharedValue> {
        let (_, value) = self.kept.pop_front_if(|(at, _)| *at < until)?;
        self.kept_size -= value.overhead();
        Some(value)
    }

    /// Drops the steps before position `until`, whose kept values must have been taken. For each flush among them,
    /// `release` is called with the index of the flushed database.
    pub(super) fn forget(&mut self, until: u64, mut release: impl FnMut(usize)) {
        let count = until.saturating_sub(self.forgotten);
        let was_large = self.steps.capacity() > SHRUNK_SIZE_MIN;
        self.steps.consume_of_peer(count as usize);
        self.forgotten += count;
        while let Some((_, (old, _))) = self.libraries.pop_front_if(|(at, _)| *at < until) {
            self.kept_size -= old.as_deref().map_or(0, Library::size);
        }
        while self.shard_states.pop_front_if(|(at, _)| *at < until).is_some() {}
        while let Some((_, bindings)) = self.old_bindings.pop_front_if(|(at, _)| *at < until) {
            if let OldBindings::Flush(_, Binding { slab_key, .. }) = bindings {
                release(slab_key);
            }
        }
        if was_large && self.steps.len() <= self.steps.capacity() / SPARSE_PART {
            self.shrink();
        }
    }

    /// Frees the capacity that a large request has left behind. A busy leader always has some steps, so it is not
    /// enough to do that when the log is empty.
    #[cold]
    fn shrink(&mut self) {
        self.steps.tail().shrink_to_fit();
        self.kept.shrink_to_fit();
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
        assert!(matches!(undo.pop(), Some(UndoEntry::Remove(_, key)) if key == b"later"));
    }
}
