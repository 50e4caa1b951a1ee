//! Notices that the disk of an archive directory is not mounted.
//!
//! Such a disk leaves an empty folder on the disk below. So the data directory records the mount point that the archive
//! had. Device numbers would not do, because they can change with a reboot.

use std::{
    io::{self, Write as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use rustix::fs::OFlags;
use tracing::warn;

use super::open_directory::OpenDirectory;

/// The file with two lines: the value of `--archive`, and its mount point.
const RECORD: &str = "archive-mount";

/// Fails if `root` is no longer on the mount that it was on, or on one inside that. Otherwise records its mount point.
pub(super) fn check(data: &OpenDirectory, root: &Path) -> Result<(), String> {
    let Some(point) = mount_point(root) else { return Ok(()) };
    let path = data.path().join(RECORD);
    let recorded = data.open(RECORD, OFlags::RDONLY).and_then(io::read_to_string);
    let (recorded, start) = (recorded.unwrap_or_default(), format!("{}\n", root.display()));
    let text = format!("{start}{}\n", point.display());
    if text == recorded {
        return Ok(());
    }
    let before = recorded.strip_prefix(&start).and_then(|rest| rest.strip_suffix('\n'));
    if let Some(before) = before.filter(|before| !point.starts_with(before)) {
        return Err(format!(
            "it was on the disk at {before}, and is now on the one at {}; mount its disk, or remove {} if it has moved",
            point.display(),
            path.display()
        ));
    }
    if mount_point(data.path()) == Some(point) {
        warn!("the archive is on the same disk as the data, so both can be lost together");
    }
    let file = data.open(RECORD, OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC);
    if let Err(error) =
        file.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
    {
        warn!("can't record the disk of the archive in {}: {error}", path.display());
    }
    Ok(())
}

/// Returns the topmost folder above `path` that is on the same file system.
fn mount_point(path: &Path) -> Option<PathBuf> {
    let device = |path: &Path| Some(path.metadata().ok()?.dev());
    let (own, path) = (device(path)?, path.canonicalize().ok()?);
    path.ancestors().take_while(|folder| device(folder) == Some(own)).last().map(Path::to_owned)
}
