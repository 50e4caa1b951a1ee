//! The history of a directory: checkpoints and segments that a newer checkpoint has replaced.
//!
//! ```text
//!   old-log-01-05                     a generation that begins with the empty directory
//!   old-checkpoint-05  old-log-05-09  old-log-09-0c                            a generation
//!   checkpoint-0c      log-0c         the current generation, which is all that a start reads
//! ```
//!
//! A replaced file is only renamed. Earlier releases ignore the new names. The name of an old segment has its first
//! frame and the first that it lacks, so gaps show without reading any file. A *generation* is a checkpoint with the
//! segments up to the next one. Generations are given up as a whole and the oldest first, so what remains is usable.

use super::{
    disk::{Disk, DiskError},
    frame::Seq,
    header::Kind,
};

const PREFIX: &str = "old-";
/// How often a directory is listed in the hope of two equal listings.
const LISTINGS_MAX: usize = 8;

/// A checkpoint or a segment, current or old.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    pub kind: Kind,
    pub first: Seq,
    pub name: String,
    pub is_old: bool,
    /// The first frame that a segment lacks. `None` for the last segment, and for a checkpoint.
    pub end: Option<Seq>,
}

impl File {
    fn parse(name: &str) -> Option<Self> {
        let (current, end) = match name.strip_prefix(PREFIX) {
            None => (name, None),
            Some(rest) if matches!(Kind::of(rest), Some((Kind::Checkpoint, _))) => (rest, None),
            Some(rest) => {
                let (current, end) = rest.rsplit_once('-')?;
                (current, Some(Seq(u64::from_str_radix(end, 16).ok()?)))
            }
        };
        let (kind, first) = Kind::of(current)?;
        let file = Self { kind, first, name: name.to_owned(), is_old: current != name, end };
        (!file.is_old || old_name(kind, first, end) == name).then_some(file)
    }

    pub fn is_segment(&self) -> bool {
        self.kind == Kind::Segment
    }
}

pub(super) fn old_name(kind: Kind, first: Seq, end: Option<Seq>) -> String {
    match (kind, end) {
        (Kind::Segment, Some(end)) => format!("{PREFIX}{}-{:016x}", kind.name(first), end.0),
        _ => format!("{PREFIX}{}", kind.name(first)),
    }
}

/// Returns the checkpoints and segments among `names`, in the order of the log. A checkpoint comes before the segment
/// that begins at its start.
pub fn files(names: &[String]) -> Vec<File> {
    let mut files: Vec<File> = names.iter().filter_map(|name| File::parse(name)).collect();
    files.sort_by_key(|file| (file.first, file.is_segment(), file.is_old));
    let mut next = None;
    for segment in files.iter_mut().rev().filter(|file| file.is_segment()) {
        segment.end = segment.end.or(next);
        next = Some(segment.first);
    }
    files
}

/// Like [`files`], for a directory whose node may be running.
pub fn list<D: Disk>(disk: &mut D) -> Result<Vec<File>, DiskError> {
    Ok(files(&stable_names(disk)?))
}

/// Lists a directory until two listings agree, because one can miss a file that is renamed meanwhile.
pub(super) fn stable_names<D: Disk>(disk: &mut D) -> Result<Vec<String>, DiskError> {
    let mut names = disk.names()?;
    for _ in 1..LISTINGS_MAX {
        if std::mem::replace(&mut names, disk.names()?) == names {
            break;
        }
    }
    Ok(names)
}

/// Opens a checkpoint or a segment under the name that it has now.
pub fn open<D: Disk>(disk: &mut D, kind: Kind, first: Seq) -> Result<D::File, DiskError> {
    disk.open(&kind.name(first)).or_else(|error| {
        let is_it = |file: &File| file.is_old && (file.kind, file.first) == (kind, first);
        let old = list(disk)?.into_iter().find(is_it).ok_or(error)?;
        disk.open(&old.name)
    })
}

/// Renames the files that the newest checkpoint replaces: older checkpoints, and segments that have only frames before
/// its start. If the disk has no room even for a longer name, the file is removed.
pub(super) fn retire<D: Disk>(disk: &mut D) -> Result<(), DiskError> {
    let mut files = files(&disk.names()?);
    files.retain(|file| !file.is_old);
    let Some(start) = files.iter().rfind(|file| !file.is_segment()).map(|file| file.first) else {
        return Ok(());
    };
    files.retain(|file| match file.kind {
        Kind::Checkpoint => file.first < start,
        Kind::Segment => file.end.is_some_and(|end| end <= start),
    });
    for file in &files {
        match disk.rename(&file.name, &old_name(file.kind, file.first, file.end)) {
            Err(error) if error.full => disk.remove(&file.name)?,
            renamed => renamed?,
        }
    }
    if files.is_empty() { Ok(()) } else { disk.sync_names() }
}

/// Sets all old files aside like damaged ones if they are not the past of a log that is replayed from `start` on. That
/// happens if somebody has removed the current files, so that frame numbers are used again.
pub(super) fn set_aside_unrelated<D: Disk>(
    disk: &mut D,
    start: Seq,
    suffix: u64,
) -> Result<(), DiskError> {
    let mut old = files(&disk.names()?);
    old.retain(|file| file.is_old);
    if old.iter().all(|file| file.first < start) {
        return Ok(());
    }
    old.iter()
        .try_for_each(|File { name, .. }| disk.rename(name, &format!("{name}.damaged-{suffix}")))
}

