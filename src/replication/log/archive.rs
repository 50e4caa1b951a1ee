//! Copies a data directory to an archive while its node writes it.
//!
//! An archive has the layout of a data directory ([`kept`]), plus a marker that keeps nodes from starting on it. It is
//! filled in steps. Each step copies a slice of the log and a slice of a checkpoint, so that a large checkpoint does
//! not hold up the log.
//!
//! - The log is copied in intact frames, so padding and unfinished writes stay behind.
//! - A checkpoint gets its name only when the archive has the log that makes it exact.
//! - If the node has given up segments that the archive lacks, the copy continues at the node's newest checkpoint.
//! - Nothing is ever truncated. Frames that the node lost in a power failure stay at the end of their segment, where
//!   readers ignore them because the next segment begins earlier.
//!
//! The position advances only after a sync, so a step that has failed can be repeated. No file of the node is open
//! while the archive is written, so an archive that hangs can't keep removed files on the node's disk.

use super::{
    disk::{Disk, DiskError},
    frame::{FRAME_HEAD_SIZE, Seq},
    frame_reader::{FrameReader, Step},
    header::{HEADER_SIZE, Header, Kind, UNFINISHED},
    identity::{IDENTITY, Identity, Loss},
    kept::{self, File},
};
use base::probe::{Mutant, planted};

/// The empty file that marks a directory as an archive.
pub const MARKER: &str = "is-archive";
/// The name of the identity file.
pub const IDENTITY_FILE: &str = IDENTITY;

/// Whether a directory with these files is an archive.
pub fn is_archive(names: &[String]) -> bool {
    names.iter().any(|name| name == MARKER)
}

/// Returns the name for the archive of a data directory. It has the directory id, so that a node that starts again with
/// an empty disk leaves the archive of its lost disk alone.
pub fn folder_name<D: Disk>(source: &mut D) -> Result<String, DiskError> {
    let Identity { home, directory_id, .. } = identity_of(source)?;
    let name = home.name().replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
    Ok(format!("{}-{directory_id}", name.trim_start_matches(['-', '.'])))
}

/// Returns the identity file for an archive that has the log of a leader, which lacks no committed entry.
pub fn leader_identity<D: Disk>(source: &mut D) -> Result<String, DiskError> {
    Ok(Identity { ended: None, loss: Loss::None, ..identity_of(source)? }.text())
}

/// The progress of the copy from one data directory to one archive.
#[derive(Debug)]
pub struct Archiver {
    /// The identity that was last written to the archive.
    identity: Option<Identity>,
    /// The archive's newest segment.
    tail: Option<Tail>,
    /// The start of the checkpoint that is being copied, and the bytes that the archive has of it.
    checkpoint: Option<(Seq, u64)>,
}

/// What a step has achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stepped {
    /// The archive can recover everything that the log had when the step began.
    Current { has_more: bool },
    /// The archive lacks a part of the log, or a checkpoint before it.
    Behind { has_more: bool },
    /// Files of the archive have disappeared, so [`Archiver::attach`] must be called again.
    Detached,
}

/// The intact beginning of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Tail {
    first: Seq,
    /// Its size, which is 0 if it has no frame.
    size: u64,
    /// The first frame that it lacks.
    next: Seq,
    /// The highest mark of its frames.
    synced: Seq,
}

impl Tail {
    const fn empty(first: Seq) -> Self {
        Self { first, size: 0, next: first, synced: Seq(0) }
    }

