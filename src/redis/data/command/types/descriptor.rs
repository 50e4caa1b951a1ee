//! What the code that handles keys of any type needs to know about one type.

use crate::command::{error::CommandError, propagated::Commands, room::Room, spec::Spec};
use base::rng::Rng;
use rdb::Value;
use store::{
    sequence::{Diff, Edit, Steps},
    strong::{Collection, CollectionHeader},
};

/// A slot move builds a large collection in several edits, so these functions may get only its first elements.
pub(super) struct Descriptor {
    /// The type's rows of the command table.
    pub(super) rows: &'static [Spec],
    /// Returns the reply to OBJECT ENCODING: the encoding that Redis would use with its default settings.
    pub(super) encoding: fn(Collection<'_>) -> &'static str,
    /// Returns the length that commands such as LLEN report. The type of a module has the length 1.
    pub(super) len: fn(Collection<'_>) -> usize,
    /// Whether the elements so far form a value that Redis can load.
    pub(super) is_complete: fn(Collection<'_>) -> bool,
    /// Checks that the payload of DUMP fits into a reply.
    pub(super) check_size: fn(Room, Collection<'_>) -> Result<(), CommandError<'static>>,
    /// Copies the contents into the form from which Redis' formats are written.
    pub(super) value: fn(Collection<'_>) -> Value,
    /// The inverse of `value`. Returns `None` for an inconsistent value.
    pub(super) build: fn(&mut Rng, &Value) -> Option<(CollectionHeader, Edit)>,
    /// Writes the Redis commands that have the effect of an edit.
    pub(super) propagate: fn(&PendingEdit<'_>, &mut Commands<'_>) -> Propagation,
}

/// An edit that is not applied yet.
pub(super) struct PendingEdit<'a> {
    pub(super) key: &'a [u8],
    pub(super) before: Collection<'a>,
    pub(super) steps: Steps<'a>,
    pub(super) diff: Diff<'a>,
    /// Whether a slot move delivers the edit.
    pub(super) is_moved: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Propagation {
    /// Nothing was written, because only RESTORE can bring a replica to the new state.
    NeedsRestore,
    Written,
}
