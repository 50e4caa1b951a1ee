//! The format of a backup: entries in compressed blocks, written and read in one pass.
//!
//! ```text
//! header   0  magic     8 bytes  "quorabak"
//!          8  version   u16
//!         10  begun     u64      Unix milliseconds
//!         18  size      u32      only in format 5: bytes of what follows
//!         22  part               which part of its cluster the backup has
//! block    0  size      u32      bytes of its entries; 0 in the last block, and only there
//!          4  packed    u32      bytes of the payload
//!          8  payload            whole entries as in the log, in LZ4's block format
//!             checksum  u64      xxh3 of the block, seeded with that of the block or header before it
//! ```
//! Integers are little-endian. The chain of checksums detects blocks that are missing, swapped or from another backup.
//! The versions of the format are:
//!
//! 1. A checkpoint without an owner, which [`crate::verify()`] reads.
//! 2. The blocks above. Database 0 is stored as records, like the others.
//! 3. The strong databases may be stored as a snapshot instead, in [`Entry::Strong`] entries.
//! 4. The snapshot may contain collections, and a block has room for the largest element of one.
//! 5. The header says that the backup covers only a part of a cluster. A full backup is still written in format 4.
//!
//! A backup is written in format 4 or 5. If it has an extended stream, that is, one with producers or released
//! entries, the number of the finished file is raised to 12 or 13, which releases up to 0.4.0 refuse. Nothing else
//! changes, so the checksums of such a file cover the number 4 or 5. Those releases raised it likewise for other kinds
//! of data: from 4 to 6, 8 or 10, and from 5 to 7, 9 or 11. They read every content that they know under 4 and 5.

use std::{
    fmt::Display,
    io::{self, ErrorKind, Read, Write},
};

use lz4_flex::block::{compress, decompress_into, get_maximum_output_size};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::Entry;
use base::record::{
    RECORD_SIZE_MAX,
    fields::{Body, Fields},
};

pub const MAGIC: &[u8] = b"quorabak";
const FORMAT: u16 = 4;
const FORMAT_OF_PART: u16 = 5;
/// The numbers to which these are raised for extended streams.
const FORMAT_EXTENDED: u16 = 12;
const FORMAT_RAISED_MAX: u16 = 13;
/// The limit on the header's `part` field: far more than the shard state of the largest cluster takes.
const PART_SIZE_MAX: usize = 16 * 1024 * 1024;
const FORMAT_WITHOUT_SNAPSHOT: u16 = 2;
const DAMAGED: &str = "damaged: not the bytes that were written";
const HEADER_SIZE: usize = 18;
const HEAD_SIZE: usize = 8;
const CHECKSUM_SIZE: usize = 8;
/// A block ends with the entry that takes it to this size. LZ4 finds no matches further back than this.
const BLOCK_SIZE: usize = 64 * 1024;
/// The largest entry. An element that is not split into pieces may have two strings of 16 MiB, and a little more.
const ENTRY_SIZE_MAX: usize = 2 * RECORD_SIZE_MAX + 4 * 1024 * 1024;

/// Bytes of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    pub written: u64,
    pub uncompressed: u64,
}

#[derive(Debug)]
pub struct Writer<W> {
    out: W,
    entries: Vec<u8>,
    checksum: u64,
    sizes: Sizes,
    entry_size_max: usize,
}

impl<W: Write> Writer<W> {
    pub fn new(out: W, begun_ms: u64) -> io::Result<Self> {
        Self::of_part(out, begun_ms, None)
    }

    /// See [`Reader::part`].
    pub fn of_part(mut out: W, begun_ms: u64, part: Option<&[u8]>) -> io::Result<Self> {
        let (mut header, format) = (Vec::new(), part.map_or(FORMAT, |_| FORMAT_OF_PART));
        let fixed = Body::of(&mut header).rest(MAGIC).u16(format).u64(begun_ms);
        part.into_iter().fold(fixed, Body::long);
        out.write_all(&header)?;
        let sizes = Sizes { written: header.len() as u64, uncompressed: 0 };
        Ok(Self {
            out,
            entries: Vec::new(),
            checksum: xxh3_64(&header),
            sizes,
            entry_size_max: ENTRY_SIZE_MAX,
        })
    }

