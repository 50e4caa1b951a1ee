//! Writes snapshots in slices of bounded size, however large their values are.
//!
//! A slice contains whole changes, or one piece of a [large](Change::is_large) change. Checkpoints, snapshots, backups
//! and slot moves all use this format for pieces:
//!
//! ```text
//!   size of the whole change u32, offset of the piece in it u32, bytes
//! ```
//! The pieces of one change are consecutive. A snapshot splits the strings above [`WHOLE_IN_SNAPSHOT_MAX`], and the
//! elements above about twice that. Other writers split only what exceeds `Limits::whole_value_max`.

use crate::turn::WaitBudget;
use base::record::{
    STRONG_VALUE_SIZE_MAX,
    fields::{Body, Fields},
};
use data::store::strong::{Change, LargeChange, SnapshotId, Tables};

/// Maximum bytes of a change that is split into pieces. The changes of one request are limited to this size.
pub const CHANGE_SIZE_MAX: usize = 5 * STRONG_VALUE_SIZE_MAX;
/// The longest string that a snapshot writes whole. Several slices wait for the disk or a link at a time, and each is
/// copied on its way. With larger values in them, they would take more than the margin of a small process.
const WHOLE_IN_SNAPSHOT_MAX: usize = 256 * 1024;
/// Minimum bytes of a piece other than the last one, so that the header is a small share of it.
const PIECE_SIZE_MIN: usize = 64;
/// The factor by which the buffer of a change grows while its pieces arrive.
const GROWTH: usize = 32;

/// A byte range of an encoded change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChangePiece<'a> {
    /// Size of the whole change in bytes.
    size: usize,
    offset: usize,
    bytes: &'a [u8],
}

impl<'a> ChangePiece<'a> {
    pub(crate) fn decode(encoded: &'a [u8]) -> Option<Self> {
        let mut fields = Fields::of(encoded);
        let (size, offset, bytes) =
            (fields.u32()? as usize, fields.u32()? as usize, fields.rest()?);
        let fits = size <= CHANGE_SIZE_MAX && !bytes.is_empty() && offset + bytes.len() <= size;
        fits.then_some(Self { size, offset, bytes })
    }
}

/// Cuts one change into pieces.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Splitter {
    change: LargeChange,
    offset: usize,
}

impl Splitter {
    pub(crate) const fn new(change: LargeChange) -> Self {
        Self { change, offset: 0 }
    }

    pub(crate) fn copy_of(change: &Change<'_>) -> Self {
        Self::new(LargeChange::copy_of(change))
    }

    /// Returns the number of bytes of the change that are not written yet.
    pub(crate) fn left(&self) -> usize {
        self.change.size() - self.offset
    }

    /// Appends the next piece, which has about `size` bytes.
    pub(crate) fn write(&mut self, size: usize, out: &mut Vec<u8>) {
        Body::of(out).u32(self.change.size() as u32).u32(self.offset as u32);
        let (mut start, mut end) =
            (self.offset, self.offset + self.left().min(size.max(PIECE_SIZE_MIN)));
        self.offset = end;
        for slice in self.change.slices() {
            out.extend_from_slice(&slice[start.min(slice.len())..end.min(slice.len())]);
            (start, end) = (start.saturating_sub(slice.len()), end.saturating_sub(slice.len()));
        }
    }
}

/// The error for a piece that does not continue the current change, which means that a piece is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MissingPiece;

/// Reassembles changes from pieces. Allocates memory according to the bytes received, and not the announced size.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Joiner {
    /// Size of the whole change in bytes.
    size: usize,
    begun: Vec<u8>,
}

impl Joiner {
    /// Returns the whole size of the change whose pieces are being added, or 0 if there is none.
    pub(crate) const fn awaited_size(&self) -> usize {
        if self.begun.is_empty() { 0 } else { self.size }
    }

    /// Adds the next piece, and returns the encoded change if that completes it. The first piece of a change replaces
    /// an incomplete change, so a reader must also check [`Joiner::is_empty`] or count the pieces.
    pub(crate) fn take(&mut self, piece: ChangePiece<'_>) -> Result<Option<Vec<u8>>, MissingPiece> {
        if piece.offset == 0 {
            *self = Self { size: piece.size, begun: Vec::new() };
        } else if (piece.size, piece.offset) != (self.size, self.begun.len()) {
            *self = Self::default();
            return Err(MissingPiece);
        }
        let end = piece.offset + piece.bytes.len();
        if end > self.begun.capacity() {
            // The capacities are counted down from the whole size, so that little is copied and left behind.
            let whole = LargeChange::capacity_for(self.size);
            let steps = std::iter::successors(Some(whole), |size| Some(size / GROWTH));
            let room = steps.take_while(|room| *room >= end).last().unwrap_or(end);
            self.begun.reserve_exact(room - self.begun.len());
        }
        self.begun.extend_from_slice(piece.bytes);
        Ok((end == self.size).then(|| std::mem::take(self).begun))
    }

