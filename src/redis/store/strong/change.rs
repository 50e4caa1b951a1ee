//! Changes to the strong databases, and their encoding. A change records the effect on a key, never the command or
//! condition that led to it.
//!
//! ```text
//!   kind u8, then  0 note    size u32, bytes
//!                  1 put     database u8, a record as `base::record` encodes it
//!                  2 delete  database u8, version u128, key
//!                  3 expire  database u8, version u128, key, Unix milliseconds u64 or 0 for never
//!                  4 splice  database u8, version u128, key, offset u32, size u32, bytes
//!                  5 flush   database u8, version u128
//!                  6 swap    database u8, version u128, database u8
//!                  7 edit    database u8, version u128, key, base u64, expiry u64 or 0, size u32, steps
//!                  8 copy    database u8, version u128, key, base u64, database u8, key
//!                  9 shard state  0 u8, version u128, size u32, the shard state as `base::shards` encodes it
//!                 10 deadline  database u8, version u128, key, base u64, Unix milliseconds u64 or 0 for none
//!                 11 library  0 u8, version u128, stamp u128, size u32, name, size u32, the library or nothing
//!                 12 following  0 u8, version u128, size u16, stream, size u16, position or source
//!                 13 copy string  database u8, version u128, key, database u8, key
//!                 14 move string  the same fields
//!                 15 user    0 u8, version u128, edited u128, size u32, name, size u32, rules
//!                 16 deadline of a stream  the same fields as 10
//! ```
//! Integers are little-endian. A key is preceded by its size in 16 bits. Databases 16 to 31 are the staging databases.

use std::num::NonZeroU64;

use super::collection::{is_extended, is_portable};
use super::following::Following;
use super::libraries::Library;
use crate::sequence::Steps;
use base::record::{
    Record, STRONG_VALUE_SIZE_MAX, Version,
    fields::{Body, Fields},
};
use base::shards::ShardState;

const NOTE: u8 = 0;
const PUT: u8 = 1;
const DELETE: u8 = 2;
const EXPIRE: u8 = 3;
const SPLICE: u8 = 4;
const FLUSH: u8 = 5;
const SWAP: u8 = 6;
const EDIT: u8 = 7;
const COPY: u8 = 8;
const SHARD_STATE: u8 = 9;
const DEADLINE: u8 = 10;
const LIBRARY: u8 = 11;
const FOLLOWING: u8 = 12;
const COPY_STRING: u8 = 13;
const MOVE_STRING: u8 = 14;
const USER: u8 = 15;
const STREAM_DEADLINE: u8 = 16;

/// The number of a strong database, or of the hidden staging database into which FOLLOW STAGE loads its replacement.
/// Only [`StrongDb::staging`] and the functions with `stored` in their names return a staging database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StrongDb(u8);

impl StrongDb {
    /// Number of databases, the same as in Redis.
    pub const COUNT: usize = 16;
    /// Number of databases including the staging databases.
    pub const STORED_COUNT: usize = 2 * Self::COUNT;
    pub const FIRST: Self = Self(0);

    #[must_use]
    pub const fn new(number: u8) -> Option<Self> {
        if (number as usize) < Self::COUNT { Some(Self(number)) } else { None }
    }

    pub fn all() -> impl Iterator<Item = Self> + Clone {
        (0..Self::COUNT as u8).map(Self)
    }

    pub(super) const fn stored(number: u8) -> Option<Self> {
        if (number as usize) < Self::STORED_COUNT { Some(Self(number)) } else { None }
    }

    pub fn all_stored() -> impl Iterator<Item = Self> + Clone {
        (0..Self::STORED_COUNT as u8).map(Self)
    }

    /// Returns the staging database of this one. A staging database returns itself.
    #[must_use]
    pub const fn staging(self) -> Self {
        Self(self.0 | Self::COUNT as u8)
    }

