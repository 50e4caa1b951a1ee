//! Checkpoints: the whole state before some frame of the log, in one file, so that older segments can be removed.
//!
//! ```text
//!   begin(start)   checkpoint.tmp       header | frame 1 | frame 2 | ...
//!   finish                              ... | last frame: 2 frames, n entries;  sync
//!                  checkpoint-<start>   renamed;  directory synced
//!                  older checkpoints, and segments before start, renamed;  directory synced
//! ```
//!
//! The file is written while the log keeps growing. So an entry in it may be newer than its start, and the log from the
//! start on is replayed after it. A crash leaves the old state or the new one, and perhaps replaced files, which the
//! next startup renames.

use super::{
    disk::{Disk, DiskError},
    entry::{Entry, EntryError},
    frame::{LAST, PAYLOAD_SIZE_MAX, Seq, encode_head},
    header::{
        FORMAT_RESTORED, FORMAT_RESTORED_EXTENDED, HEADER_SIZE, Header, Kind, Owner, UNFINISHED,
    },
    kept,
};

/// Entries are gathered into frames of this size, so that frame headers cost little.
const FRAME_SIZE: usize = 64 * 1024;

#[derive(Debug)]
pub struct CheckpointWriter<D: Disk> {
    file: D::File,
    start: Seq,
    seed: u64,
    size: u64,
    synced: u64,
    frames: Seq,
    entries: u64,
    buffered: Vec<u8>,
    /// Whether the file has its final name.
    is_published: bool,
}

/// The size of a completed checkpoint, in bytes and in entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Saved {
    pub bytes: u64,
    pub records: u64,
}

impl<D: Disk> CheckpointWriter<D> {
    /// Begins a checkpoint of everything before `start`. It replaces an unfinished one.
    pub fn begin(disk: &mut D, owner: Owner, start: Seq) -> Result<Self, DiskError> {
        Self::with_header(disk, Header::new(Kind::Checkpoint, owner, start))
    }

    /// Begins the checkpoint of a directory that is restored from a backup.
    pub fn begin_restored(disk: &mut D) -> Result<Self, DiskError> {
        Self::begin_unowned(disk, FORMAT_RESTORED)
    }

    /// Like `begin_restored`, for a backup that is known to have an extended stream.
    pub fn begin_restored_extended(disk: &mut D) -> Result<Self, DiskError> {
        Self::begin_unowned(disk, FORMAT_RESTORED_EXTENDED)
    }

    fn begin_unowned(disk: &mut D, version: u16) -> Result<Self, DiskError> {
        let header = Header::new(Kind::Checkpoint, Owner::NOBODY, Seq(1));
        Self::with_header(disk, Header { version, ..header })
    }

    fn with_header(disk: &mut D, header: Header) -> Result<Self, DiskError> {
        Self::discard(disk)?;
        let file = disk.create(UNFINISHED)?;
        disk.write(&file, 0, &header.encode())?;
        Ok(Self {
            file,
            start: header.first,
            seed: header.seed(),
            size: HEADER_SIZE as u64,
            synced: 0,
            frames: Seq(0),
            entries: 0,
            buffered: Vec::new(),
            is_published: false,
        })
    }

    /// Removes an unfinished checkpoint, if there is one.
    pub fn discard(disk: &mut D) -> Result<(), DiskError> {
        if disk.names()?.iter().any(|name| name == UNFINISHED) {
            disk.remove(UNFINISHED)?;
        }
        Ok(())
    }

    /// Adds a sequence of encoded entries.
    ///
    /// # Panics
    /// If `payload` does not consist of whole entries, or does not fit into a frame after the entries that are already
    /// gathered.
    pub fn write(&mut self, disk: &mut D, payload: &[u8]) -> Result<(), DiskError> {
        assert!(
            payload.len() <= PAYLOAD_SIZE_MAX - FRAME_SIZE,
            "parts of a checkpoint have a limit"
        );
        self.entries += count(payload).expect("a checkpoint consists of entries");
        if self.buffered.is_empty() && payload.len() >= FRAME_SIZE {
            return self.write_frame(disk, Seq(0), payload);
        }
        self.buffered.extend_from_slice(payload);
        if self.buffered.len() >= FRAME_SIZE { self.write_buffered(disk) } else { Ok(()) }
    }