    /// Moves past the intact frames before `end`, until about `size` bytes are passed. `visit` gets those bytes.
    fn advance<D: Disk>(
        &mut self,
        disk: &mut D,
        end: Option<Seq>,
        size: u64,
        visit: &mut dyn FnMut(&[u8]),
    ) -> Result<(), DiskError> {
        let file = kept::open(disk, Kind::Segment, self.first)?;
        let (file_size, at) = (disk.size(&file)?, self.size.max(HEADER_SIZE as u64));
        let mut reader = FrameReader::new(Kind::Segment, file, file_size, at, self.next);
        let mut header = [0; HEADER_SIZE];
        disk.read(reader.file(), 0, &mut header)?;
        let Some(decoded) = Header::decode(Kind::Segment, &header) else { return Ok(()) };
        reader.set_seed(decoded.seed());
        let stop = self.size.saturating_add(size);
        while self.size < stop
            && end.is_none_or(|end| self.next < end)
            && let Step::Frame(head) = reader.step(disk)?
        {
            if self.size == 0 {
                visit(&header);
            }
            visit(reader.frame());
            (self.size, self.next) = (reader.at(), reader.next());
            if !head.is_clean_end() {
                self.synced = self.synced.max(head.mark);
            }
        }
        Ok(())
    }
}

impl Archiver {
    /// Finds out where the copy continues. Returns `None` if the archive has a log that is not the past of `source`,
    /// for example because the node was started from a disk snapshot. Such an archive must not be changed.
    pub fn attach<D: Disk>(source: &mut D, archive: &mut D) -> Result<Option<Self>, DiskError> {
        let names = archive.names()?;
        let files = kept::files(&names);
        let last = files.iter().rfind(|file| file.is_segment());
        if last.is_some_and(|last| last.is_old) || !files.is_empty() && !is_archive(&names) {
            return Ok(None);
        }
        let mut tail = last.map(|last| Tail::empty(last.first));
        if let Some(tail) = &mut tail {
            tail.advance(archive, None, u64::MAX, &mut |_| {})?;
            if !continues(source, archive, *tail)? {
                return Ok(None);
            }
            // The last process may have ended between a write and its sync.
            let file = kept::open(archive, Kind::Segment, tail.first)?;
            archive.sync(&file)?;
        }
        if !is_archive(&names) {
            archive.create(MARKER)?;
        }
        archive.sync_names()?;
        kept::retire(archive)?;
        Ok(Some(Self { identity: None, tail, checkpoint: None }))
    }

    /// Copies about `slice` bytes of the log, and as many of a checkpoint.
    pub fn step<D: Disk>(
        &mut self,
        source: &mut D,
        archive: &mut D,
        slice: u64,
    ) -> Result<Stepped, DiskError> {
        if !self.is_attached(archive) {
            return Ok(Stepped::Detached);
        }
        let files = kept::list(source)?;
        let stepped = self.copy(source, &files, archive, slice);
        // The node may have removed a file after it was listed.
        if stepped.is_err() && kept::list(source)? != files {
            return Ok(Stepped::Behind { has_more: true });
        }
        stepped
    }

    fn is_attached<D: Disk>(&self, archive: &mut D) -> bool {
        let mut has = |name: &str, size| archive.stat(name).is_ok_and(|stat| stat.size >= size);
        has(MARKER, 0)
            && (self.identity.is_none() || has(IDENTITY, 0))
            && self.tail.is_none_or(|tail| has(&Kind::Segment.name(tail.first), tail.size))
            && self.checkpoint.is_none_or(|(_, size)| has(UNFINISHED, size))
    }

    /// Whether a file begins after the archive's newest segment.
    fn is_ahead(&self, file: &File) -> bool {
        self.tail.is_none_or(|tail| file.first > tail.first)
    }

