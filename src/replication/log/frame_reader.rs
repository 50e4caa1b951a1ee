//! Reads the frames of one file in order.
//!
//! A reader stops at the first frame that is damaged or has an unexpected number. From there it can search for the next
//! intact frame. Bytes that look like headers of large frames could make that search quadratic, so the bytes that it
//! checksums are limited. Bitmaps and arrays of small numbers stay below that limit: they look like headers of empty
//! frames, or have no plausible mark.

use super::{
    disk::{Disk, DiskError},
    frame::{FRAME_HEAD_SIZE, FrameHead, LAST, PAYLOAD_SIZE_MAX, Seq},
    header::Kind,
};

/// Bytes read at once: enough to make system calls cheap compared with the checksum.
const CHUNK: usize = 256 * 1024;
/// The unit in which a chunk is read again if a part of it is unreadable.
const BLOCK: u64 = 4096;
/// The window shrinks if it is this many times larger than needed, because later data may need its memory.
const SPARE_FACTOR: usize = 8;
/// A search may checksum this many bytes plus twice the size of the file.
const BUDGET_MIN: u64 = 1024 * 1024;

/// A position in a file of frames.
#[derive(Debug)]
pub(super) struct FrameReader<F> {
    kind: Kind,
    file: F,
    /// The file's size when reading began. What is appended later is not read.
    size: u64,
    seed: u64,
    /// Where the next frame begins.
    at: u64,
    /// The number that the next frame must have.
    next: Seq,
    /// The bytes of the file from `base` on, as far as they are in memory.
    window: Vec<u8>,
    base: u64,
    /// Position and size of the last frame that was read.
    frame: (u64, usize),
    unreadable: Unreadable,
}

/// What a reader does with [unreadable](DiskError::UNREADABLE) bytes.
#[derive(Debug)]
enum Unreadable {
    Fail,
    /// The reader takes unreadable bytes for zeros. `end` is the end of the last such block so far, or 0.
    Skip {
        end: u64,
    },
}

/// What [`FrameReader::step`] found.
#[derive(Debug)]
pub(super) enum Step {
    /// The next frame is damaged or has the wrong number. The reader stays before it.
    Bad,
    /// The file ends after a whole frame.
    End,
    /// An intact frame. The reader has moved past it.
    Frame(FrameHead),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Search {
    /// The next step returns a frame.
    Found,
    /// There is no frame in the rest of the file.
    Nothing,
    /// The search was abandoned, because too many bytes look like frames.
    Abandoned,
}

impl<F> FrameReader<F> {
    /// Creates a reader at offset `at`, where frame `next` should be.
    pub(super) const fn new(kind: Kind, file: F, size: u64, at: u64, next: Seq) -> Self {
        let window = Vec::new();
        Self {
            kind,
            file,
            size,
            seed: 0,
            at,
            next,
            window,
            base: 0,
            frame: (0, 0),
            unreadable: Unreadable::Fail,
        }
    }

    /// Makes unreadable bytes spoil only their frames, instead of causing an error.
    pub(super) fn skipping_unreadable(self) -> Self {
        Self { unreadable: Unreadable::Skip { end: 0 }, ..self }
    }

    /// Whether some of the bytes after the reader's position were found to be unreadable.
    pub(super) const fn has_unreadable_ahead(&self) -> bool {
        matches!(self.unreadable, Unreadable::Skip { end } if end > self.at)
    }

    pub(super) const fn set_seed(&mut self, seed: u64) {
        self.seed = seed;
    }

    pub(super) const fn at(&self) -> u64 {
        self.at
    }

    pub(super) const fn next(&self) -> Seq {
        self.next
    }

    pub(super) const fn size(&self) -> u64 {
        self.size
    }

    pub(super) const fn file(&self) -> &F {
        &self.file
    }

    pub(super) fn into_file(self) -> F {
        self.file
    }

    /// Moves to a position where frame `next` should be.
    pub(super) const fn go(&mut self, at: u64, next: Seq) {
        self.at = at;
        self.next = next;
    }

    /// Where the last frame that was read begins.
    pub(super) const fn frame_at(&self) -> u64 {
        self.frame.0
    }

    /// Returns the last frame that was read, including its header.
    pub(super) fn frame(&self) -> &[u8] {
        let (at, size) = self.frame;
        let start = at.saturating_sub(self.base) as usize;
        self.window.get(start..start.saturating_add(size)).unwrap_or_default()
    }

