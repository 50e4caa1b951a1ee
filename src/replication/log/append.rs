//! Appends frames to the log, and begins a new segment when one is full. Each frame carries a *mark*: the highest frame
//! known to be synced when it was written.
//!
//! ```text
//!   append a   append b   sync   append c   rotate: sync, create log-<d>, append d   sync
//!   mark 0     mark 0            mark b                                   mark c
//! ```
//!
//! A segment is created only when everything before it is synced. A frame counts as synced only when the directory
//! entry of its segment is synced too. After a failure nothing more is written, because the state of the disk is
//! unknown: the process exits, and the next start finds out what was written.
//!
//! A sync is several times as fast if the file has not grown, because the file system then has no journal to write. So
//! small frames may be followed by padding: zeros, which later frames overwrite. At startup the padding is truncated
//! like a torn write. Finished segments have none.

use super::{
    disk::{Disk, DiskError},
    frame::{Seq, encode_head},
    header::{HEADER_SIZE, Header, Kind, Owner},
};
use base::probe::{Mutant, planted};

/// A segment of this size is full, and the next frame begins a new one. Segments that a checkpoint
/// covers are removed as a whole. Writes wait for several syncs when one begins, so that must be rare.
pub const SEGMENT_SIZE: u64 = 256 * 1024 * 1024;
/// Padding doubles the bytes written, so it is only used if it has room for at least this many frames.
const PADDED_FRAMES_MIN: u64 = 4;

/// How far an incarnation has written and synced its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Extent {
    /// The data directory of the log. An extent of another directory says nothing about this one.
    pub directory_id: u64,
    pub incarnation: u64,
    /// The last frame that was written.
    pub last: Seq,
    /// The last frame that was synced.
    pub synced: Seq,
}

/// Writes the log of one incarnation.
#[derive(Debug)]
pub struct Appender<D: Disk> {
    owner: Owner,
    directory_id: u64,
    incarnation: u64,
    current: Option<Segment<D::File>>,
    /// The last frame that is synced. At most `last`.
    synced: Seq,
    last: Seq,
    /// Whether the log ends with a clean-shutdown frame.
    clean: bool,
    written: u64,
    segment_size: u64,
    padding: u64,
    /// The first failure. Nothing is written after it.
    failed: Option<DiskError>,
}

#[derive(Debug)]
struct Segment<F> {
    file: F,
    first: Seq,
    seed: u64,
    /// The offset at which the segment's frames end. `padded` is where its last padding ends.
    size: u64,
    padded: u64,
    /// Whether the segment's directory entry is synced.
    is_name_synced: bool,
}

impl<D: Disk> Appender<D> {
    /// Continues a log whose last frame is `last`. That log must be completely synced.
    pub(super) const fn new(
        owner: Owner,
        (directory_id, incarnation): (u64, u64),
        last: Seq,
    ) -> Self {
        Self {
            owner,
            directory_id,
            incarnation,
            current: None,
            synced: last,
            last,
            clean: false,
            written: 0,
            segment_size: SEGMENT_SIZE,
            padding: 0,
            failed: None,
        }
    }

    pub const fn set_segment_size(&mut self, bytes: u64) {
        self.segment_size = bytes;
    }

    /// Sets the padding: segments that are larger than `bytes` grow by that many bytes at a time.
    pub const fn set_padding(&mut self, bytes: u64) {
        self.padding = bytes;
    }

    /// Writes one frame. If `rotate` is set or the segment is full, this syncs what was written
    /// before and begins a new segment.
    ///
    /// # Panics
    /// If `payload` is longer than [`super::PAYLOAD_SIZE_MAX`].
    pub fn append(&mut self, disk: &mut D, payload: &[u8], rotate: bool) -> Result<Seq, DiskError> {
        self.unless_failed(|this| {
            this.write(disk, payload, rotate, false)?;
            Ok(this.last)
        })
    }

    /// Writes one frame to a segment that is not full. Returns false if the disk is full. The next append must then be
    /// the same payload, which overwrites the partly written frame.
    pub fn append_if_room(&mut self, disk: &mut D, payload: &[u8]) -> Result<bool, DiskError> {
        assert!(!self.is_full(), "a sync that has failed must not be repeated");
        self.unless_failed(|this| match this.write(disk, payload, false, false) {
            Err(error) if error.full => Ok(false),
            written => written.map(|()| true),
        })
    }

    /// Syncs all frames. Later frames record in their mark that these are synced.
    pub fn sync(&mut self, disk: &mut D) -> Result<(), DiskError> {
        self.unless_failed(|this| this.sync_all(disk))
    }