    /// Adds one entry.
    pub fn push(&mut self, disk: &mut D, entry: Entry<'_>) -> Result<(), DiskError> {
        self.entries += 1;
        entry.encode(&mut self.buffered);
        if self.buffered.len() >= FRAME_SIZE { self.write_buffered(disk) } else { Ok(()) }
    }

    /// Writes the gathered entries as a frame, if there are any.
    pub fn end_frame(&mut self, disk: &mut D) -> Result<(), DiskError> {
        if self.buffered.is_empty() { Ok(()) } else { self.write_buffered(disk) }
    }

    /// Writes encoded entries as the first frame. A later call replaces them, and must pass as many entries and bytes.
    ///
    /// # Panics
    /// If `payload` does not consist of whole entries.
    pub fn write_first_frame(&mut self, disk: &mut D, payload: &[u8]) -> Result<(), DiskError> {
        if self.frames == Seq(0) {
            self.entries += count(payload).expect("a checkpoint consists of entries");
            return self.write_frame(disk, Seq(0), payload);
        }
        let head = encode_head(self.seed, Seq(1), Seq(0), payload);
        disk.write_parts(&self.file, HEADER_SIZE as u64, [&head, payload])
    }

    /// Bytes written since the last [`CheckpointWriter::sync`].
    pub const fn unsynced(&self) -> u64 {
        self.size - self.synced
    }

    /// Syncs what is written so far. Unwritten data of one file can delay the sync of another, so a
    /// node that also writes a log should do this often.
    pub fn sync(&mut self, disk: &mut D) -> Result<(), DiskError> {
        disk.sync(&self.file)?;
        self.synced = self.size;
        Ok(())
    }

    /// Completes the checkpoint durably, and turns what it replaces into history: see [`kept`].
    pub fn finish(self, disk: &mut D) -> Result<Saved, DiskError> {
        let saved = self.complete(disk)?;
        kept::retire(disk)?;
        Ok(saved)
    }

    /// Completes the checkpoint durably.
    pub(super) fn complete(mut self, disk: &mut D) -> Result<Saved, DiskError> {
        self.end_frame(disk)?;
        let counts = [self.frames.0.to_le_bytes(), self.entries.to_le_bytes()].concat();
        self.write_frame(disk, Seq(LAST), &counts)?;
        self.publish(disk)?;
        Ok(Saved { bytes: self.size, records: self.entries })
    }

    /// Makes the entries so far durable under the final name. An incomplete checkpoint counts as damaged there.
    pub(super) fn publish(&mut self, disk: &mut D) -> Result<(), DiskError> {
        self.end_frame(disk)?;
        disk.sync(&self.file)?;
        if !self.is_published {
            disk.rename(UNFINISHED, &Kind::Checkpoint.name(self.start))?;
            disk.sync_names()?;
            self.is_published = true;
        }
        Ok(())
    }

    fn write_buffered(&mut self, disk: &mut D) -> Result<(), DiskError> {
        let buffered = std::mem::take(&mut self.buffered);
        self.write_frame(disk, Seq(0), &buffered)
    }

    fn write_frame(&mut self, disk: &mut D, mark: Seq, payload: &[u8]) -> Result<(), DiskError> {
        let seq = self.frames.next();
        let head = encode_head(self.seed, seq, mark, payload);
        disk.write_parts(&self.file, self.size, [&head, payload])?;
        self.size += (head.len() + payload.len()) as u64;
        self.frames = seq;
        Ok(())
    }
}

fn count(mut payload: &[u8]) -> Result<u64, EntryError> {
    let mut entries = 0;
    while Entry::split_first(&mut payload)?.is_some() {
        entries += 1;
    }
    Ok(entries)
}
