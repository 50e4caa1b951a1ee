//! Reads the log of a running node in chunks, while it is appended to and old segments are removed.

use super::{
    disk::{Disk, DiskError},
    frame::Seq,
    frame_reader::{FrameReader, Step},
    header::{HEADER_SIZE, Header, Kind},
};

/// A position between two frames. The default is the start of the oldest segment, whichever that is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Cursor {
    /// The number of the segment's first frame, from which its file name is derived.
    segment: Seq,
    offset: u64,
    next: Seq,
}

/// The entries of some consecutive frames, and the position after them.
#[derive(Clone, Debug, Default)]
pub struct Chunk {
    /// The encoded entries. Empty at the end of the log.
    pub entries: Vec<u8>,
    pub end: Cursor,
}

impl Cursor {
    const fn start_of(segment: Seq) -> Self {
        Self { segment, offset: HEADER_SIZE as u64, next: segment }
    }
}

/// Reads frames until their entries have at least `size` bytes, or the log ends. If the cursor's segment has been
/// removed, reading starts at the oldest segment that is left.
///
/// # Errors
/// If a file can't be read, or a segment other than the last one is damaged.
pub fn read_chunk<D: Disk>(disk: &mut D, from: Cursor, size: usize) -> Result<Chunk, DiskError> {
    let names = disk.names()?;
    let files = names.iter().filter_map(|name| Kind::of(name));
    let segments = files.filter(|(kind, first)| *kind == Kind::Segment && *first >= from.segment);
    let mut chunk = Chunk { entries: Vec::new(), end: from };
    for (number, (_, segment)) in segments.enumerate() {
        if number > 0 && chunk.end.next < segment {
            return Err(damaged(chunk.end.segment));
        }
        if segment != from.segment {
            chunk.end = Cursor::start_of(segment);
        }
        read_segment(disk, &mut chunk, size)?;
        if chunk.entries.len() >= size {
            break;
        }
    }
    Ok(chunk)
}

/// Adds frames of one segment to `chunk`, until it has `size` bytes. Reading also stops at the end of the file, at
/// padding, or at a frame that is still being written.
fn read_segment<D: Disk>(disk: &mut D, chunk: &mut Chunk, size: usize) -> Result<(), DiskError> {
    let Cursor { segment, offset, next } = chunk.end;
    let Some(header) = Header::read(disk, Kind::Segment, segment)? else { return Ok(()) };
    let file = disk.open(&Kind::Segment.name(segment))?;
    let file_size = disk.size(&file)?;
    let mut frames = FrameReader::new(Kind::Segment, file, file_size, offset, next);
    frames.set_seed(header.seed());
    while chunk.entries.len() < size && matches!(frames.step(disk)?, Step::Frame(_)) {
        chunk.entries.extend_from_slice(frames.payload());
    }
    chunk.end = Cursor { segment, offset: frames.at(), next: frames.next() };
    Ok(())
}

fn damaged(segment: Seq) -> DiskError {
    let (file, reason) = (Kind::Segment.name(segment), "it is damaged".to_owned());
    DiskError { action: "read", file, reason, full: false }
}
