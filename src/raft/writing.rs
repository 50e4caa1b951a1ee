//! What a member has for its disk.

use crate::{
    entry::{Index, Record},
    raft::{Raft, Role},
};
use base::time::Instant;

impl Raft {
    /// When [`Raft::has_unwritten`] becomes true by itself.
    #[must_use]
    pub fn next_write(&self) -> Option<Instant> {
        self.local.commit_due()
    }

    #[must_use]
    pub fn has_unwritten(&self, now: Instant) -> bool {
        self.local.has_unwritten(now)
    }

    /// Shows the records that the disk lacks, with entries of at most `room` bytes. They must become durable together
    /// or not at all. Returns whether they must also be synced, as a promise and a map must. [`Raft::on_written`] comes
    /// before the next call.
    pub fn poll_write(&mut self, room: u64, show: impl FnMut(&Record)) -> bool {
        let commits = matches!(self.role, Role::Leader(_)) && self.local.is_sole_voter();
        self.local.write(room, commits, show)
    }

    /// Whether the disk was shown that this entry is committed. If not, it is shown that without the usual delay.
    pub fn write_commit(&mut self, index: Index) -> bool {
        self.local.write_commit(index)
    }
}
