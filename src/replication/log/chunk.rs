//! Reads the log of a running node in chunks, while it is appended to and old segments are removed.

use super::{
    disk::{Disk, DiskError},
    frame::Seq,
    frame_reader::{FrameReader, Step},
    header::{HEADER_SIZE, Header, Kind},
    kept,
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

    /// Returns the start of the segment before this one. If there is none, the chunk is empty and ends at that cursor.
    #[must_use]
    pub const fn previous_segment(self) -> Self {
        Self::start_of(self.segment, Scope::Previous)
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
    if from.scope != Scope::Current {
        return read_kept(disk, from, size);
    }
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
        read_segment(disk, &mut chunk, size)?;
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
            read_segment(disk, &mut chunk, size)?;
        }
        return Ok(chunk);
    }
    for segment in segments.filter(|segment| *segment >= from.segment) {
        if segment != from.segment {
            chunk.end = Cursor::start_of(segment, Scope::Kept);
        }
        read_segment(disk, &mut chunk, size)?;
        if !chunk.entries.is_empty() {
            break;
        }
    }
    Ok(chunk)
}

/// Adds frames of one segment to `chunk`, until it has `size` bytes. Reading also stops at the end of the file, at
/// padding, or at a frame that is still being written.
fn read_segment<D: Disk>(disk: &mut D, chunk: &mut Chunk, size: usize) -> Result<(), DiskError> {
    let Cursor { segment, offset, next, scope } = chunk.end;
    let (file, mut bytes) = (kept::open(disk, Kind::Segment, segment)?, [0; HEADER_SIZE]);
    let count = disk.read(&file, 0, &mut bytes)?;
    let header = Header::decode(Kind::Segment, bytes.get(..count).unwrap_or_default());
    let Some(header) = header else { return Ok(()) };
    let file_size = disk.size(&file)?;
    let mut frames = FrameReader::new(Kind::Segment, file, file_size, offset, next);
    frames.set_seed(header.seed());
    while chunk.entries.len() < size && matches!(frames.step(disk)?, Step::Frame(_)) {
        chunk.entries.extend_from_slice(frames.payload());
    }
    chunk.end = Cursor { segment, offset: frames.at(), next: frames.next(), scope };
    Ok(())
}

fn damaged(segment: Seq) -> DiskError {
    let (file, reason) = (Kind::Segment.name(segment), "it is damaged".to_owned());
    DiskError { action: "read", file, reason, full: false }
}