    pub(super) fn payload(&self) -> &[u8] {
        self.frame().get(FRAME_HEAD_SIZE..).unwrap_or_default()
    }

    /// Returns `len` bytes from offset `at` on, or fewer at the end of the file.
    pub(super) fn bytes<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
        at: u64,
        len: usize,
    ) -> Result<&[u8], DiskError> {
        let left = usize::try_from(self.size.saturating_sub(at)).unwrap_or(usize::MAX);
        let len = len.min(left);
        let skip = usize::try_from(at.wrapping_sub(self.base)).unwrap_or(usize::MAX);
        let held = self.window.len().saturating_sub(skip);
        if held >= len && at >= self.base {
            return Ok(self.window.get(skip..skip.saturating_add(len)).unwrap_or_default());
        }
        if at >= self.base && skip <= self.window.len() {
            self.window.drain(..skip);
        } else {
            self.window.clear();
        }
        self.base = at;
        let kept = self.window.len();
        let size = len.max(CHUNK).min(left);
        if self.window.capacity() / SPARE_FACTOR > size.max(CHUNK) {
            self.window.shrink_to(size);
        }
        // A window that doubled would take twice the memory of its largest frame.
        self.window.reserve_exact(size.saturating_sub(kept));
        self.window.resize(size, 0);
        let space = self.window.get_mut(kept..).unwrap_or_default();
        let from = at.saturating_add(kept as u64);
        let read = match (disk.read(&self.file, from, space), &mut self.unreadable) {
            (Err(error), Unreadable::Skip { end }) if error.action == DiskError::UNREADABLE => {
                read_blocks(disk, &self.file, from, space, end)?
            }
            (read, _) => read?,
        };
        self.window.truncate(kept + read);
        Ok(self.window.get(..len).unwrap_or(&self.window))
    }

    /// Reads the next frame.
    pub(super) fn step<D: Disk<File = F>>(&mut self, disk: &mut D) -> Result<Step, DiskError> {
        if self.at >= self.size {
            return Ok(Step::End);
        }
        let at = self.at;
        match self.head(disk, at)? {
            Some(head) if self.is_next(&head) && self.is_intact(disk, at, &head)? => {
                self.frame = (at, head.frame_size());
                self.at = at.saturating_add(head.frame_size() as u64);
                self.next = head.seq.next();
                Ok(Step::Frame(head))
            }
            _ => Ok(Step::Bad),
        }
    }

