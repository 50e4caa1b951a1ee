//! Reads the log and the checkpoints of the data directory in slices, each of which becomes one object.

use base::probe::{Mutant, planted};
use log::{Disk, Entry, PAYLOAD_SIZE_MAX, Seq, Tail, header::Kind, kept};
use node::backup::Outline;
use raft::{Index, Term};

use crate::{
    chain::Chain,
    manifest::{Extent, Manifest},
    store::{self, Error, Store},
};

/// A new leader reads at least what it has logged since this long before the end of the archive. That covers the
/// records of the weaker databases that had not reached the old leader, and the difference between their clocks.
const OVERLAP_MS: u64 = 3000;
/// The buffer is used again, because fresh memory costs more than the copy into it. It is kept up to this size.
const BUFFER_SIZE_MAX: usize = 16 * 1024 * 1024;

/// The upload of the log or of a checkpoint.
#[derive(Debug)]
pub(crate) struct Source<F> {
    pub(crate) tail: Tail<F>,
    /// Earlier frames are skipped.
    from: Seq,
    pub(crate) chain: Chain,
    /// The content of the next object. It does not change until it is stored, because a failed upload may still arrive.
    slice: Vec<u8>,
    /// The entries that were read, and the objects that were stored.
    pub(crate) entries: u64,
    pub(crate) stored: Extent,
}

/// Where the reading of a slice of the log has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reached {
    End,
    Middle,
    /// The start of this segment.
    Segment(Seq),
}

/// Where a new leader begins to read its log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overlap {
    pub(crate) from: Seq,
    /// False if the segment before is gone. It may have had records, whose loss leaves no gap in the Raft log.
    pub(crate) is_whole: bool,
}

impl<F> Source<F> {
    pub(crate) fn checkpoint(start: Seq, term: Term) -> Self {
        Self::new(Tail::new(Kind::Checkpoint, start), Seq(0), Chain::new(term))
    }

    /// Reads the log from the frame `from` on.
    pub(crate) fn log(files: &[kept::File], from: Seq, chain: Chain) -> Self {
        let segment = files.iter().rfind(|file| file.is_segment() && file.first <= from);
        Self::new(Tail::new(Kind::Segment, segment.map_or(from, |file| file.first)), from, chain)
    }

    fn new(tail: Tail<F>, from: Seq, chain: Chain) -> Self {
        Self { tail, from, chain, slice: Vec::new(), entries: 0, stored: Extent::default() }
    }

    /// Whether all that was read is stored.
    pub(crate) const fn is_stored(&self) -> bool {
        self.slice.is_empty()
    }

    pub(crate) fn read_checkpoint(
        &mut self,
        disk: &mut impl Disk<File = F>,
        size: usize,
    ) -> Result<(), Error> {
        if self.read(disk, None, size)? || self.tail.is_complete() {
            return Ok(());
        }
        Err(Error::in_source("its checkpoint is damaged"))
    }

    pub(crate) fn read_log(
        &mut self,
        disk: &mut impl Disk<File = F>,
        size: usize,
    ) -> Result<Reached, Error> {
        let is_later = |file: &kept::File| file.is_segment() && file.first > self.tail.first();
        let end = kept::list(disk)?.into_iter().find(is_later).map(|file| file.first);
        let has_more = self.read(disk, end, size)?;
        match end {
            Some(end) if self.tail.next() == end => {
                self.tail = Tail::new(Kind::Segment, end);
                Ok(Reached::Segment(end))
            }
            _ if has_more => Ok(Reached::Middle),
            Some(_) => Err(Error::in_source("it no longer has the log that the archive lacks")),
            None => Ok(Reached::End),
        }
    }

    /// Uploads the slice, unless it is empty. `name` gives the name for the number of the object.
    pub(crate) fn store(
        &mut self,
        store: &mut impl Store,
        name: impl Fn(u64) -> String,
    ) -> Result<(), Error> {
        if self.is_stored() {
            return Ok(());
        }
        let outcome = store::write(store, &name(self.stored.objects), &mut self.slice);
        if outcome.is_ok() || planted(Mutant::SkipsFailedUpload) {
            self.stored = self.stored.plus(Extent { objects: 1, bytes: self.slice.len() as u64 });
            self.slice.clear();
            self.slice.shrink_to(BUFFER_SIZE_MAX);
        }
        outcome
    }

    /// Fills the slice with about `size` bytes from the frames before `end`. Returns whether the file has more.
    fn read(
        &mut self,
        disk: &mut impl Disk<File = F>,
        end: Option<Seq>,
        size: usize,
    ) -> Result<bool, Error> {
        let mut failure = None;
        let has_more = self.tail.read(disk, &mut |seq, frame| {
            let is_full =
                self.slice.len() >= size || self.slice.len() + frame.len() > PAYLOAD_SIZE_MAX;
            if is_full || Some(seq) == end {
                return false;
            }
            if seq >= self.from {
                match self.chain.copy(frame, &mut self.slice) {
                    Ok(count) => self.entries += count,
                    Err(error) => failure = Some(error),
                }
            }
            failure.is_none()
        })?;
        failure.map_or(Ok(has_more), Err)
    }
}

pub(crate) fn newest_checkpoint(files: &[kept::File]) -> Option<&kept::File> {
    files.iter().rfind(|file| !file.is_segment())
}

/// Returns the frame from which the log has all that the archive lacks, or else the oldest one after the last gap.
pub(crate) fn overlap<D: Disk>(
    disk: &mut D,
    files: &[kept::File],
    archive: &Manifest,
) -> Result<Overlap, Error> {
    let (mut from, mut has_entries, mut is_whole) = (None, false, false);
    for file in files.iter().rev().filter(|file| file.is_segment()) {
        let is_recent = |stat: log::Stat| stat.modified_ms + OVERLAP_MS >= archive.complete_ms;
        if file.end != from {
            break;
        }
        if has_entries && !disk.stat(&file.name).is_ok_and(is_recent) {
            is_whole = true;
            break;
        }
        from = Some(file.first);
        // The last archived entry is read again, because records may follow it in its segment.
        has_entries = has_entries
            || first_index(disk, file.first)?
                .is_some_and(|index| index <= archive.committed.at.index);
    }
    let from = from.ok_or_else(|| Error::in_source("it has no log"))?;
    Ok(Overlap { from, is_whole: is_whole || from == Seq(1) })
}

/// Returns the index of the first Raft entry in a segment.
fn first_index<D: Disk>(disk: &mut D, segment: Seq) -> Result<Option<Index>, Error> {
    let mut index = None;
    Tail::new(Kind::Segment, segment).read(disk, &mut |_, mut frame| {
        while let Ok(Some(entry)) = Entry::split_first(&mut frame) {
            if let Entry::Strong(part) = entry
                && let Some(Outline::Entry { at, .. }) = Outline::of(part)
            {
                index = Some(at.index);
                return false;
            }
        }
        true
    })?;
    Ok(index)
}
