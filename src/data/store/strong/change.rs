//! Changes say what happened to a key, never how to decide it.
//!
//! ```text
//!   kind u8, then  0 note    size u32, bytes
//!                  1 put     database u8, a record as `base::record` has it
//!                  2 delete  database u8, version u128, key
//!                  3 expire  database u8, version u128, key, Unix milliseconds u64 or 0 for never
//!                  4 splice  database u8, version u128, key, offset u32, size u32, bytes
//!                  5 flush   database u8, version u128
//!                  6 swap    database u8, version u128, database u8
//!                  7 edit    database u8, version u128, key, base u64, expiry u64 or 0, size u32, steps
//!                  8 copy    database u8, version u128, key, base u64, database u8, key
//!                  9 layout  0 u8, version u128, size u32, a layout as `base::shards` has it
//! ```
//! Integers are little-endian. A key has its size before it, in 16 bits.

use super::collection::is_portable;
use crate::store::sequence::Steps;
use base::record::{
    Record, STRONG_VALUE_SIZE_MAX, Version,
    fields::{Body, Fields},
};
use base::shards::Layout;

const NOTE: u8 = 0;
const PUT: u8 = 1;
const DELETE: u8 = 2;
const EXPIRE: u8 = 3;
const SPLICE: u8 = 4;
const FLUSH: u8 = 5;
const SWAP: u8 = 6;
const EDIT: u8 = 7;
const COPY: u8 = 8;
const LAYOUT: u8 = 9;

/// The number of a strong database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StrongDb(u8);

impl StrongDb {
    /// As many as Redis has.
    pub const COUNT: usize = 16;
    pub const FIRST: Self = Self(0);

    #[must_use]
    pub const fn new(number: u8) -> Option<Self> {
        if (number as usize) < Self::COUNT { Some(Self(number)) } else { None }
    }

    pub fn all() -> impl Iterator<Item = Self> + Clone {
        (0..Self::COUNT as u8).map(Self)
    }

    #[must_use]
    pub const fn number(self) -> u8 {
        self.0
    }

    #[inline]
    pub(super) const fn index(self) -> usize {
        self.0 as usize % Self::COUNT
    }
}

/// Names the version of a collection for which a change was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Base(u64);

impl Base {
    #[inline]
    #[must_use]
    pub const fn of(version: Version) -> Self {
        Self(version.to_bits() as u64 ^ ((version.to_bits() >> 64) as u64).rotate_left(40))
    }
}

