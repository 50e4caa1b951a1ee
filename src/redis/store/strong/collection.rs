//! The encoding of the value of a collection's record.
//!
//! ```text
//!   kind u8       bits 0-2 the type, bit 4 extended, bit 5 has a deadline, bit 6 seeded, bit 7 tree
//!   seed u64      only if seeded
//!   deadline u64  only if it has one
//!   a pack of the elements; or for a tree its number in its database u32, and its size u64
//! ```
//! Trees are local to a node. A change or a snapshot never contains a tree: it contains a pack, followed by edits that
//! make it grow. Bit 3 marks the [stub](super::stub) of a cold record, which is local too.

use std::num::NonZeroU64;

use smallvec::SmallVec;

use super::stub::{STUB, Stub};
use crate::sequence::{Pack, Sequence};
use base::record::{Record, fields::Fields};

/// Maximum size in bytes of the elements that a record holds inline. Each change copies them, once for the record and
/// once for its undo.
pub(super) const PACKED_SIZE_MAX: usize = 1536;
const KIND: u8 = 0b111;
const EXTENDED: u8 = 1 << 4;
const HAS_DEADLINE: u8 = 1 << 5;
const SEEDED: u8 = 1 << 6;
pub(super) const TREE: u8 = 1 << 7;

/// The type of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    List = 1,
    Hash = 2,
    Set = 3,
    SortedSet = 4,
    Stream = 5,
    Json = 6,
    Bloom = 7,
}

/// The properties of a collection that no edit changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CollectionHeader {
    pub kind: Kind,
    /// The hash seed of a collection that is ordered by hashes. The leader chooses it at random, so it is secret and
    /// the same on all members.
    pub seed: Option<u64>,
    /// Set for a hash with expiring fields, in Unix milliseconds. A stored field with an earlier expiry time has
    /// expired, whatever the clock says. When the clock reaches the deadline, the leader removes the fields that are
    /// due and logs a later one ([`Change::Deadline`](super::Change::Deadline)).
    ///
    /// An extended stream has one while it has producers. It only says when the leader next removes their expired IDs.
    pub deadline: Option<NonZeroU64>,
    /// Set for a stream that has had producers, settings for them, or released entries. Releases up to 0.4.0 and Redis
    /// before 8.6 have none of these. The former take the flag for an unknown type, and so never misread such a stream.
    pub is_extended: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Collection<'a> {
    pub head: CollectionHeader,
    pub elements: Sequence<'a>,
}

/// Where a collection's elements are stored: inline in its record, or in a tree of its database.
#[derive(Clone, Copy, Debug)]
pub(super) enum Storage<'a> {
    Packed(&'a [u8]),
    Tree { number: usize, size: u64 },
}

impl Kind {
    pub const ALL: [Self; 7] =
        [Self::List, Self::Hash, Self::Set, Self::SortedSet, Self::Stream, Self::Json, Self::Bloom];

    /// Whether Redis has this type in a module.
    #[inline]
    #[must_use]
    pub const fn is_of_module(self) -> bool {
        self as u8 > Self::Stream as u8
    }

    /// Returns the type with this [name](Kind::name).
    #[must_use]
    pub fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| Self::name(Some(*kind)).as_bytes() == name)
    }

    /// Returns the type of a record's collection, or `None` for a string.
    #[inline]
    #[must_use]
    pub fn of(record: &Record<'_>) -> Option<Self> {
        Self::of_first_byte(*record.value.filter(|_| record.is_collection)?.first()? & !STUB)
    }

    #[inline(always)]
    fn of_first_byte(first: u8) -> Option<Self> {
        let number = first & !(EXTENDED | HAS_DEADLINE | SEEDED | TREE);
        Self::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }

    /// Returns the name that TYPE replies with. `None` stands for a string.
    #[must_use]
    pub const fn name(kind: Option<Self>) -> &'static str {
        match kind {
            None => "string",
            Some(Self::Bloom) => "MBbloom--",
            Some(Self::Hash) => "hash",
            Some(Self::Json) => "ReJSON-RL",
            Some(Self::List) => "list",
            Some(Self::Set) => "set",
            Some(Self::SortedSet) => "zset",
            Some(Self::Stream) => "stream",
        }
    }
}

impl<'a> Collection<'a> {
    /// Returns the collection of a record that holds its elements inline, as that of a change does.
    #[must_use]
    pub fn packed(record: &Record<'a>) -> Option<Self> {
        let (head, Storage::Packed(pack)) = CollectionHeader::of(record)? else { return None };
        Some(Self { head, elements: Sequence::Packed(Pack::of(pack)) })
    }
}

impl CollectionHeader {
    /// Returns a head without a seed.
    #[must_use]
    pub const fn plain(kind: Kind) -> Self {
        Self { kind, seed: None, deadline: None, is_extended: false }
    }

