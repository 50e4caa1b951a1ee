//! Detects whether a log is shorter than what its node has acknowledged.
//!
//! A log that ends after an intact frame does not show whether there were more frames. Data that was written but not
//! synced can be lost without a power failure, because the system drops pages that it fails to write. So the length of
//! the log is kept in three other places: in the file `identity`, after a clean shutdown; in memory that outlives the
//! process while the machine runs; and at the peers, whose reports the node compares with its
//! [`Incarnations`](super::Incarnations).

use super::{
    append::{Appender, Extent},
    archive::is_archive,
    disk::{Disk, DiskError},
    frame::Seq,
    identity::{Identity, Loss, Milestone, RunInfo},
    kept,
};
use base::probe::{Mutant, planted};

/// Records after a clean shutdown how long the log was.
pub fn ended<D: Disk>(disk: &mut D, appender: &Appender<D>) -> Result<(), DiskError> {
    // Leave out the clean-shutdown frame, which may be lost without harm.
    let ended = Some(appender.last().previous());
    Identity::change(disk, |identity| Identity { ended, ..identity })
}

/// Whether a directory has had a log of which no segment is left. A copy that is made while a checkpoint replaces the
/// files can be like that, and would pass for a node without data.
pub fn lacks_log<D: Disk>(disk: &mut D) -> bool {
    // The identity comes first, so that the files reach at least as far as it says.
    let (Ok(Ok(identity)), Ok(names)) = (Identity::load(disk), disk.names()) else { return false };
    identity.reached.milestone >= Milestone::Raft
        && identity.loss != Loss::More
        && !is_archive(&names)
        && !kept::files(&names).iter().any(|file| file.is_segment() && !file.is_old)
}

impl Identity {
    /// Returns the extent of this directory's last log from the machine's memory, if the machine has not rebooted
    /// since.
    fn remembered(&self, next: &RunInfo) -> Option<Extent> {
        next.seen.filter(|seen| seen.directory_id == self.directory_id && self.is_same_boot(next))
    }

    /// Whether nothing but the machine's memory is gone, as in a new container. The system has run on, so it has kept
    /// the unsynced writes unless it has failed to write them.
    pub(super) fn lacks_only_memory(&self, next: &RunInfo) -> bool {
        self.loss == Loss::None && self.is_same_boot(next) && self.remembered(next).is_none()
    }

    fn is_same_boot(&self, next: &RunInfo) -> bool {
        !self.run_info.boot.is_empty() && self.run_info.boot == next.boot
    }

    /// Returns how much is lost of what the last incarnation, which this identity describes, had acknowledged. The log
    /// is intact up to `end`; `clean` says that a clean shutdown ended it.
    pub(super) fn loss_of(&self, end: Seq, clean: bool, next: &RunInfo) -> Loss {
        let seen = self.remembered(next);
        // A later incarnation has run, so the directory was replaced by an older copy.
        let older = seen.is_some_and(|seen| seen.incarnation > self.incarnation);
        let synced = seen.map(|seen| seen.synced).max(self.ended).unwrap_or_default();
        if (older || synced > end) && !planted(Mutant::CutNotSeen) {
            return Loss::More;
        }
        if clean || self.ended.is_some() || !self.run_info.everysec {
            return Loss::None;
        }
        // An incarnation is recorded in the machine's memory before it acknowledges anything.
        let whole =
            seen.is_some_and(|seen| seen.incarnation < self.incarnation || seen.last <= end);
        if whole { Loss::None } else { Loss::Tail }
    }
}
