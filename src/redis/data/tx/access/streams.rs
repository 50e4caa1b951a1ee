//! The header of an extended stream, and the expiry of its producers.
//!
//! The deadline of a stream only frees memory, because a command ignores an expired ID that is still stored. So unlike
//! that of a hash it stops no follower, and a cluster that follows a source need not wait for that source.

use std::num::NonZeroU64;

use super::{Tx, keys::Place};
use crate::{
    command::types::streams,
    store::{
        Key,
        sequence::Edit,
        strong::{Change, Found},
    },
};

impl Tx<'_> {
    /// Marks an existing stream as extended, and gives it the deadline that `deadline` makes of the present one. The
    /// change is [quiet](Tx::edit_quietly).
    pub(crate) fn extend_stream(
        &mut self,
        key: Key<'_>,
        deadline: impl FnOnce(Option<NonZeroU64>) -> Option<NonZeroU64>,
    ) {
        let Some(held) = self.tables.edited(self.db, key) else { return };
        let deadline = deadline(held.head.deadline);
        if !held.head.is_extended || deadline != held.head.deadline {
            self.quietly(key, held, |tx| tx.set_deadline(key, deadline));
        }
    }

    /// Like [`Tx::edit_quietly`], for an edit that removes IDs of producers. However many those are, the history does
    /// not take that for a loss of entries.
    pub(crate) fn tidy_stream(&mut self, key: Key<'_>, edit: &Edit) {
        if let Some(held) = self.tables.edited(self.db, key).filter(|_| !edit.is_empty()) {
            self.quietly(key, held, |tx| tx.edit_at((key, held), held.stamp.1, edit.steps()));
        }
    }

    /// Handles a stream that has reached its deadline. The leader does one step of expiry, and logs a later deadline.
    /// While it follows a source, it changes keys only along with that source's commands.
    #[cold]
    pub(super) fn expire_producers(&mut self, key: Key<'_>, found: Found) -> Place {
        let may_change = self.options.leads() && (!self.only_hides() || self.caller.is_source);
        let Some(stream) = self.tables.keys.collection(self.db, found).filter(|_| may_change)
        else {
            return Place { found: Some(found), is_over: false };
        };
        let (expiry, start) =
            (streams::expire_producers(stream, self.options.wall_ms), self.changes.len());
        self.outcome.charge(expiry.examined, 0);
        self.tidy_stream(key, &expiry.edit);
        self.extend_stream(key, |_| expiry.deadline);
        if self.options.events.is_on() {
            let changes = Change::all(&self.changes[start..]).flatten();
            self.expiries.extend(changes.filter_map(|change| change.version()));
        }
        Place { found: self.tables.keys.find(self.db, key), is_over: false }
    }
}