    /// Decodes the value of a collection's record. Returns `None` for a string or a stub.
    #[inline(always)]
    pub(super) fn of<'a>(record: &Record<'a>) -> Option<(Self, Storage<'a>)> {
        let mut fields = Fields::of(record.value.filter(|_| record.is_collection)?);
        let first = fields.u8()?;
        let kind = Kind::of_first_byte(first)?;
        let seed = if first & SEEDED == 0 { None } else { Some(fields.u64()?) };
        let deadline =
            if first & HAS_DEADLINE == 0 { None } else { Some(NonZeroU64::new(fields.u64()?)?) };
        let storage = match first & TREE {
            0 => Storage::Packed(fields.rest()?),
            _ => Storage::Tree { number: fields.u32()? as usize, size: fields.u64()? },
        };
        Some((Self { kind, seed, deadline, is_extended: first & EXTENDED != 0 }, storage))
    }

    /// Encodes the value of a collection's record into `out`. Callers choose `N` large enough to hold it.
    #[inline]
    pub(super) fn value<const N: usize>(self, storage: Storage<'_>, out: &mut SmallVec<u8, N>) {
        let flags = self.deadline.map_or(0, |_| HAS_DEADLINE)
            | self.seed.map_or(0, |_| SEEDED)
            | if self.is_extended { EXTENDED } else { 0 }
            | if matches!(storage, Storage::Tree { .. }) { TREE } else { 0 };
        out.push(self.kind as u8 | flags);
        if let Some(seed) = self.seed {
            out.extend_from_slice_copy(&seed.to_le_bytes());
        }
        if let Some(deadline) = self.deadline {
            out.extend_from_slice_copy(&deadline.get().to_le_bytes());
        }
        match storage {
            Storage::Packed(pack) => out.extend_from_slice_copy(pack),
            Storage::Tree { number, size } => {
                out.extend_from_slice_copy(&(number as u32).to_le_bytes());
                out.extend_from_slice_copy(&size.to_le_bytes());
            }
        }
    }
}

/// Updates the size field in the encoded record of a tree.
#[inline(always)]
pub(super) fn set_tree_size(record: &mut [u8], size: u64) {
    *record.last_chunk_mut().expect("it stands for a tree") = size.to_le_bytes();
}

/// Whether a record from outside this node is a string or a valid packed collection.
#[inline]
pub(super) fn is_portable(record: &Record<'_>) -> bool {
    let is_valid = |(head, storage): (CollectionHeader, _)| match storage {
        Storage::Packed(pack) => {
            (head.kind == Kind::Hash || head.is_extended || head.deadline.is_none())
                && (head.kind == Kind::Stream || !head.is_extended)
                && pack.len() <= PACKED_SIZE_MAX
                && Pack::is_valid(pack)
        }
        Storage::Tree { .. } => false,
    };
    record.value.is_some()
        && (!record.is_collection || CollectionHeader::of(record).is_some_and(is_valid))
}

/// Returns the value of a record, unless it is a tree: one that the record refers to, or a cold one that was read.
#[must_use]
pub fn portable_value<'r>(record: &Record<'r>) -> Option<&'r [u8]> {
    match CollectionHeader::of(record) {
        Some((_, Storage::Packed(pack))) if pack.len() > PACKED_SIZE_MAX => None,
        Some((_, Storage::Tree { .. })) => None,
        Some((_, Storage::Packed(_))) | None => record.value,
    }
}

/// Whether a record is a collection without elements, which is what the first change of a large collection stores.
#[must_use]
pub fn is_empty_collection(record: &Record<'_>) -> bool {
    matches!(CollectionHeader::of(record), Some((_, Storage::Packed([]))))
}

/// Whether a record is a hash with expiring fields, or a stream with producers.
#[inline(always)]
#[must_use]
pub fn has_deadline(record: &Record<'_>) -> bool {
    record.is_collection && matches!(record.value, Some([first, ..]) if first & HAS_DEADLINE != 0)
}

#[inline(always)]
pub(super) fn is_stream(record: &Record<'_>) -> bool {
    record.is_collection
        && matches!(record.value, Some([first, ..]) if first & KIND == Kind::Stream as u8)
}

/// Whether a record is an [extended](CollectionHeader::is_extended) stream.
#[inline(always)]
#[must_use]
pub fn is_extended(record: &Record<'_>) -> bool {
    record.is_collection && matches!(record.value, Some([first, ..]) if first & EXTENDED != 0)
}

/// Returns the [deadline](CollectionHeader::deadline) of a record, if it has one.
#[inline(always)]
pub fn deadline_of(record: &Record<'_>) -> Option<u64> {
    #[cold]
    fn decode(value: &[u8]) -> Option<u64> {
        let mut fields = Fields::of(value);
        if fields.u8()? & SEEDED != 0 {
            fields.u64()?;
        }
        fields.u64()
    }
    if has_deadline(record) { decode(record.value?) } else { None }
}

/// Returns the number of the tree that a record refers to, if any.
#[inline(always)]
pub(super) fn tree_of(record: &Record<'_>) -> Option<usize> {
    if let Some((_, Storage::Tree { number, .. })) = CollectionHeader::of(record) {
        Some(number)
    } else {
        None
    }
}

/// Returns the size in bytes of a record, including its tree. For a stub that is the size of the hot record.
#[inline(always)]
#[must_use]
pub fn stored_size(record: &Record<'_>) -> u64 {
    let elsewhere = match CollectionHeader::of(record) {
        Some((_, Storage::Tree { size, .. })) => size,
        Some((_, Storage::Packed(_))) => 0,
        None => Stub::of(record).map_or(0, Stub::missing_size),
    };
    record.encoded_size() as u64 + elsewhere
}