    /// Reads a bad frame from the disk again, and returns whether it is intact now. A running node may have overwritten
    /// padding with it meanwhile.
    pub(super) fn has_appeared<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
    ) -> Result<bool, DiskError> {
        let (at, next) = (self.at, self.next);
        self.window.clear();
        let step = self.step(disk)?;
        self.go(at, next);
        Ok(matches!(step, Step::Frame(_)))
    }

    /// Whether the frame has the expected number. An intact frame that was written to the wrong place in its own file
    /// has another one.
    fn is_next(&self, head: &FrameHead) -> bool {
        head.seq == self.next
    }

    /// Returns the header of the frame at the current position, if it is intact but has a later number than expected.
    /// Such a frame was written to the wrong place.
    pub(super) fn misdirected<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
    ) -> Result<Option<FrameHead>, DiskError> {
        let at = self.at;
        let head = self.head(disk, at)?.filter(|head| head.seq > self.next);
        let intact = match &head {
            Some(head) => self.is_intact(disk, at, head)?,
            None => false,
        };
        Ok(head.filter(|_| intact))
    }

    /// Moves to the next intact frame, from a position where the next frame is damaged. The search may skip frames
    /// whose mark is below `mark`.
    pub(super) fn search<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
        mark: Seq,
    ) -> Result<Search, DiskError> {
        let mut budget = self.size.saturating_mul(2).saturating_add(BUDGET_MIN);
        let (start, from) = (self.at, self.next);
        // If only the payload is damaged, the length in the header leads to the next frame. Trying that first avoids
        // matching bytes in a client's value that look like a frame.
        if let Some(head) = self.head(disk, start)? {
            let behind = start.saturating_add(head.frame_size() as u64);
            if let Some(found) = self.try_at(disk, behind, (from, Seq(0)), &mut budget)? {
                return Ok(found);
            }
        }
        let mut at = start;
        // The file may have become shorter, because a running node cuts the padding off a segment that it closes.
        while !self.bytes(disk, at, 1)?.is_empty() {
            if let Some(found) = self.try_at(disk, at, (from, mark), &mut budget)? {
                return Ok(found);
            }
            at += 1;
        }
        Ok(Search::Nothing)
    }

    /// Like `search`, but finds a frame from which reading can continue. An intact frame may have been written to the
    /// wrong place, with frames of lower numbers after it. Such a frame is skipped if its successor does not follow it.
    pub(super) fn search_resumable<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
    ) -> Result<Search, DiskError> {
        let from = self.next;
        let found = self.search(disk, Seq(0))?;
        let (at, seq) = (self.at, self.next);
        if found != Search::Found || seq == from || self.has_successor(disk)? {
            return Ok(found);
        }
        self.go(self.at, from);
        if self.search(disk, Seq(0))? == Search::Found && self.next < seq {
            return Ok(Search::Found);
        }
        self.go(at, seq);
        Ok(Search::Found)
    }

    /// Whether the next frame, which is intact, is followed by its successor. If not, the reader
    /// moves after it.
    fn has_successor<D: Disk<File = F>>(&mut self, disk: &mut D) -> Result<bool, DiskError> {
        let (at, seq) = (self.at, self.next);
        if !matches!(self.step(disk)?, Step::Frame(_)) {
            return Ok(false);
        }
        let end = self.at;
        let has_successor = matches!(self.step(disk)?, Step::Frame(_));
        self.go(if has_successor { at } else { end }, seq);
        Ok(has_successor)
    }

    /// Checks for an intact frame at `at` with at least this number and mark, and moves there if there is one. Returns
    /// `None` if the search must continue.
    fn try_at<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
        at: u64,
        (from, mark): (Seq, Seq),
        budget: &mut u64,
    ) -> Result<Option<Search>, DiskError> {
        // A larger gap in the numbers is impossible: the missing frames would not fit into the file.
        let room = self.size / FRAME_HEAD_SIZE as u64;
        let Some(head) = self.head(disk, at)? else { return Ok(None) };
        if head.seq < from || head.mark < mark || head.seq.0.saturating_sub(from.0) > room {
            return Ok(None);
        }
        match budget.checked_sub(head.size as u64) {
            Some(left) => *budget = left,
            None => return Ok(Some(Search::Abandoned)),
        }
        if !self.is_intact(disk, at, &head)? {
            return Ok(None);
        }
        self.go(at, head.seq);
        Ok(Some(Search::Found))
    }

    /// Returns the frame header at `at`, if its mark is plausible and its frame fits into the file.
    fn head<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
        at: u64,
    ) -> Result<Option<FrameHead>, DiskError> {
        let left = self.size.saturating_sub(at);
        let Some(head) = FrameHead::decode(self.bytes(disk, at, FRAME_HEAD_SIZE)?) else {
            return Ok(None);
        };
        let marked = match self.kind {
            Kind::Checkpoint => head.mark == Seq(0) || head.mark == Seq(LAST),
            Kind::Segment => head.mark <= head.seq,
        };
        let fits = head.size <= PAYLOAD_SIZE_MAX && head.frame_size() as u64 <= left;
        Ok((marked && fits).then_some(head))
    }

    fn is_intact<D: Disk<File = F>>(
        &mut self,
        disk: &mut D,
        at: u64,
        head: &FrameHead,
    ) -> Result<bool, DiskError> {
        let seed = self.seed;
        let frame = self.bytes(disk, at, head.frame_size())?;
        Ok(frame.len() == head.frame_size() && head.is_intact(frame, seed))
    }
}

/// Like [`Disk::read`], but reads each block by itself, and fills those that are unreadable with zeros. Raises
/// `unreadable_end` to the end of each of those.
fn read_blocks<D: Disk>(
    disk: &mut D,
    file: &D::File,
    from: u64,
    into: &mut [u8],
    unreadable_end: &mut u64,
) -> Result<usize, DiskError> {
    let first_size = into.len().min((BLOCK - from % BLOCK) as usize);
    let ((first, rest), mut filled) = (into.split_at_mut(first_size), 0);
    for block in std::iter::once(first).chain(rest.chunks_mut(BLOCK as usize)) {
        let at = from + filled as u64;
        match disk.read(file, at, block) {
            Ok(size) if size < block.len() => return Ok(filled + size),
            Ok(_) => {}
            Err(error) if error.action == DiskError::UNREADABLE => {
                block.fill(0);
                *unreadable_end = (at + block.len() as u64).max(*unreadable_end);
            }
            Err(error) => return Err(error),
        }
        filled += block.len();
    }
    Ok(filled)
}
