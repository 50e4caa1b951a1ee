//! The interface through which the application gets the records to write to its disk.

use crate::{
    entry::{Index, Record},
    leader::Leader,
    raft::{Raft, Role},
};
use base::time::Instant;

impl Raft {
    /// Returns when [`Raft::has_unwritten`] becomes true without further input.
    #[must_use]
    pub fn next_write(&self) -> Option<Instant> {
        self.local.commit_due()
    }

    #[must_use]
    pub fn has_unwritten(&self, now: Instant) -> bool {
        let held_after = self.as_leader().and_then(Leader::holds_entries_after);
        self.local.has_unwritten(now, held_after.unwrap_or_else(|| self.local.log.last().index))
    }

    /// Passes the unwritten records to `emit`, with at most `room` bytes of entries. They must become durable together
    /// or not at all. Returns whether they must also be synced, as a `Promise` and a configuration must. The
    /// application must call [`Raft::on_written`] before it calls this again.
    pub fn poll_write(&mut self, room: u64, emit: impl FnMut(&Record)) -> bool {
        let commits = matches!(self.role, Role::Leader(_)) && self.local.is_sole_voter();
        self.local.write(room, commits, emit)
    }

    /// Returns whether a commit index of at least `index` was handed to the disk. If not, the commit index is written
    /// without the usual delay.
    pub fn write_commit(&mut self, index: Index) -> bool {
        self.local.write_commit(index)
    }
}
