//! Directories in which a node has only waited for a cluster to form. They have an owner but no data, so they may be
//! cleared for another member.

use super::{
    disk::{Disk, DiskError},
    entry::Entry,
    identity::{IDENTITY, Identity, Loss, Milestone},
    kept::{self, File},
    verify::verify,
};

/// Whether a directory has an identity file, but certainly neither data nor any knowledge of a formed cluster.
pub fn is_unused<D: Disk>(disk: &mut D) -> bool {
    let (Ok(Ok(identity)), Ok(files)) = (Identity::load(disk), kept::list(disk)) else {
        return false;
    };
    if identity.reached.milestone >= Milestone::Raft
        || identity.home.configuration.is_some()
        || identity.loss == Loss::More
        || !files.iter().all(File::is_segment)
    {
        return false;
    }
    let mut is_blank = true;
    let mut visit = |entry: Entry<'_>| {
        is_blank &= matches!(
            entry,
            Entry::Bound { .. }
                | Entry::PeerLog { .. }
                | Entry::Protocol { .. }
                | Entry::Watermark { .. }
        );
    };
    let is_intact = verify(disk, &mut visit, &mut |_| {}).is_ok_and(|it| it.findings.is_empty());
    files.is_empty() || (is_intact && is_blank)
}

/// Removes the log, the checkpoints, the history and, last, the identity file.
pub fn clear<D: Disk>(disk: &mut D) -> Result<(), DiskError> {
    for file in kept::list(disk)?.iter().rev() {
        disk.remove(&file.name)?;
    }
    disk.sync_names()?;
    disk.remove(IDENTITY)?;
    disk.sync_names()
}
