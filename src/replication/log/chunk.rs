//! Reads the log of a running node in chunks, while it is appended to and old segments are removed.

use super::{
    disk::{Disk, DiskError},
    frame::{LAST, Seq},
    frame_reader::{FrameReader, Step},
    header::{HEADER_SIZE, Header, Kind},
    kept,
    scan::Files,
};

/// A position between two frames. The default is the start of the oldest segment, whichever that is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Cursor {
    /// The number of the segment's first frame, from which its file name is derived.
    segment: Seq,
    offset: u64,
    next: Seq,
    scope: Scope,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Scope {
    /// The segments that a start would replay.
    #[default]
    Current,
    /// Also the old segments. A chunk then ends with its segment.
    Kept,
    /// Like `Kept`, but the cursor stands for the start of the segment before its own.
    Previous,
    /// The newest checkpoint, and no segment.
    Checkpoint,
}

/// The entries of some consecutive frames, and the position after them.
#[derive(Clone, Debug, Default)]
pub struct Chunk {
    /// The encoded entries. Empty at the end of the log.
    pub entries: Vec<u8>,
    pub end: Cursor,
}

impl Cursor {
    /// The start of the newest segment. Cursors that derive from this one also read the old segments.
    pub const NEWEST: Self = Self::start_of(Seq(u64::MAX), Scope::Previous);

    /// The start of the newest checkpoint, which must not be replaced while it is read.
    pub const CHECKPOINT: Self = Self::start_of(Seq(1), Scope::Checkpoint);

    /// Returns the start of the segment before this one. If there is none, the chunk is empty and ends at that cursor.
    #[must_use]
    pub const fn previous_segment(self) -> Self {
        Self::start_of(self.segment, Scope::Previous)
    }

    /// Returns the start of the current segment after this one. If there is none, the chunk is empty.
    #[must_use]
    pub const fn next_segment(self) -> Self {
        Self::start_of(Seq(self.segment.0 + 1), Scope::Current)
    }

    /// Returns the start of this segment.
    #[must_use]
    pub const fn rewound(self) -> Self {
        Self::start_of(self.segment, Scope::Kept)
    }

    const fn start_of(segment: Seq, scope: Scope) -> Self {
        Self { segment, offset: HEADER_SIZE as u64, next: segment, scope }
    }
}

/// Reads frames until their entries have at least `size` bytes, or the log ends. If the cursor's segment has been
/// removed, reading starts at the oldest segment that is left.
///
/// # Errors
/// If a file can't be read, or a segment other than the last one is damaged.
pub fn read_chunk<D: Disk>(disk: &mut D, from: Cursor, size: usize) -> Result<Chunk, DiskError> {
    match from.scope {
        Scope::Current => read_current(disk, from, size),
        Scope::Kept | Scope::Previous => read_kept(disk, from, size),
        Scope::Checkpoint => read_checkpoint(disk, from, size),
    }
}

fn read_current<D: Disk>(disk: &mut D, from: Cursor, size: usize) -> Result<Chunk, DiskError> {
    let names = disk.names()?;
    let files = names.iter().filter_map(|name| Kind::of(name));
    let segments = files.filter(|(kind, first)| *kind == Kind::Segment && *first >= from.segment);
    let mut chunk = Chunk { entries: Vec::new(), end: from };
    for (number, (_, segment)) in segments.enumerate() {
        if number > 0 && chunk.end.next < segment {
            return Err(damaged(chunk.end.segment));
        }
        if segment != from.segment {
            chunk.end = Cursor::start_of(segment, Scope::Current);
        }
        read_file(disk, Kind::Segment, &mut chunk, size)?;
        if chunk.entries.len() >= size {
            break;
        }
    }
    Ok(chunk)
}

/// Reads from one segment, current or old. The caller must notice if segments are missing.
fn read_kept<D: Disk>(disk: &mut D, from: Cursor, size: usize) -> Result<Chunk, DiskError> {
    let files = kept::list(disk)?;
    let mut segments = files.iter().filter(|file| file.is_segment()).map(|file| file.first);
    let mut chunk = Chunk { entries: Vec::new(), end: from };
    if from.scope == Scope::Previous {
        if let Some(segment) = segments.rfind(|segment| *segment < from.segment) {
            chunk.end = Cursor::start_of(segment, Scope::Kept);
            read_file(disk, Kind::Segment, &mut chunk, size)?;
        }
        return Ok(chunk);
    }
    for segment in segments.filter(|segment| *segment >= from.segment) {
        if segment != from.segment {
            chunk.end = Cursor::start_of(segment, Scope::Kept);
        }
        read_file(disk, Kind::Segment, &mut chunk, size)?;
        if !chunk.entries.is_empty() {
            break;
        }
    }
    Ok(chunk)
}

fn read_checkpoint<D: Disk>(disk: &mut D, from: Cursor, size: usize) -> Result<Chunk, DiskError> {
    let mut chunk = Chunk { entries: Vec::new(), end: from };
    if let Some(newest) = Files::<D::File>::of(&disk.names()?, false).checkpoints.last() {
        chunk.end.segment = newest.first;
        read_file(disk, Kind::Checkpoint, &mut chunk, size)?;
    }
    Ok(chunk)
}

/// Adds frames of one file to `chunk`, until it has `size` bytes. Reading also stops at the end of the file, at
/// padding, or at a frame that is still being written.
fn read_file<D: Disk>(
    disk: &mut D,
    kind: Kind,
    chunk: &mut Chunk,
    size: usize,
) -> Result<(), DiskError> {
    let Cursor { segment, offset, next, scope } = chunk.end;
    let (file, mut bytes) = (kept::open(disk, kind, segment)?, [0; HEADER_SIZE]);
    let count = disk.read(&file, 0, &mut bytes)?;
    let header = Header::decode(kind, bytes.get(..count).unwrap_or_default());
    let Some(header) = header else { return Ok(()) };
    let file_size = disk.size(&file)?;
    let mut frames = FrameReader::new(kind, file, file_size, offset, next);
    frames.set_seed(header.seed());
    while chunk.entries.len() < size
        && matches!(frames.step(disk)?, Step::Frame(head) if head.mark != Seq(LAST))
    {
        chunk.entries.extend_from_slice(frames.payload());
    }
    chunk.end = Cursor { segment, offset: frames.at(), next: frames.next(), scope };
    Ok(())
}

fn damaged(segment: Seq) -> DiskError {
    let (file, reason) = (Kind::Segment.name(segment), "it is damaged".to_owned());
    DiskError { action: "read", file, reason, full: false }
}