    /// Returns the current segment's file and the last frame, if syncing that file alone syncs the log up to that
    /// frame. The caller may sync it while more is appended, and then calls [`Appender::on_synced`]. Nothing else may
    /// sync in between, because the system would report a failure to only one of the two syncs.
    pub fn unsynced_file(&self) -> Option<(&D::File, Seq)> {
        let segment = self.current.as_ref().filter(|segment| segment.is_name_synced)?;
        self.failed.is_none().then_some((&segment.file, self.last))
    }

    /// Records the result of a sync that began when `last` was the last frame.
    pub fn on_synced(&mut self, last: Seq, result: Result<(), DiskError>) -> Result<(), DiskError> {
        self.unless_failed(|this| result.map(|()| this.synced = last))
    }

    /// Syncs everything, and ends the log with a clean-shutdown frame.
    pub fn close(&mut self, disk: &mut D) -> Result<(), DiskError> {
        self.unless_failed(|this| {
            if this.clean {
                return Ok(());
            }
            this.finish_segment(disk)?;
            this.write(disk, b"", false, true)?;
            this.sync_all(disk)?;
            this.clean = true;
            Ok(())
        })
    }

    pub const fn owner(&self) -> Owner {
        self.owner
    }

    /// The first frame of the current segment, if this incarnation has begun one.
    pub fn segment(&self) -> Option<Seq> {
        self.current.as_ref().map(|segment| segment.first)
    }

    pub const fn last(&self) -> Seq {
        self.last
    }

    pub const fn extent(&self) -> Extent {
        Extent {
            directory_id: self.directory_id,
            incarnation: self.incarnation,
            last: self.last,
            synced: self.synced,
        }
    }

    /// Bytes written by this incarnation, headers included.
    pub const fn written(&self) -> u64 {
        self.written
    }

    /// Whether the next frame begins a segment, which takes a sync.
    pub fn is_full(&self) -> bool {
        self.current.as_ref().is_none_or(|held| held.size >= self.segment_size)
    }

    fn unless_failed<T>(
        &mut self,
        act: impl FnOnce(&mut Self) -> Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        let result = act(self);
        self.failed = result.as_ref().err().cloned();
        debug_assert!(self.synced <= self.last);
        result
    }

    fn write(
        &mut self,
        disk: &mut D,
        payload: &[u8],
        rotate: bool,
        clean: bool,
    ) -> Result<(), DiskError> {
        let full = self.is_full();
        let mut segment = match self.current.take() {
            Some(segment) if !full && !rotate => segment,
            left => {
                self.current = left;
                self.finish_segment(disk)?;
                self.begin(disk)?
            }
        };
        let seq = self.last.next();
        let mark = if clean { seq } else { self.synced };
        let (head, mut padding) = (encode_head(segment.seed, seq, mark, payload), Vec::new());
        let size = (head.len() + payload.len()) as u64;
        let end = segment.size + size;
        if end > segment.padded.max(self.padding)
            && size * PADDED_FRAMES_MIN <= self.padding
            && !clean
        {
            segment.padded = end + self.padding;
            padding = vec![0; self.padding as usize];
        }
        let segment = self.current.insert(segment);
        disk.write_parts(&segment.file, segment.size, [&head, payload, &padding])?;
        segment.size = end;
        self.written += size;
        self.last = seq;
        self.clean = false;
        Ok(())
    }

    fn begin(&mut self, disk: &mut D) -> Result<Segment<D::File>, DiskError> {
        debug_assert_eq!(self.synced, self.last);
        let first = self.last.next();
        let header = Header::new(Kind::Segment, self.owner, first);
        let file = disk.create(&Kind::Segment.name(first))?;
        disk.write(&file, 0, &header.encode())?;
        let size = HEADER_SIZE as u64;
        self.written += size;
        Ok(Segment { file, first, seed: header.seed(), size, padded: 0, is_name_synced: false })
    }

    /// Syncs the segment, and removes its padding.
    fn finish_segment(&mut self, disk: &mut D) -> Result<(), DiskError> {
        self.sync_all(disk)?;
        if let Some(segment) = self.current.as_mut().filter(|segment| segment.padded > segment.size)
        {
            disk.truncate(&segment.file, segment.size)?;
            disk.sync(&segment.file)?;
            segment.padded = 0;
        }
        Ok(())
    }

    fn sync_all(&mut self, disk: &mut D) -> Result<(), DiskError> {
        let Some(segment) = &mut self.current else { return Ok(()) };
        if self.synced == self.last {
            return Ok(());
        }
        disk.sync(&segment.file)?;
        if !segment.is_name_synced && !planted(Mutant::NoNamesSync) {
            disk.sync_names()?;
            segment.is_name_synced = true;
        }
        self.synced = self.last;
        Ok(())
    }
}