/// In the log each but a note has a version above all before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    /// Gives a key the elements and the expiry of another one that is a collection.
    Copy {
        db: StrongDb,
        version: Version,
        key: &'a [u8],
        from: (StrongDb, &'a [u8], Base),
    },
    Delete {
        db: StrongDb,
        version: Version,
        key: &'a [u8],
    },
    /// Changes the elements of a collection, and gives it this expiry.
    Edit {
        db: StrongDb,
        version: Version,
        key: &'a [u8],
        base: Base,
        expires_at_ms: Option<u64>,
        steps: Steps<'a>,
    },
    /// Gives a string that exists another expiry.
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
    /// Replaces what this shard knows about shards. The bytes are an encoded [`Layout`].
    Layout {
        version: Version,
        bytes: &'a [u8],
    },
    /// Bytes of the node, between the changes. They change no key.
    Note(&'a [u8]),
    /// The record is a string, or a collection that holds its elements.
    Put {
        db: StrongDb,
        record: Record<'a>,
    },
    /// Overwrites a part of a value. Zeros fill the gap behind a shorter or absent one.
    Splice {
        db: StrongDb,
        version: Version,
        key: &'a [u8],
        offset: u32,
        bytes: &'a [u8],
    },
    Swap {
        db: StrongDb,
        version: Version,
        other: StrongDb,
    },
}

impl<'a> Change<'a> {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let head =
            |out, kind, db: StrongDb, version| Body::of(out).u8(kind).u8(db.0).version(version);
        match *self {
            Self::Copy { db, version, key, from: (other, source, base) } => {
                head(out, COPY, db, version).sized(key).u64(base.0).u8(other.0).sized(source)
            }
            Self::Edit { db, version, key, base, expires_at_ms, steps } => {
                head(out, EDIT, db, version)
                    .sized(key)
                    .u64(base.0)
                    .u64(expires_at_ms.unwrap_or(0))
                    .long(steps.0)
            }
            Self::Delete { db, version, key } => head(out, DELETE, db, version).sized(key),
            Self::Expire { db, version, key, at_ms } => {
                head(out, EXPIRE, db, version).sized(key).u64(at_ms.unwrap_or(0))
            }
            Self::Flush { db, version } => head(out, FLUSH, db, version),
            Self::Layout { version, bytes } => {
                head(out, LAYOUT, StrongDb::FIRST, version).long(bytes)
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
        };
    }

    /// Appends the put of a record that is encoded already.
    #[inline]
    pub fn encode_put(db: StrongDb, record: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(&[PUT, db.0]);
        out.extend_from_slice(record);
    }

    /// Appends a note that consists of its kind and these parts.
    #[inline]
    pub fn encode_note(kind: u8, parts: &[&[u8]], out: &mut Vec<u8>) {
        let size: usize = parts.iter().map(|part| part.len()).sum();
        let head = Body::of(out).u8(NOTE).u32(1 + size as u32).u8(kind);
        parts.iter().fold(head, |body, part| body.rest(part));
    }

    /// The changes in `bytes`. One that can't be read is `None`, and the last item.
    pub fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = Option<Self>> + Clone {
        std::iter::from_fn(move || {
            let rest = Some(std::mem::take(&mut bytes)).filter(|rest| !rest.is_empty())?;
            Some(Self::split_first(rest).map(|(change, rest)| {
                bytes = rest;
                change
            }))
        })
    }

    /// Whether one of the changes in `bytes` is a layout. All layouts of a log have the number of its `cluster`, and a
    /// search for that is much faster than reading each change.
    #[must_use]
    pub fn has_layout(bytes: &'a [u8], cluster: u64) -> bool {
        memchr::memmem::find(bytes, &cluster.to_le_bytes()).is_some()
            && Self::all(bytes).any(|change| matches!(change, Some(Self::Layout { .. })))
    }

    #[inline]
    fn split_first(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let mut fields = Fields::of(bytes);
        let kind = fields.u8()?;
        if kind == NOTE {
            return Some((Self::Note(fields.long()?), fields.rest()?));
        }
        let db = StrongDb::new(fields.u8()?)?;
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
            COPY => {
                let (key, base) = (fields.sized()?, Base(fields.u64()?));
                Self::Copy {
                    db,
                    version,
                    key,
                    from: (StrongDb::new(fields.u8()?)?, fields.sized()?, base),
                }
            }
            FLUSH => Self::Flush { db, version },
            LAYOUT => Self::Layout {
                version,
                bytes: fields.long().filter(|bytes| Layout::decode(bytes).is_some())?,
            },
            SWAP => Self::Swap { db, version, other: StrongDb::new(fields.u8()?)? },
            _ => return None,
        };
        Some((change, fields.rest()?))
    }

    /// A note has none.
    #[must_use]
    pub const fn version(&self) -> Option<Version> {
        match *self {
            Self::Note(_) => None,
            Self::Put { record: Record { version, .. }, .. }
            | Self::Copy { version, .. }
            | Self::Delete { version, .. }
            | Self::Edit { version, .. }
            | Self::Expire { version, .. }
            | Self::Flush { version, .. }
            | Self::Layout { version, .. }
            | Self::Splice { version, .. }
            | Self::Swap { version, .. } => Some(version),
        }
    }

    /// The key that it is about, if there is one.
    #[inline]
    #[must_use]
    pub const fn key(&self) -> Option<(StrongDb, &'a [u8])> {
        match *self {
            Self::Copy { db, key, .. }
            | Self::Delete { db, key, .. }
            | Self::Edit { db, key, .. }
            | Self::Expire { db, key, .. }
            | Self::Splice { db, key, .. } => Some((db, key)),
            Self::Put { db, record } => Some((db, record.key)),
            Self::Flush { .. } | Self::Layout { .. } | Self::Note(_) | Self::Swap { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::shards::{Plan, ShardId};

    #[test]
    fn a_layout_is_found_and_a_key_with_the_number_of_the_cluster_is_none() {
        let (cluster, version, mut bytes) =
            (0x0123_4567_89ab_cdef_u64, Version::from_bits(1), vec![]);
        Change::Delete { db: StrongDb::FIRST, version, key: &cluster.to_le_bytes() }
            .encode(&mut bytes);
        assert!(!Change::has_layout(&bytes, cluster));
        let layout = Layout::new(ShardId::FIRST, 0, Plan::first(cluster, 16)).encode();
        bytes.clear();
        Change::Layout { version, bytes: &layout }.encode(&mut bytes);
        assert!(Change::has_layout(&bytes, cluster));
    }
}