    #[inline]
    #[must_use]
    pub const fn is_staging(self) -> bool {
        self.0 as usize >= Self::COUNT
    }

    #[must_use]
    pub const fn number(self) -> u8 {
        self.0
    }

    #[inline]
    pub(super) const fn index(self) -> usize {
        self.0 as usize % Self::STORED_COUNT
    }
}

/// A 64-bit fingerprint of the version of a collection that a change was made for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Base(u64);

impl Base {
    #[inline]
    #[must_use]
    pub const fn of(version: Version) -> Self {
        Self(version.to_bits() as u64 ^ ((version.to_bits() >> 64) as u64).rotate_left(40))
    }
}

/// What a [`Change::Copy`] finds at its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copied {
    /// A collection at this version.
    Collection(Base),
    /// A string that is removed from the source, so that the destination can take over its memory. The `Delete` of the
    /// source still follows, which is how WATCH and all readers of [`Change::key`] learn of the removal.
    MovedString,
    String,
}

/// One change. In the log, every change except a note has a higher version than all changes before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    /// Gives `key` the value and the expiry of another key. `from` is the source's database, key and content.
    Copy {
        db: StrongDb,
        version: Version,
        key: &'a [u8],
        from: (StrongDb, &'a [u8], Copied),
    },
    /// Sets or clears the [deadline](super::CollectionHeader::deadline) of a hash or a stream. A stream also becomes
    /// [extended](super::CollectionHeader::is_extended).
    Deadline {
        db: StrongDb,
        version: Version,
        key: &'a [u8],
        base: Base,
        at_ms: Option<NonZeroU64>,
        is_of_stream: bool,
    },
    Delete {
        db: StrongDb,
        version: Version,
        key: &'a [u8],
    },
    /// Changes the elements of a collection, and sets its expiry.
    Edit {
        db: StrongDb,
        version: Version,
        key: &'a [u8],
        base: Base,
        expires_at_ms: Option<u64>,
        steps: Steps<'a>,
    },
    /// Changes the expiry of an existing string.
    Expire {
        db: StrongDb,
        version: Version,
        key: &'a [u8],
        at_ms: Option<u64>,
    },
    Flush {
        db: StrongDb,
        version: Version,
    },
    /// Sets the position in a stream of the source that this shard follows or, if `stream` is empty, the description of
    /// that source. Names that start with a space are the other fields of [`Following`]. An empty `value` deletes it.
    Following {
        version: Version,
        stream: &'a [u8],
        value: &'a [u8],
    },
    /// Stores the library `name`. The bytes are an encoded [`Library`] of that name, or empty to delete it. Also sets
    /// the stamp of the libraries, which is all that a change with an empty name does.
    Library {
        version: Version,
        stamp: Version,
        name: &'a [u8],
        bytes: &'a [u8],
    },
    /// Replaces this shard's state, that is, what it knows about shards. The bytes are an encoded [`ShardState`].
    ShardState {
        version: Version,
        bytes: &'a [u8],
    },
    /// Opaque bytes that the node logs between the changes. A note changes no key.
    Note(&'a [u8]),
    /// Stores a record, which is a string or a collection with its elements packed inline.
    Put {
        db: StrongDb,
        record: Record<'a>,
    },
    /// Overwrites a part of a string. If the string is shorter than `offset` or absent, zeros fill the gap.
    Splice {
        db: StrongDb,
        version: Version,
        key: &'a [u8],
        offset: u32,
        bytes: &'a [u8],
    },
    /// Exchanges two databases. For FOLLOW SWITCH, `other` is the staging database of `db`.
    Swap {
        db: StrongDb,
        version: Version,
        other: StrongDb,
    },
    /// Stores an ACL user, or deletes it if `rules` is empty. `edited` becomes the version of its entry. With an empty
    /// name, ends a series of such changes, and sets the stamp of the users to the tag of `edited`.
    User {
        version: Version,
        edited: Version,
        name: &'a [u8],
        rules: &'a [u8],
    },
}

impl<'a> Change<'a> {
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_inlined(out);
    }

    /// Like `encode`, for a hot path that knows the variant: only that arm remains.
    #[inline(always)]
    pub fn encode_inlined(&self, out: &mut Vec<u8>) {
        #[inline(always)]
        fn head(out: &mut Vec<u8>, kind: u8, db: StrongDb, version: Version) -> Body<'_> {
            Body::of(out).rest(&[kind, db.0]).version(version)
        }
        match *self {
            Self::Copy { db, version, key, from: (other, source, copied) } => {
                let body = match copied {
                    Copied::Collection(base) => head(out, COPY, db, version).sized(key).u64(base.0),
                    Copied::MovedString => head(out, MOVE_STRING, db, version).sized(key),
                    Copied::String => head(out, COPY_STRING, db, version).sized(key),
                };
                body.u8(other.0).sized(source)
            }
            Self::Edit { db, version, key, base, expires_at_ms, steps } => {
                head(out, EDIT, db, version)
                    .sized(key)
                    .u64(base.0)
                    .u64(expires_at_ms.unwrap_or(0))
                    .long(steps.0)
            }
            Self::Deadline { db, version, key, base, at_ms, is_of_stream } => {
                let body =
                    head(out, if is_of_stream { STREAM_DEADLINE } else { DEADLINE }, db, version);
                body.sized(key).u64(base.0).u64(at_ms.map_or(0, NonZeroU64::get))
            }
            Self::Delete { db, version, key } => head(out, DELETE, db, version).sized(key),
            Self::Expire { db, version, key, at_ms } => {
                head(out, EXPIRE, db, version).sized(key).u64(at_ms.unwrap_or(0))
            }
            Self::Flush { db, version } => head(out, FLUSH, db, version),
            Self::Following { version, stream, value } => {
                head(out, FOLLOWING, StrongDb::FIRST, version).sized(stream).sized(value)
            }
            Self::Library { version, stamp, name, bytes } => {
                head(out, LIBRARY, StrongDb::FIRST, version).version(stamp).long(name).long(bytes)
            }
            Self::ShardState { version, bytes } => {
                head(out, SHARD_STATE, StrongDb::FIRST, version).long(bytes)
            }
            Self::Note(bytes) => Body::of(out).u8(NOTE).long(bytes),
            Self::Put { db, record } => {
                out.extend_from_slice(&[PUT, db.0]);
                record.encode(out);
                Body::of(out)
            }
            Self::Splice { db, version, key, offset, bytes } => {
                head(out, SPLICE, db, version).sized(key).u32(offset).long(bytes)
            }
            Self::Swap { db, version, other } => head(out, SWAP, db, version).u8(other.0),
            Self::User { version, edited, name, rules } => {
                head(out, USER, StrongDb::FIRST, version).version(edited).long(name).long(rules)
            }
        };
    }

    /// Appends a `Put` of a record that is already encoded.
    #[inline]
    pub fn encode_put(db: StrongDb, record: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(&[PUT, db.0]);
        out.extend_from_slice(record);
    }

    /// Appends a `Note` that consists of the byte `kind`, a [`NoteKind`](super::NoteKind), followed by `parts`.
    #[inline]
    pub fn encode_note(kind: u8, parts: &[&[u8]], out: &mut Vec<u8>) {
        let size: usize = parts.iter().map(|part| part.len()).sum();
        let head = Body::of(out).u8(NOTE).u32(1 + size as u32).u8(kind);
        parts.iter().fold(head, |body, part| body.rest(part));
    }

    /// Makes the encoded `Note` at the start of `bytes` include all of them.
    #[inline]
    pub fn extend_note(bytes: &mut [u8]) {
        let (head, body) = bytes.split_at_mut(1 + size_of::<u32>());
        head[1..].copy_from_slice(&(body.len() as u32).to_le_bytes());
    }

    /// Iterates over the changes in `bytes`. A change that can't be decoded yields `None` and ends the iteration.
    pub fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = Option<Self>> + Clone {
        std::iter::from_fn(move || {
            let rest = Some(std::mem::take(&mut bytes)).filter(|rest| !rest.is_empty())?;
            Some(Self::split_first(rest).map(|(change, rest)| {
                bytes = rest;
                change
            }))
        })
    }

    /// Whether `bytes` contains a `ShardState` change. Every such change in a log contains the number of the log's
    /// `cluster`, and searching for that first is much faster than decoding each change.
    #[must_use]
    pub fn has_shard_state(bytes: &'a [u8], cluster: u64) -> bool {
        memchr::memmem::find(bytes, &cluster.to_le_bytes()).is_some()
            && Self::all(bytes).any(|change| matches!(change, Some(Self::ShardState { .. })))
    }

    #[inline]
    fn split_first(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let mut fields = Fields::of(bytes);
        let kind = fields.u8()?;
        if kind == NOTE {
            return Some((Self::Note(fields.long()?), fields.rest()?));
        }
        let db = StrongDb::stored(fields.u8()?)?;
        if kind == PUT {
            let (record, rest) = Record::split_first(fields.rest()?)?;
            return is_portable(&record).then_some((Self::Put { db, record }, rest));
        }
        let version = fields.version()?;
        let change = match kind {
            DELETE => Self::Delete { db, version, key: fields.sized()? },
            EXPIRE => Self::Expire {
                db,
                version,
                key: fields.sized()?,
                at_ms: Some(fields.u64()?).filter(|at| *at > 0),
            },
            SPLICE => {
                let (key, offset, bytes) = (fields.sized()?, fields.u32()?, fields.long()?);
                (offset as usize + bytes.len() <= STRONG_VALUE_SIZE_MAX).then_some(())?;
                Self::Splice { db, version, key, offset, bytes }
            }
            EDIT => {
                let (key, base, end) = (fields.sized()?, Base(fields.u64()?), fields.u64()?);
                let steps = Some(Steps(fields.long()?)).filter(|steps| steps.are_readable())?;
                Self::Edit {
                    db,
                    version,
                    key,
                    base,
                    expires_at_ms: (end > 0).then_some(end),
                    steps,
                }
            }
            COPY | COPY_STRING | MOVE_STRING => Self::copy(kind, db, version, &mut fields)?,
            DEADLINE | STREAM_DEADLINE => {
                let (key, base) = (fields.sized()?, Base(fields.u64()?));
                let (at_ms, is_of_stream) = (NonZeroU64::new(fields.u64()?), kind != DEADLINE);
                Self::Deadline { db, version, key, base, at_ms, is_of_stream }
            }
            FLUSH => Self::Flush { db, version },
            FOLLOWING => Self::following(version, &mut fields)?,
            LIBRARY => Self::library(version, &mut fields)?,
            SHARD_STATE => Self::ShardState {
                version,
                bytes: fields.long().filter(|bytes| ShardState::decode(bytes).is_some())?,
            },
            SWAP => Self::Swap { db, version, other: StrongDb::stored(fields.u8()?)? },
            USER => Self::user(version, &mut fields)?,
            _ => return None,
        };
        Some((change, fields.rest()?))
    }

    /// Decodes the rest of a `Copy` change of this kind.
    fn copy(kind: u8, db: StrongDb, version: Version, fields: &mut Fields<'a>) -> Option<Self> {
        let key = fields.sized()?;
        let copied = match kind {
            COPY_STRING => Copied::String,
            MOVE_STRING => Copied::MovedString,
            _ => Copied::Collection(Base(fields.u64()?)),
        };
        let from = (StrongDb::stored(fields.u8()?)?, fields.sized()?, copied);
        Some(Self::Copy { db, version, key, from })
    }

    /// Decodes the rest of a `Following` change.
    #[cold]
    fn following(version: Version, fields: &mut Fields<'a>) -> Option<Self> {
        let (stream, value) = (fields.sized()?, fields.sized()?);
        Following::is_fit(stream, value).then_some(Self::Following { version, stream, value })
    }

    /// Decodes the rest of a `Library` change.
    #[cold]
    fn library(version: Version, fields: &mut Fields<'a>) -> Option<Self> {
        let (stamp, name, bytes) = (fields.version()?, fields.long()?, fields.long()?);
        let is_fit = bytes.is_empty() || *Library::decode(bytes)?.name == *name;
        is_fit.then_some(Self::Library { version, stamp, name, bytes })
    }

    /// Decodes the rest of a `User` change.
    #[cold]
    fn user(version: Version, fields: &mut Fields<'a>) -> Option<Self> {
        let (edited, name, rules) = (fields.version()?, fields.long()?, fields.long()?);
        Some(Self::User { version, edited, name, rules })
    }

    /// Returns the change's version, or `None` for a note.
    #[must_use]
    pub const fn version(&self) -> Option<Version> {
        match *self {
            Self::Note(_) => None,
            Self::Put { record: Record { version, .. }, .. }
            | Self::Copy { version, .. }
            | Self::Deadline { version, .. }
            | Self::Delete { version, .. }
            | Self::Edit { version, .. }
            | Self::Expire { version, .. }
            | Self::Flush { version, .. }
            | Self::Following { version, .. }
            | Self::Library { version, .. }
            | Self::ShardState { version, .. }
            | Self::Splice { version, .. }
            | Self::Swap { version, .. }
            | Self::User { version, .. } => Some(version),
        }
    }

    /// Whether the change stores an [extended](super::CollectionHeader::is_extended) stream, or makes one so.
    #[must_use]
    pub fn extends_stream(&self) -> bool {
        match self {
            Self::Deadline { is_of_stream, .. } => *is_of_stream,
            Self::Put { record, .. } => is_extended(record),
            _ => false,
        }
    }

    /// Whether the change affects only a staging database, so that no client may learn of it.
    #[inline]
    #[must_use]
    pub const fn is_staged(&self) -> bool {
        match (*self, self.key()) {
            (Self::Flush { db, .. }, _) | (_, Some((db, _))) => db.is_staging(),
            (_, None) => false,
        }
    }

    /// Returns the database and key that the change applies to, if it applies to one key.
    #[inline]
    #[must_use]
    pub const fn key(&self) -> Option<(StrongDb, &'a [u8])> {
        match *self {
            Self::Copy { db, key, .. }
            | Self::Deadline { db, key, .. }
            | Self::Delete { db, key, .. }
            | Self::Edit { db, key, .. }
            | Self::Expire { db, key, .. }
            | Self::Splice { db, key, .. } => Some((db, key)),
            Self::Put { db, record } => Some((db, record.key)),
            Self::Flush { .. }
            | Self::Following { .. }
            | Self::Library { .. }
            | Self::ShardState { .. }
            | Self::Note(_)
            | Self::Swap { .. }
            | Self::User { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::shards::{ShardId, TargetAssignment};

    #[test]
    fn a_layout_is_found_and_a_key_with_the_number_of_the_cluster_is_none() {
        let (cluster, version, mut bytes) =
            (0x0123_4567_89ab_cdef_u64, Version::from_bits(1), vec![]);
        Change::Delete { db: StrongDb::FIRST, version, key: &cluster.to_le_bytes() }
            .encode(&mut bytes);
        assert!(!Change::has_shard_state(&bytes, cluster));
        let shard_state =
            ShardState::new(ShardId::FIRST, 0, TargetAssignment::first(cluster, 16)).encode();
        bytes.clear();
        Change::ShardState { version, bytes: &shard_state }.encode(&mut bytes);
        assert!(Change::has_shard_state(&bytes, cluster));
    }
}
