//! The notes that tell `quorate history` what a deletion does not show: that no client has asked for it, or its size.
//!
//! ```text
//!   kind 41: the key has expired, or its last fields have
//!   kind 42: the key is evicted
//!   kind 43: the key is in a slot that another shard owns
//!   kind 45, elements u64: a client deletes a large collection, or most of it
//!   kind 47, 1, name: the changes up to the next such note are those of FT.DROPINDEX
//!   kind 47, 0: its end
//! ```
//! The note comes before its change, with no other change in between. Nodes skip it.

use crate::store::strong::{Change, NoteKind};

/// Why the leader has deleted a key of its own accord.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    Expired = NoteKind::Expired as isize,
    Evicted = NoteKind::Evicted as isize,
    Moved = NoteKind::Moved as isize,
}

impl Removal {
    pub(super) fn encode(self, changes: &mut Vec<u8>) {
        Change::encode_note(self as u8, &[], changes);
    }

    /// Returns `None` if the note is of another kind.
    #[must_use]
    pub fn decode(note: &[u8]) -> Option<Self> {
        [Self::Expired, Self::Evicted, Self::Moved]
            .into_iter()
            .find(|removal| note == [*removal as u8])
    }
}

/// Marks the change by which a client deletes a large collection, or three quarters of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LargeLoss {
    /// The length of the collection before the change.
    pub elements: u64,
}

impl LargeLoss {
    /// The length from which a collection is large.
    pub const ELEMENTS_MIN: usize = 1000;

    pub(super) fn encode(self, changes: &mut Vec<u8>) {
        Change::encode_note(NoteKind::LargeLoss as u8, &[&self.elements.to_le_bytes()], changes);
    }

    /// Returns `None` if the note is of another kind.
    #[must_use]
    pub fn decode(note: &[u8]) -> Option<Self> {
        let elements = note.strip_prefix(&[NoteKind::LargeLoss as u8])?;
        Some(Self { elements: u64::from_le_bytes(elements.try_into().ok()?) })
    }
}

/// Encloses the changes by which a client drops a search index, or deletes its documents with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IndexDrop<'a> {
    /// Has the name of the index.
    Begin(&'a [u8]),
    End,
}

impl<'a> IndexDrop<'a> {
    pub(super) fn encode(self, changes: &mut Vec<u8>) {
        let parts: [&[u8]; 2] = match self {
            Self::Begin(name) => [&[1], name],
            Self::End => [&[0], &[]],
        };
        Change::encode_note(NoteKind::IndexDrop as u8, &parts, changes);
    }

    /// Returns `None` if the change is no such note.
    #[must_use]
    pub fn of(change: Change<'a>) -> Option<Self> {
        let Change::Note(note) = change else { return None };
        match note.strip_prefix(&[NoteKind::IndexDrop as u8])? {
            [1, name @ ..] => Some(Self::Begin(name)),
            _ => Some(Self::End),
        }
    }
}
