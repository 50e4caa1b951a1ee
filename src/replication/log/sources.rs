//! Lets a member's repair work on a disk that has no room for a second copy of all its files.
//!
//! A node keeps room for a checkpoint of its keys, but a repair also copies the whole log. If that does not fit, the
//! repair starts again, and removes each file once the new checkpoint has its frames durably. That checkpoint gets its
//! name early, so after a crash the next repair reads it like a damaged one, and no intact frame is lost.

use super::{
    checkpoint::CheckpointWriter,
    disk::{Disk, DiskError},
    frame::Seq,
    header::UNFINISHED,
    scan::Files,
};
use base::probe::{Mutant, planted};

/// How much larger than a file its copy may be, because of headers and gaps.
const GROWTH_MAX: u64 = 64 * 1024;

/// The files that a repair removes while it copies. By default there are none.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// Each name with the first frame of its segment, or with 0 for a checkpoint.
    left: Vec<(Seq, String)>,
}

impl Sources {
    /// Must be called after an unfinished checkpoint has filled the disk. Returns `None` if removing `files` one by one
    /// would not make enough room.
    pub(super) fn if_each_fits<D: Disk>(disk: &mut D, files: &Files<D::File>) -> Option<Self> {
        let room = disk.stat(UNFINISHED).ok()?.size.checked_sub(GROWTH_MAX)?;
        let checkpoints = files.checkpoints.iter().map(|file| (Seq(0), file.name.clone()));
        let segments = files.segments.iter().map(|file| (file.first, file.name.clone()));
        let left = Vec::from_iter(checkpoints.chain(segments));
        let fits = |(_, name): &(Seq, String)| disk.stat(name).is_ok_and(|file| file.size <= room);
        left.iter().all(fits).then_some(Self { left })
    }

    /// Removes the files before the segment that is being copied to `writer`, if any.
    pub(super) fn remove_before<D: Disk>(
        &mut self,
        segment: Option<Seq>,
        disk: &mut D,
        writer: &mut CheckpointWriter<D>,
    ) -> Result<(), DiskError> {
        let count = self.left.partition_point(|(first, _)| Some(*first) < segment);
        if count == 0 {
            return Ok(());
        }
        if !planted(Mutant::RemovesUnsavedSources) {
            writer.publish(disk)?;
        }
        self.left.drain(..count).try_for_each(|(_, name)| disk.remove(&name))?;
        disk.sync_names()
    }
}
