//! The note that marks a deletion which no client has asked for, so that `quorate history` can tell it from a DEL.
//!
//! ```text
//!   kind 41: the key has expired, or its last fields have
//!   kind 42: the key is evicted
//!   kind 43: the key is in a slot that another shard owns
//! ```
//! The note comes directly before the deletion. Nodes skip it.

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