    /// Whether no change is partly assembled.
    pub(crate) const fn is_empty(&self) -> bool {
        self.begun.is_empty()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SliceKind {
    Changes,
    Piece,
}

/// Number of steps in which a slice of cold data is read.
const COLD_STEPS: usize = 8;

/// Reads a snapshot of the tables slice by slice.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Slices {
    /// The snapshot, until all its keys are written.
    snapshot: Option<SnapshotId>,
    /// Whether the whole snapshot has been read, except for its large changes.
    is_read: bool,
    /// The large change that is being written.
    large: Option<Splitter>,
}

impl Slices {
    /// Wraps a snapshot that has just been started. Changes that are large by the limit `value_size_max`, or by
    /// [`WHOLE_IN_SNAPSHOT_MAX`] if that is lower, are split into pieces.
    pub(crate) fn new(snapshot: SnapshotId, value_size_max: usize, tables: &mut Tables) -> Self {
        let whole_max = value_size_max.min(WHOLE_IN_SNAPSHOT_MAX);
        tables.old_values.snapshot(snapshot).set_large_changes_aside(whole_max);
        Self { snapshot: Some(snapshot), is_read: false, large: None }
    }

    /// Leaves out the libraries, which belong to no slot. No slice may have been written yet.
    pub(crate) fn without_libraries(self, tables: &mut Tables) -> Self {
        self.snapshot.iter().for_each(|id| tables.old_values.snapshot(*id).omit_libraries());
        self
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.snapshot.is_none()
    }

    /// Returns the kind of slice that the next call of [`Slices::write`] appends.
    pub(crate) const fn next_kind(&self) -> SliceKind {
        if self.large.is_some() { SliceKind::Piece } else { SliceKind::Changes }
    }

    /// Appends the next slice, of about `size` bytes, or fewer if the scratch file is slow (D7).
    pub(crate) fn write(&mut self, tables: &mut Tables, size: usize, out: &mut Vec<u8>) {
        if self.large.is_some() || tables.keys.cold_memory() == 0 {
            return self.write_step(tables, size, out);
        }
        let (waits, end) = (WaitBudget::new(tables), out.len() + size);
        for _ in 0..COLD_STEPS {
            self.write_step(tables, size.div_ceil(COLD_STEPS), out);
            if self.large.is_some() || out.len() >= end || waits.is_spent(tables) {
                return;
            }
        }
    }

    fn write_step(&mut self, tables: &mut Tables, size: usize, out: &mut Vec<u8>) {
        let Some(snapshot) = self.snapshot else { return };
        match &mut self.large {
            Some(large) => large.write(size, out),
            None => {
                self.is_read = tables.read_snapshot(snapshot, size, |change| change.encode(out))
            }
        }
        if self.large.as_ref().is_none_or(|large| large.left() == 0) {
            self.large =
                tables.old_values.snapshot(snapshot).take_large_change().map(Splitter::new);
        }
        if self.is_read && self.large.is_none() {
            self.abandon(tables);
        }
    }