    /// Allows longer entries than a backup may have, for a temporary file. Its reader must allow the same.
    #[must_use]
    pub fn with_entry_size_max(self, entry_size_max: usize) -> Self {
        Self { entry_size_max, ..self }
    }

    /// Adds an entry. Fails if the current block has no room for it; an entry within `entry_size_max` always fits.
    pub fn push(&mut self, entry: Entry<'_>) -> io::Result<()> {
        let start = self.entries.len();
        entry.encode(&mut self.entries);
        if self.entries.len() > BLOCK_SIZE + self.entry_size_max {
            self.entries.truncate(start);
            return Err(io::Error::new(
                ErrorKind::InvalidInput,
                "an entry is too long for a backup",
            ));
        }
        if self.entries.len() >= BLOCK_SIZE { self.end_block() } else { Ok(()) }
    }

    /// Writes the last block, without which no reader accepts the backup.
    pub fn finish(mut self) -> io::Result<(W, Sizes)> {
        if !self.entries.is_empty() {
            self.end_block()?;
        }
        self.write_block(0, &[])?;
        self.out.flush()?;
        Ok((self.out, self.sizes))
    }

    fn end_block(&mut self) -> io::Result<()> {
        // Take the buffer, so that the memory of one large value is freed afterwards.
        let entries = std::mem::take(&mut self.entries);
        self.write_block(entries.len(), &compress(&entries))
    }

    pub fn write_block(&mut self, size: usize, payload: &[u8]) -> io::Result<()> {
        let mut block = Vec::with_capacity(HEAD_SIZE + payload.len() + CHECKSUM_SIZE);
        Body::of(&mut block).u32(size as u32).u32(payload.len() as u32).rest(payload);
        self.checksum = xxh3_64_with_seed(&block, self.checksum);
        block.extend_from_slice(&self.checksum.to_le_bytes());
        self.sizes.written += block.len() as u64;
        self.sizes.uncompressed += size as u64;
        self.out.write_all(&block)
    }
}

/// Returns the offset and the bytes that raise the number of a finished backup with an extended stream.
pub fn mark_of_extended(is_part: bool) -> (u64, [u8; size_of::<u16>()]) {
    (MAGIC.len() as u64, (FORMAT_EXTENDED + u16::from(is_part)).to_le_bytes())
}

/// Reads a backup. Errors about the content have the kind [`ErrorKind::InvalidData`], and name the byte offset.
#[derive(Debug)]
pub struct Reader<R> {
    input: R,
    /// Where the next block begins.
    pub offset: u64,
    pub format: u16,
    pub begun_ms: u64,
    /// Which part of its cluster the backup covers, or `None` for a full backup. This field is verified only by the
    /// checksum of the first block.
    pub part: Option<Vec<u8>>,
    checksum: u64,
    block: Vec<u8>,
    entries: Vec<u8>,
    entry_size_max: usize,
}

impl<R: Read> Reader<R> {
    pub fn new(input: R) -> io::Result<Self> {
        let (block, entries) = (Vec::new(), Vec::new());
        let mut reader = Self {
            input,
            offset: 0,
            format: 0,
            begun_ms: 0,
            part: None,
            checksum: 0,
            block,
            entries,
            entry_size_max: ENTRY_SIZE_MAX,
        };
        reader.fill(HEADER_SIZE)?;
        let mut fields = Fields::of(reader.block.strip_prefix(MAGIC).unwrap_or_default());
        let (format, begun_ms) =
            fields.u16().zip(fields.u64()).ok_or_else(|| invalid(0, "it is no backup"))?;
        if !(FORMAT_WITHOUT_SNAPSHOT..=FORMAT_RAISED_MAX).contains(&format) {
            let known = format!("this version of quorate reads formats 1 to {FORMAT_RAISED_MAX}");
            return Err(invalid(0, format_args!("in format {format}; {known}")));
        }
        // The checksums cover the number that the file had before it was raised.
        let written = if format > FORMAT_OF_PART { FORMAT + format % 2 } else { format };
        reader.block.splice(MAGIC.len()..MAGIC.len() + size_of::<u16>(), written.to_le_bytes());
        let part = (written == FORMAT_OF_PART).then(|| reader.read_part()).transpose()?;
        let (offset, checksum) = (reader.block.len() as u64, xxh3_64(&reader.block));
        Ok(Self { offset, format, begun_ms, part, checksum, ..reader })
    }