    fn copy<D: Disk>(
        &mut self,
        source: &mut D,
        files: &[File],
        archive: &mut D,
        slice: u64,
    ) -> Result<Stepped, DiskError> {
        // The archive's log may end before the frame at which the node has stopped.
        let identity = Identity { ended: None, ..identity_of(source)? };
        if self.identity.as_ref() != Some(&identity) {
            identity.store(archive)?;
            self.identity = Some(identity);
        }
        // A restored checkpoint comes before any log, which would otherwise pass for that of an empty directory.
        let is_restored = newest_checkpoint(files) == Some(Seq(1));
        if is_restored && newest_checkpoint(&kept::list(archive)?).is_none() {
            self.copy_checkpoint(source, archive, (Seq(1), true), slice)?;
            return Ok(Stepped::Behind { has_more: true });
        }
        let has_log = self.copy_log(source, files, archive, slice)?;
        let archived = kept::list(archive)?;
        let (newest, complete_from) = (newest_checkpoint(&archived), complete_from(&archived));
        let reached = self.tail.map_or(Seq(0), |tail| tail.first);
        let mut wanted = files.iter().filter(|file| {
            !file.is_segment()
                && Some(file.first) > newest
                && (complete_from..=reached).contains(&file.first)
        });
        let start = wanted.next().map(|checkpoint| checkpoint.first);
        if let Some(start) = start {
            // A checkpoint is exact with the log up to its completion, which was before the next one began.
            let is_exact =
                has_log || wanted.next().is_some() || planted(Mutant::ArchivesCheckpointEarly);
            self.copy_checkpoint(source, archive, (start, is_exact), slice)?;
        }
        let has_more = !has_log || start.is_some();
        let is_current = has_log && newest.unwrap_or(Seq(1)) >= complete_from;
        Ok(if is_current { Stepped::Current { has_more } } else { Stepped::Behind { has_more } })
    }

    /// Copies frames of one segment. Returns whether the archive then has the whole log.
    fn copy_log<D: Disk>(
        &mut self,
        source: &mut D,
        files: &[File],
        archive: &mut D,
        slice: u64,
    ) -> Result<bool, DiskError> {
        let segments = || files.iter().filter(|file| file.is_segment());
        let mut bytes = Vec::new();
        let own = self.tail.and_then(|tail| segments().find(|file| file.first == tail.first));
        if let Some((mut tail, own)) = self.tail.zip(own) {
            let offset = tail.size;
            tail.advance(source, own.end, slice, &mut |part| bytes.extend_from_slice(part))?;
            if !bytes.is_empty() {
                write(archive, &Kind::Segment.name(tail.first), offset, &bytes)?;
                self.tail = Some(tail);
                return Ok(own.end.is_none() && (bytes.len() as u64) < slice);
            }
        }
        let mut later = segments().filter(|file| self.is_ahead(file));
        let Some(mut next) = later.next() else { return Ok(true) };
        // If the node has restarted since and has given up the segment, frames at its end may have been replaced.
        let begun = self.identity.as_ref().map_or(Seq(0), |identity| identity.begun);
        let follows = self.tail.is_some_and(|tail| match own {
            Some(_) => next.first <= tail.next,
            None => next.first == tail.next && begun <= tail.first,
        });
        if !follows {
            let start = newest_checkpoint(files).unwrap_or(Seq(1));
            next = later.rfind(|file| file.first <= start).unwrap_or(next);
        }
        let mut tail = Tail::empty(next.first);
        tail.advance(source, next.end, slice, &mut |part| bytes.extend_from_slice(part))?;
        // The node removes a last segment without frames at its next start, and uses the name again.
        if bytes.is_empty() && next.end.is_none() {
            return Ok(true);
        }
        // What a failed attempt to begin a segment has left would hide a gap.
        let is_left = |file: &&File| file.is_segment() && self.is_ahead(file);
        kept::list(archive)?.iter().filter(is_left).try_for_each(|f| archive.remove(&f.name))?;
        write(archive, &Kind::Segment.name(tail.first), 0, &bytes)?;
        let before = self.tail.replace(tail);
        if let Some(Tail { first, next: end, .. }) = before.filter(|_| !follows) {
            // The name records the gap, even if frames that the node has lost reach across it.
            let end = end.min(tail.first.previous());
            let name = kept::old_name(Kind::Segment, first, Some(end));
            archive.rename(&Kind::Segment.name(first), &name)?;
            archive.sync_names()?;
        }
        Ok(next.end.is_none() && (bytes.len() as u64) < slice)
    }