    /// Ends the snapshot and frees its memory.
    pub(crate) fn abandon(&mut self, tables: &mut Tables) {
        self.large = None;
        self.snapshot.take().into_iter().for_each(|snapshot| tables.end_snapshot(snapshot));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{
        limits::Limits,
        record::{Db, Record, Version},
    };
    use data::store::{
        sequence::Edit,
        strong::{Base, Kind, StrongDb},
    };

    const DB: StrongDb = StrongDb::FIRST;
    const VALUE_SIZE_MAX: usize = 1000;
    const SLICE: usize = 500;

    fn put<'a>(key: &'a [u8], value: &'a [u8], version: u128) -> Record<'a> {
        let (version, value) = (Version::from_bits(version), Some(value));
        Record { db: Db::STRONG, key, version, expires_at_ms: None, value, is_collection: false }
    }

    fn bytes(size: usize) -> Vec<u8> {
        (0..size).map(|at| (at % 251) as u8).collect()
    }

    /// Returns tables with strings and list elements on both sides of the size limit, stored both in cells and in
    /// separate allocations.
    fn filled() -> Tables {
        let (mut tables, mut edit) = (Tables::new(4, 1), Edit::new());
        for (number, size) in [10, 1000, 1001, 5000, 70_000].into_iter().enumerate() {
            tables.apply_at(
                Change::Put { db: DB, record: put(&[number as u8], &bytes(size), 1) },
                None,
            );
        }
        let list = Record { is_collection: true, ..put(b"list", &[Kind::List as u8], 2) };
        tables.apply_at(Change::Put { db: DB, record: list }, None);
        [9000, 5, 2200, 30_000, 6, 7, 9000].iter().for_each(|size| edit.push(&[&bytes(*size)]));
        let (version, base, steps) = (Version::from_bits(3), Base::of(list.version), edit.steps());
        let fill = Change::Edit { db: DB, version, key: b"list", base, expires_at_ms: None, steps };
        tables.apply_at(fill, None);
        tables
    }

    #[test]
    fn a_snapshot_with_large_values_comes_in_small_slices_whenever_its_keys_are_overwritten() {
        let expected = filled().digest();
        for overwritten_at in [0, 1, 2, 5, 50, 150, usize::MAX] {
            let (mut tables, mut loaded) = (filled(), Tables::new(4, 2));
            loaded.reset(tables.version());
            let mut slices = Slices::new(tables.begin_snapshot(), VALUE_SIZE_MAX, &mut tables);
            let (mut joiner, mut count) = (Joiner::default(), 0);
            while !slices.is_done() {
                for key in [&[3][..], &[4], b"list"].into_iter().filter(|_| count == overwritten_at)
                {
                    let value = vec![0; 70_000];
                    tables.apply_at(Change::Put { db: DB, record: put(key, &value, 9) }, None);
                }
                let (kind, mut slice) = (slices.next_kind(), Vec::new());
                slices.write(&mut tables, SLICE, &mut slice);
                assert!(slice.len() < SLICE + 2 * VALUE_SIZE_MAX, "{} bytes", slice.len());
                assert!(match kind {
                    SliceKind::Changes => loaded.apply_all(&slice, |_, _| {}),
                    SliceKind::Piece => {
                        let joined = joiner.take(ChangePiece::decode(&slice).unwrap()).unwrap();
                        joined.is_none_or(|change| loaded.apply_large(change))
                    }
                });
                count += 1;
            }
            assert!(joiner.is_empty());
            assert_eq!((loaded.digest(), loaded.skipped), (expected, 0), "{overwritten_at}");
        }
    }

    #[test]
    fn a_value_of_a_megabyte_makes_no_large_slice_under_the_default_limits() {
        let Limits { whole_value_max, checkpoint_slice, .. } = Limits::DEFAULT;
        let mut tables = Tables::new(4, 1);
        tables.apply_at(Change::Put { db: DB, record: put(b"k", &bytes(1 << 20), 1) }, None);
        let mut slices = Slices::new(tables.begin_snapshot(), whole_value_max, &mut tables);
        let mut written = 0;
        while !slices.is_done() {
            let mut slice = Vec::new();
            slices.write(&mut tables, checkpoint_slice, &mut slice);
            assert!(slice.len() < 2 * checkpoint_slice, "{} bytes", slice.len());
            written += slice.len();
        }
        assert!(written > 1 << 20);
    }

    #[test]
    fn a_large_string_stays_in_the_buffer_in_which_it_was_joined() {
        let value = bytes(70_000);
        let mut splitter = Splitter::copy_of(&Change::Put { db: DB, record: put(b"k", &value, 1) });
        let (mut joiner, mut joined) = (Joiner::default(), None);
        while joined.is_none() {
            let mut piece = Vec::new();
            splitter.write(SLICE, &mut piece);
            joined = joiner.take(ChangePiece::decode(&piece).unwrap()).unwrap();
        }
        let (joined, mut tables) = (joined.unwrap(), Tables::new(4, 1));
        let buffer = joined.as_ptr()..joined.as_ptr().wrapping_add(joined.capacity());
        assert!(tables.apply_large(joined));
        let version = Version::from_bits(2);
        tables.apply_at(Change::Expire { db: DB, version, key: b"k", at_ms: Some(9) }, None);
        let stored = tables.keys.record_of(DB, tables.keys.key(b"k")).unwrap().value.unwrap();
        assert!(stored == value && buffer.contains(&stored.as_ptr()));
    }

    #[test]
    fn no_change_is_made_of_pieces_with_a_gap() {
        let value = bytes(300);
        let mut splitter = Splitter::copy_of(&Change::Put { db: DB, record: put(b"k", &value, 1) });
        let mut pieces = Vec::new();
        while splitter.left() > 0 {
            pieces.push(Vec::new());
            splitter.write(100, pieces.last_mut().unwrap());
        }
        let joined = |pieces: &[Vec<u8>]| {
            let mut joiner = Joiner::default();
            let take = |piece: &Vec<u8>| joiner.take(ChangePiece::decode(piece)?).ok().flatten();
            pieces.iter().filter_map(take).count()
        };
        assert_eq!(joined(&[&pieces[..], &pieces].concat()), 2);
        for lost in 0..pieces.len() {
            let rest = [&pieces[..lost], &pieces[lost + 1..], &pieces[1..]].concat();
            // Without its last piece, the first change is followed by a piece that is out of place.
            assert_eq!(joined(&rest), 0, "without piece {lost}");
        }
    }
}
