//! The names of segments and checkpoints, and the header that they begin with.
//!
//! ```text
//!  0  magic     8 bytes  "quoralog" or "quorachk"
//!  8  version   u16      of the format; the header has this shape in all versions
//! 10  node      u16
//! 12  slots     u32
//! 16  cluster   u64      0, like node and slots, in a backup, which belongs to no node yet
//! 24  first     u64      the first frame, or the first log frame that a checkpoint lacks
//! 32  checksum  u64      xxh3 of the above, and the seed of the checksums of all frames
//! 40  frames
//! ```
//! Integers are little-endian. The header can be computed from the file's name and owner, so the
//! frames can be checked even if it is damaged.

use xxhash_rust::xxh3::xxh3_64;

use super::{
    disk::{Disk, DiskError},
    frame::Seq,
};
use base::record::{
    NodeId,
    fields::{Body, Fields},
};

pub const HEADER_SIZE: usize = 40;
/// The format that is written.
///
/// 1. Records, flushes and bounds.
/// 2. All other entries, and a directory id in the identity.
pub const FORMAT: u16 = 2;
/// The format of a checkpoint that is restored from a backup. It differs from formats 2 and 3 only in its number, which
/// releases before 0.2.0 refuse. A restored directory has no identity file yet whose format would stop them.
pub(super) const FORMAT_RESTORED: u16 = 4;
/// The same, if the backup has an extended stream, which releases up to 0.4.0 can't read.
pub(super) const FORMAT_RESTORED_EXTENDED: u16 = 5;
pub(super) const FORMAT_OLDEST: u16 = 1;
/// The name of a checkpoint until it is complete.
pub const UNFINISHED: &str = "checkpoint.tmp";
const CHECKED: usize = 32;

/// The node that a file belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub cluster: u64,
    pub node: NodeId,
    pub slots: u32,
}

impl Owner {
    /// The owner of a backup. The first node that opens it becomes its owner.
    pub const NOBODY: Self = Self { cluster: 0, node: NodeId(0), slots: 0 };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Checkpoint,
    Segment,
}

impl Kind {
    const fn magic(self) -> [u8; 8] {
        match self {
            Self::Checkpoint => *b"quorachk",
            Self::Segment => *b"quoralog",
        }
    }

    /// Returns the newest format that a file of this kind can have.
    pub(super) const fn newest_format(self) -> u16 {
        match self {
            Self::Checkpoint => FORMAT_RESTORED_EXTENDED,
            Self::Segment => FORMAT,
        }
    }

    const fn prefix(self) -> &'static str {
        match self {
            Self::Checkpoint => "checkpoint-",
            Self::Segment => "log-",
        }
    }

    pub fn name(self, first: Seq) -> String {
        format!("{}{:016x}", self.prefix(), first.0)
    }

    /// Parses a file name into the kind of file and its first frame. Returns `None` for any other name.
    pub fn of(name: &str) -> Option<(Self, Seq)> {
        [Self::Checkpoint, Self::Segment].into_iter().find_map(|kind| {
            let digits = name.strip_prefix(kind.prefix())?;
            let plain = |digit: u8| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
            let is_ours = digits.len() == 16 && digits.bytes().all(plain);
            let first = Seq(u64::from_str_radix(digits, 16).ok().filter(|_| is_ours)?);
            (first > Seq(0)).then_some((kind, first))
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub kind: Kind,
    pub version: u16,
    pub owner: Owner,
    pub first: Seq,
}

impl Header {
    pub const fn new(kind: Kind, owner: Owner, first: Seq) -> Self {
        Self { kind, version: FORMAT, owner, first }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_SIZE);
        let Owner { cluster, node, slots } = self.owner;
        let body = Body::of(&mut out).rest(&self.kind.magic()).u16(self.version);
        body.node(node).u32(slots).u64(cluster).u64(self.first.0);
        debug_assert_eq!(out.len(), CHECKED);
        out.extend_from_slice(&xxh3_64(&out).to_le_bytes());
        out
    }

    /// Reads the header of a file. Returns `None` if it is damaged.
    pub(super) fn read<D: Disk>(
        disk: &mut D,
        kind: Kind,
        first: Seq,
    ) -> Result<Option<Self>, DiskError> {
        let (file, mut bytes) = (disk.open(&kind.name(first))?, [0; HEADER_SIZE]);
        let size = match disk.read(&file, 0, &mut bytes) {
            Err(error) if error.action == DiskError::UNREADABLE => return Ok(None),
            size => size?,
        };
        Ok(Self::decode(kind, bytes.get(..size).unwrap_or_default()))
    }

    /// Decodes a header. Returns `None` if it is damaged.
    pub(super) fn decode(kind: Kind, bytes: &[u8]) -> Option<Self> {
        let (checked, rest) = bytes.split_first_chunk::<CHECKED>()?;
        if stored_seed(rest)? != xxh3_64(checked) {
            return None;
        }
        let mut fields = Fields::of(checked.strip_prefix(&kind.magic())?);
        let (version, node, slots) = (fields.u16()?, fields.node()?, fields.u32()?);
        let owner = Owner { cluster: fields.u64()?, node, slots };
        Some(Self { kind, version, owner, first: Seq(fields.u64()?) })
    }

    /// The seed of the checksums of all frames.
    pub fn seed(&self) -> u64 {
        let bytes = self.encode();
        bytes.get(CHECKED..).and_then(stored_seed).unwrap_or_default()
    }
}

/// The seed at the end of a header.
fn stored_seed(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}

/// Returns the candidate seeds for the frames of a file with a damaged header: the checksums of all headers that the
/// file may have had, and the stored checksum, which may be intact.
pub(super) fn seeds(kind: Kind, owner: Owner, first: Seq, bytes: &[u8]) -> Vec<u64> {
    let owners = [owner, Owner::NOBODY].into_iter();
    let headers = owners.flat_map(|owner| {
        let likeliest_first =
            (FORMAT_OLDEST..=FORMAT).rev().chain(FORMAT + 1..=kind.newest_format());
        likeliest_first.map(move |version| Header { kind, version, owner, first })
    });
    let stored = bytes.get(CHECKED..).and_then(stored_seed);
    headers.map(|header| header.seed()).chain(stored).collect()
}
