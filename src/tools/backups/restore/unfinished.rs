//! Marks a data directory while `restore --data` fills it, so that no node starts there after the command was killed.
//!
//! Without the mark, such a directory would look empty, and its node would form a cluster without keys. The mark is
//! written before the input is read, because checking a backup takes about as long as restoring it.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use log::{Disk as _, OpenError, Seq, archive::IDENTITY_FILE, header::Kind};
use os::{Directory, NodeError, PRIVATE_FILE_MODE, sync_directory};
use tool::{Failure, output::escape_controls};

use crate::backup::empty_directory::{RESTORE_MARK, check_empty};

/// The file that [`Directory::own`] creates.
const LOCK: &str = "lock";

/// Fails if a restore into this data directory has begun and not ended.
pub fn check_restore_has_ended(data: &Path) -> Result<(), Failure> {
    if !data.join(RESTORE_MARK).exists() {
        return Ok(());
    }
    Err(Failure::Refused(format!(
        "`quorate restore` into {} was interrupted or is still running, so the node would start without its keys. \
         Repeat that command, or empty the directory to do without them",
        escape_controls(data.display())
    )))
}

/// Runs `restore`, which fills the directory `data`. A failure leaves the directory as it was.
pub(super) fn with_mark(
    data: &Path,
    restore: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mark, checkpoint) = (data.join(RESTORE_MARK), data.join(Kind::Checkpoint.name(Seq(1))));
    let failed = |error: io::Error| Failure::disk("write to", data.display(), &error);
    let (existed, was_marked) = (data.exists(), mark.exists());
    // A directory with data needs no mark. The restore refuses it, or replaces an earlier restore in one step.
    if existed && !was_marked {
        let names = Directory::open_read_only(data).and_then(|mut directory| directory.names());
        if !names.is_ok_and(|names| check_empty(data, &names).is_ok()) {
            return restore();
        }
    }
    let lock = Directory::own(data).map_err(|error| NodeError::Data {
        path: data.to_owned(),
        error: OpenError::Disk(error),
    })?;
    if was_marked && checkpoint.exists() && !data.join(IDENTITY_FILE).exists() {
        // The earlier run was killed just before it removed its mark.
        fs::remove_file(&checkpoint).map_err(failed)?;
    }
    let created = File::options().create(true).append(true).mode(PRIVATE_FILE_MODE).open(&mark);
    created.and_then(|_| sync_directory(data)).map_err(failed)?;
    drop(lock);
    let outcome = restore();
    if checkpoint.exists() || !was_marked {
        fs::remove_file(&mark).and_then(|()| sync_directory(data)).map_err(failed)?;
    }
    if !existed && !checkpoint.exists() {
        // The failure of the restore is the one to report.
        let _ = fs::remove_file(data.join(LOCK)).and_then(|()| fs::remove_dir(data));
    }
    outcome
}
