//! Whether a log is shorter than what its node has acknowledged.
//!
//! A log that ends after an intact frame does not tell whether there were more. Data that was written
//! but not synced can be lost without a power failure: the system drops what it can't write. So three
//! places remember how long the log was: the file `identity`, after a clean shutdown; memory that
//! outlives the process while the machine runs; and the peers, whose memory the node compares with its
//! [`History`](super::History).

use super::{
    append::{Appender, Extent},
    disk::{Disk, DiskError},
    frame::Seq,
    identity::{Identity, Loss, RunInfo},
};
use base::probe::{Mutant, planted};

/// Records after a clean shutdown how long the log was.
pub fn ended<D: Disk>(disk: &mut D, appender: &Appender<D>) -> Result<(), DiskError> {
    // The mark of the shutdown itself may be lost.
    let ended = Some(appender.last().previous());
    Identity::change(disk, |identity| Identity { ended, ..identity })
}

impl Identity {
    /// What the machine remembers of the last log in this directory, if it has not restarted since.
    fn remembered(&self, next: &RunInfo) -> Option<Extent> {
        let same_boot = !self.run_info.boot.is_empty() && self.run_info.boot == next.boot;
        next.seen.filter(|seen| seen.directory_id == self.directory_id && same_boot)
    }

    /// What is lost of what this incarnation, the last one, had acknowledged. The log is intact up to
    /// `end`; `clean` says that a clean shutdown ended it.
    pub(super) fn loss_of(&self, end: Seq, clean: bool, next: &RunInfo) -> Loss {
        let seen = self.remembered(next);
        // An older copy of the directory was put in its place.
        let older = seen.is_some_and(|seen| seen.incarnation > self.incarnation);
        let synced = seen.map(|seen| seen.synced).max(self.ended).unwrap_or_default();
        if (older || synced > end) && !planted(Mutant::CutNotSeen) {
            return Loss::More;
        }
        if clean || self.ended.is_some() || !self.run_info.everysec {
            return Loss::None;
        }
        // The machine remembers an incarnation before that acknowledges anything.
        let whole =
            seen.is_some_and(|seen| seen.incarnation < self.incarnation || seen.last <= end);
        if whole { Loss::None } else { Loss::Tail }
    }
}
