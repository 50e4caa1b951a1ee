//! Checks the files that a start would read, a few frames at a time, while their node runs.
//!
//! The node knows how far it has written its log, so unlike a [scan](super::scan) this needs no marks: every frame up
//! to there must be intact. History is not read, because nothing could replace it.

use super::{
    disk::{Disk, DiskError},
    frame::{LAST, Seq},
    frame_reader::{FrameReader, Step},
    header::{HEADER_SIZE, Header, Kind},
    scan::{Fault, Files, Finding},
};

/// The progress of the passes over a directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct Scrubber {
    /// `None` between two passes.
    position: Option<Position>,
}

/// The result of [`Scrubber::step`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scrubbed {
    pub bytes: u64,
    /// The size of all files of a pass.
    pub bytes_total: u64,
    pub finding: Option<Finding>,
}

/// A checkpoint or a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct File {
    kind: Kind,
    first: Seq,
}

#[derive(Clone, Copy, Debug)]
struct Position {
    file: File,
    offset: u64,
    next: Seq,
}

impl Scrubber {
    /// Whether a pass has begun and not ended.
    pub const fn is_under_way(&self) -> bool {
        self.position.is_some()
    }

    /// Checks the next frames of one file, until they have `size` bytes. `written` is a frame that the node has written
    /// before this call. A finding or an error ends the pass, and a new checkpoint makes it start over.
    pub fn step<D: Disk>(
        &mut self,
        disk: &mut D,
        written: Seq,
        size: u64,
    ) -> Result<Scrubbed, DiskError> {
        let position = self.position.take();
        let files = needed_files(disk, written)?;
        let position = position.filter(|position| files.contains(&position.file));
        let Some(position) = position.or_else(|| files.first().map(Position::start_of)) else {
            return Ok(Scrubbed::default());
        };
        let mut scrubbed = Scrubbed::default();
        for file in &files {
            scrubbed.bytes_total += disk.stat(&file.name())?.size;
        }
        let successor = files.iter().skip_while(|file| **file != position.file).nth(1);
        let end = successor.map_or_else(|| written.next(), |file| file.first);
        let (offset, outcome) = check(disk, position, end, size)?;
        scrubbed.bytes = offset.saturating_sub(position.offset);
        match outcome {
            Outcome::Complete => self.position = successor.map(Position::start_of),
            Outcome::Damaged(seq) => {
                let file = position.file.name();
                scrubbed.finding = Some(Finding { file, offset, seq, fault: Fault::Bad });
            }
            Outcome::Paused(next) => self.position = Some(Position { offset, next, ..position }),
        }
        Ok(scrubbed)
    }
}

impl File {
    fn name(self) -> String {
        self.kind.name(self.first)
    }
}

impl Position {
    const fn start_of(file: &File) -> Self {
        let next = if matches!(file.kind, Kind::Segment) { file.first } else { Seq(1) };
        Self { file: *file, offset: HEADER_SIZE as u64, next }
    }
}

/// How the check of a part of a file has ended.
enum Outcome {
    Complete,
    /// This frame is damaged or missing. 0 stands for the header.
    Damaged(Seq),
    /// The check is to go on with this frame.
    Paused(Seq),
}

/// Returns the newest checkpoint, and the segments with the frames from its start up to `written`.
fn needed_files<D: Disk>(disk: &mut D, written: Seq) -> Result<Vec<File>, DiskError> {
    let files = Files::<D::File>::of(&disk.names()?, false);
    let start = files.checkpoints.last().map(|checkpoint| checkpoint.first);
    let mut needed = Vec::from_iter(start.map(|first| File { kind: Kind::Checkpoint, first }));
    if start.is_none_or(|start| start <= written) {
        let firsts = files.segments.iter().map(|segment| segment.first);
        let firsts = firsts.filter(|first| *first <= written);
        needed.extend(firsts.map(|first| File { kind: Kind::Segment, first }));
    }
    Ok(needed)
}

/// Checks the header of a file, and `size` bytes of frames from `position` on. A segment must have all frames before
/// `end`. Also returns the offset at which the check has stopped.
fn check<D: Disk>(
    disk: &mut D,
    position: Position,
    end: Seq,
    size: u64,
) -> Result<(u64, Outcome), DiskError> {
    let Position { file: File { kind, first }, offset, next } = position;
    let file = disk.open(&kind.name(first))?;
    disk.evict(&file);
    let header = Header::read(disk, kind, first)?.filter(|header| header.first == first);
    let Some(header) = header else { return Ok((0, Outcome::Damaged(Seq(0)))) };
    let file_size = disk.size(&file)?;
    let mut frames = FrameReader::new(kind, file, file_size, offset, next);
    frames.set_seed(header.seed());
    let outcome = loop {
        if kind == Kind::Segment && frames.next() >= end {
            break Outcome::Complete;
        }
        if frames.at() - offset >= size {
            break Outcome::Paused(frames.next());
        }
        match frames.step(disk)? {
            Step::Frame(head) if head.mark != Seq(LAST) => {}
            Step::Frame(_) if frames.at() == file_size => break Outcome::Complete,
            Step::Bad | Step::End | Step::Frame(_) => break Outcome::Damaged(frames.next()),
        }
    };
    disk.evict(frames.file());
    Ok((frames.at(), outcome))
}
