//! Convenience functions that let tests and simulations fill, open and read a data directory.

use log::{
    CheckpointWriter, Disk, DiskError, Entry, Home, Mode, OpenError, Opened, Owner, Progress,
    RunInfo, Saved, Seq, Verified,
};

/// Calls [`log::open`] for an incarnation that syncs each write.
pub fn open<D: Disk>(
    disk: &mut D,
    home: &Home,
    wall_ms: u64,
    mode: &Mode,
    replay: &mut dyn FnMut(Entry<'_>),
    progress: &mut dyn FnMut(Progress),
) -> Result<Opened<D>, OpenError> {
    log::open(disk, (home, &RunInfo::default()), wall_ms, mode, replay, progress)
}

/// Calls [`log::verify`] without progress reports.
pub fn verify<D: Disk>(
    disk: &mut D,
    visit: &mut dyn FnMut(Entry<'_>),
) -> Result<Verified, DiskError> {
    log::verify(disk, visit, &mut |_| {})
}

/// Writes a restored backup for a node without data: one checkpoint that has no owner. Entries that are specific to one
/// replica are left out. Fails if the directory already contains a file.
pub fn backup<'a, D: Disk>(
    disk: &mut D,
    entries: impl Iterator<Item = Entry<'a>>,
) -> Result<Saved, DiskError> {
    if let Some(file) = disk.names()?.pop() {
        let (action, reason) = ("write a backup beside", "there is data already".to_owned());
        return Err(DiskError { action, file, reason, full: false });
    }
    let mut writer = CheckpointWriter::begin(disk, Owner::NOBODY, Seq(1))?;
    entries.filter(Entry::may_be_in_backup).try_for_each(|entry| writer.push(disk, entry))?;
    writer.finish(disk)
}