    /// Copies a slice of the checkpoint at `start`. If that completes it and it `is_exact`, it replaces older files.
    fn copy_checkpoint<D: Disk>(
        &mut self,
        source: &mut D,
        archive: &mut D,
        (start, is_exact): (Seq, bool),
        slice: u64,
    ) -> Result<(), DiskError> {
        let offset = self.checkpoint.filter(|(held, _)| *held == start).map_or(0, |(_, size)| size);
        if offset == 0 && archive.names()?.iter().any(|name| name == UNFINISHED) {
            self.checkpoint = None;
            archive.remove(UNFINISHED)?;
        }
        let bytes = read(source, Kind::Checkpoint, start, offset, slice as usize)?;
        write(archive, UNFINISHED, offset, &bytes)?;
        self.checkpoint = Some((start, offset + bytes.len() as u64));
        if is_exact && (bytes.len() as u64) < slice {
            self.checkpoint = None;
            archive.rename(UNFINISHED, &Kind::Checkpoint.name(start))?;
            archive.sync_names()?;
            kept::retire(archive)?;
        }
        Ok(())
    }
}

/// Whether the log of `source` continues the one that ends with `tail` in the archive, perhaps after a gap.
fn continues<D: Disk>(source: &mut D, archive: &mut D, tail: Tail) -> Result<bool, DiskError> {
    let files = kept::list(source)?;
    let Some(own) = files.iter().find(|file| file.is_segment() && file.first == tail.first) else {
        return Ok(newest_checkpoint(&files) > Some(tail.first));
    };
    // An incarnation never writes into a segment of an earlier one.
    let end = own.end.or(Some(identity_of(source)?.begun).filter(|begun| *begun > tail.first));
    let head =
        |disk: &mut D| read(disk, Kind::Segment, own.first, 0, HEADER_SIZE + FRAME_HEAD_SIZE);
    let is_same = tail.size == 0 || head(source)? == head(archive)?;
    Ok(is_same && end.is_none_or(|end| end > tail.synced))
}

fn newest_checkpoint(files: &[File]) -> Option<Seq> {
    files.iter().rfind(|file| !file.is_segment()).map(|checkpoint| checkpoint.first)
}

/// Returns the first frame from which the segments have no gap.
fn complete_from(files: &[File]) -> Seq {
    let segments = files.iter().rev().filter(|file| file.is_segment());
    let joined = segments.fold(
        None,
        |from: Option<Seq>, segment| {
            if segment.end >= from { Some(segment.first) } else { from }
        },
    );
    joined.unwrap_or(Seq(1))
}

fn identity_of<D: Disk>(disk: &mut D) -> Result<Identity, DiskError> {
    Identity::load(disk)?.map_err(|fault| DiskError {
        action: "read",
        file: IDENTITY.to_owned(),
        reason: fault.to_string(),
        full: false,
    })
}

/// Returns `size` bytes of a file, or fewer at its end.
fn read<D: Disk>(
    disk: &mut D,
    kind: Kind,
    first: Seq,
    offset: u64,
    size: usize,
) -> Result<Vec<u8>, DiskError> {
    let (file, mut bytes) = (kept::open(disk, kind, first)?, vec![0; size]);
    let filled = disk.read(&file, offset, &mut bytes)?;
    bytes.truncate(filled);
    Ok(bytes)
}

/// Writes durably to a file. At offset 0, the file is created if it does not exist.
fn write<D: Disk>(disk: &mut D, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
    let file = match disk.open(name) {
        Err(_) if offset == 0 => disk.create(name)?,
        file => file?,
    };
    disk.write(&file, offset, bytes)?;
    disk.sync(&file)?;
    if offset == 0 { disk.sync_names() } else { Ok(()) }
}
