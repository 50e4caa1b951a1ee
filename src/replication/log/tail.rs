//! Reads the frames of one checkpoint or segment in order, while its node may append to it, rename it or remove it.

use super::{
    disk::{Disk, DiskError},
    frame::{LAST, Seq},
    frame_reader::{FrameReader, Step},
    header::{HEADER_SIZE, Header, Kind},
    kept,
};

/// A position in a file.
#[derive(Debug)]
pub struct Tail<F> {
    kind: Kind,
    first: Seq,
    /// A segment stays open, so that its end can be read even if a checkpoint has removed it. A checkpoint does not,
    /// because it could hold too much of the disk.
    file: Option<F>,
    offset: u64,
    next: Seq,
    is_complete: bool,
}

impl<F> Tail<F> {
    pub const fn new(kind: Kind, first: Seq) -> Self {
        let next = if matches!(kind, Kind::Segment) { first } else { Seq(1) };
        Self { kind, first, file: None, offset: HEADER_SIZE as u64, next, is_complete: false }
    }

    /// Returns the number in the name of the file.
    pub const fn first(&self) -> Seq {
        self.first
    }

    /// Returns the first frame that is not read yet.
    pub const fn next(&self) -> Seq {
        self.next
    }

    /// Whether the last frame of a checkpoint was reached.
    pub const fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Offers the entries of each further intact frame to `take`. Returns true if that has declined a frame, which is
    /// then offered again by the next call.
    pub fn read<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
        take: &mut dyn FnMut(Seq, &[u8]) -> bool,
    ) -> Result<bool, DiskError> {
        let file = self.file.take().map_or_else(|| kept::open(disk, self.kind, self.first), Ok)?;
        let (size, mut header) = (disk.size(&file)?, [0; HEADER_SIZE]);
        disk.read(&file, 0, &mut header)?;
        let Some(header) = Header::decode(self.kind, &header) else { return Ok(false) };
        let mut frames = FrameReader::new(self.kind, file, size, self.offset, self.next);
        frames.set_seed(header.seed());
        let is_declined = loop {
            let Step::Frame(head) = frames.step(disk)? else { break false };
            self.is_complete = head.mark == Seq(LAST);
            if !self.is_complete && !take(head.seq, frames.payload()) {
                break true;
            }
            (self.offset, self.next) = (frames.at(), frames.next());
        };
        self.file = (self.kind == Kind::Segment).then(|| frames.into_file());
        Ok(is_declined)
    }
}