/// How much history to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// A generation is given up this long after the checkpoint that replaced it was written.
    pub keep_ms: u64,
    /// The limit on all old files together.
    pub bytes_max: u64,
}

/// The history that a directory has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// The size of the old files.
    pub bytes: u64,
    /// When the oldest checkpoint was written from which the log is complete. `None` if the log is complete from the
    /// creation of the directory on.
    pub since_ms: Option<u64>,
}

/// Removes the old files that are of no use, and then the oldest generations until `policy` is met. No file is read.
pub fn trim<D: Disk>(disk: &mut D, policy: Policy, now_ms: u64) -> Result<Kept, DiskError> {
    let all = generations(list(disk)?);
    let replaced = replaced(&all);
    let mut sized = Vec::new();
    for generation in &all {
        let written = generation.checkpoint.as_ref().map(|file| disk.stat(&file.name));
        let (written, mut bytes) = (written.transpose()?.map(|stat| stat.modified_ms), 0);
        if sized.len() < replaced {
            remove(disk, &generation.useless)?;
            for file in generation.checkpoint.iter().chain(&generation.segments) {
                bytes += disk.stat(&file.name)?.size;
            }
        }
        sized.push((written, bytes));
    }
    let mut kept = Kept { bytes: sized.iter().map(|(_, bytes)| bytes).sum(), since_ms: None };
    // Where the log of the last generation that stays ends.
    let (mut reach, mut is_any_kept) = (None, false);
    for (at, (generation, (written, bytes))) in all.iter().zip(&sized).enumerate() {
        let replaced_at = sized.get(at + 1).and_then(|(written, _)| *written).unwrap_or(now_ms);
        let is_due =
            now_ms.saturating_sub(replaced_at) >= policy.keep_ms || kept.bytes > policy.bytes_max;
        if at < replaced && (generation.segments.is_empty() || is_due && !is_any_kept) {
            generation.remove(disk)?;
            kept.bytes -= bytes;
            continue;
        }
        if reach.is_none_or(|reach| reach < generation.start()) {
            kept.since_ms = *written;
        }
        (reach, is_any_kept) = (generation.end(), true);
    }
    Ok(kept)
}

/// Removes the oldest generation, to make room on a full disk. Returns false if only the current one is left.
pub fn give_up_oldest<D: Disk>(disk: &mut D) -> Result<bool, DiskError> {
    let all = generations(list(disk)?);
    let Some(oldest) = all.first().filter(|_| replaced(&all) > 0) else { return Ok(false) };
    remove(disk, &oldest.useless)?;
    oldest.remove(disk)?;
    Ok(true)
}

#[derive(Debug, Default)]
struct Generation {
    /// `None` stands for the empty directory.
    checkpoint: Option<File>,
    /// The segments that follow the checkpoint without a gap.
    segments: Vec<File>,
    /// The segments behind a gap.
    useless: Vec<File>,
}

impl Generation {
    fn start(&self) -> Seq {
        self.checkpoint.as_ref().map_or(Seq(1), |checkpoint| checkpoint.first)
    }

    /// Returns the first frame that the generation lacks, or `None` if it has the last segment.
    fn end(&self) -> Option<Seq> {
        self.segments.last().map_or_else(|| Some(self.start()), |segment| segment.end)
    }

    fn files(&self) -> impl Iterator<Item = &File> {
        self.checkpoint.iter().chain(&self.segments).chain(&self.useless)
    }

    /// Removes the checkpoint last. A restored checkpoint starts at frame 1, and without it the segments would pass for
    /// the log of a directory that began empty.
    fn remove<D: Disk>(&self, disk: &mut D) -> Result<(), DiskError> {
        remove(disk, &self.segments)?;
        remove(disk, self.checkpoint.as_slice())
    }
}

fn generations(files: Vec<File>) -> Vec<Generation> {
    let (mut all, mut last) = (Vec::new(), Generation::default());
    for file in files {
        if !file.is_segment() {
            // A segment that contains the start of a checkpoint must stay as long as that checkpoint.
            let shared = last.segments.pop_if(|last| last.end.is_none_or(|end| end > file.first));
            let shared = shared.or_else(|| {
                last.useless.pop_if(|last| last.end.is_none_or(|end| end > file.first))
            });
            let segments = Vec::from_iter(shared);
            let next = Generation { checkpoint: Some(file), segments, useless: Vec::new() };
            all.push(std::mem::replace(&mut last, next));
        } else if last.end().is_some_and(|end| file.first <= end) {
            last.segments.push(file);
        } else {
            last.useless.push(file);
        }
    }
    all.push(last);
    all.retain(|generation| generation.files().next().is_some());
    all
}

/// Returns how many generations, from the oldest on, may be removed: those that have a successor, and only old files.
fn replaced(all: &[Generation]) -> usize {
    let earlier = all.iter().take(all.len().saturating_sub(1));
    earlier.take_while(|generation| generation.files().all(|file| file.is_old)).count()
}

fn remove<D: Disk>(disk: &mut D, files: &[File]) -> Result<(), DiskError> {
    files.iter().try_for_each(|file| disk.remove(&file.name))?;
    if files.is_empty() { Ok(()) } else { disk.sync_names() }
}