    /// See [`Writer::with_entry_size_max`].
    #[must_use]
    pub fn with_entry_size_max(self, entry_size_max: usize) -> Self {
        Self { entry_size_max, ..self }
    }

    fn read_part(&mut self) -> io::Result<Vec<u8>> {
        self.fill(size_of::<u32>())?;
        let start = self.block.len();
        let size = self.block.get(HEADER_SIZE..).and_then(|rest| Fields::of(rest).u32());
        let size = size.map(|size| size as usize).filter(|size| *size <= PART_SIZE_MAX);
        self.fill(size.ok_or_else(|| invalid(HEADER_SIZE as u64, DAMAGED))?)?;
        Ok(self.block.get(start..).unwrap_or_default().to_vec())
    }

    /// Returns the entries of the next block, or `None` at the end of a complete and intact backup.
    pub fn next_block(&mut self) -> io::Result<Option<Vec<Entry<'_>>>> {
        let at = self.offset;
        let damaged = || invalid(at, DAMAGED);
        self.block.clear();
        self.fill(HEAD_SIZE)?;
        let mut head = Fields::of(&self.block);
        let (size, packed) = head.u32().zip(head.u32()).ok_or_else(damaged)?;
        let (size, packed) = (size as usize, packed as usize);
        if size > BLOCK_SIZE + self.entry_size_max || packed > get_maximum_output_size(size) {
            return Err(damaged());
        }
        self.fill(packed + CHECKSUM_SIZE)?;
        let (checked, stored) = self.block.split_at(HEAD_SIZE + packed);
        self.checksum = xxh3_64_with_seed(checked, self.checksum);
        if stored != self.checksum.to_le_bytes() {
            return Err(damaged());
        }
        self.offset += self.block.len() as u64;
        if size == 0 {
            return match self.input.read(&mut [0])? {
                0 => Ok(None),
                _ => Err(invalid(self.offset, "damaged: more follows the end of the backup")),
            };
        }
        self.entries.resize(size, 0);
        if decompress_into(checked.get(HEAD_SIZE..).unwrap_or_default(), &mut self.entries).ok()
            != Some(size)
        {
            return Err(damaged());
        }
        let (mut rest, mut entries) = (&self.entries[..], Vec::new());
        while let Some(entry) = Entry::split_first(&mut rest).map_err(|error| invalid(at, error))? {
            if !entry.may_be_in_backup()
                || (self.format == FORMAT_WITHOUT_SNAPSHOT && entry.is_of_replica())
            {
                return Err(damaged());
            }
            entries.push(entry);
        }
        Ok(Some(entries))
    }

    /// Frees the buffers if a block with a large entry has made them grow.
    pub fn free_large_block(&mut self) {
        if self.entries.capacity() > 4 * BLOCK_SIZE {
            (self.block, self.entries) = (Vec::new(), Vec::new());
        }
    }

    fn fill(&mut self, count: usize) -> io::Result<()> {
        self.block.reserve(count);
        if self.input.by_ref().take(count as u64).read_to_end(&mut self.block)? < count {
            let end = self.offset + self.block.len() as u64;
            return Err(invalid(end, "cut off: the end of the backup is missing"));
        }
        Ok(())
    }
}

fn invalid(offset: u64, what: impl Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("byte {offset}: {what}"))
}
