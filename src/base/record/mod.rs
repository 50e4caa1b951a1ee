//! The record: one key's state at one version.
//!
//! A replica is a set of records, merged by the highest version. Versions are unique and totally
//! ordered, so merging is commutative, associative and idempotent: it does not matter in which
//! order, how often or by which path a record arrives. A deletion is a record too, a tombstone.
//!
//! Memory, streams, repair, log and checkpoints have the same encoding:
//!
//! ```text
//!  0       flags       u8   bit 0 tombstone, bit 1 expires, bit 2 collection, bits 4-5 database, the others zero
//!  1       key size    u16  bytes
//!  3       value size  u32  bytes, 0 for a tombstone
//!  7       expires at  u64  Unix milliseconds, only if bit 1 is set
//!  7 or 15 version     u128
//!  23 / 31 key, then value
//! ```
//! Integers are little-endian. Version and key are side by side because digests hash them together. In the weaker
//! databases an expired value leaves a tombstone with its version and its expiry.

use std::fmt;

use crate::probe::{Mutant, planted};

pub mod fields;
mod version;

pub use version::{Ballot, NodeId, Version, hlc_ms};

/// The longest key, in bytes, because the size field has 16 bits. Redis allows 512 MiB, which nobody uses.
pub const KEY_SIZE_MAX: usize = u16::MAX as usize;
/// The longest value in the weaker databases, in bytes. Their records are sent and logged whole.
pub const VALUE_SIZE_MAX: usize = 16 * 1024 * 1024;
/// The longest string or element in the strong databases, in bytes, as in Redis.
pub const STRONG_VALUE_SIZE_MAX: usize = 512 * 1024 * 1024;
/// The longest encoded record of the weaker databases, in bytes.
pub const RECORD_SIZE_MAX: usize = HEAD_SIZE + EXPIRY_SIZE + KEY_SIZE_MAX + VALUE_SIZE_MAX;

const HEAD_SIZE: usize = 23;
const EXPIRY_SIZE: usize = 8;
const TOMBSTONE: u8 = 1;
const EXPIRES: u8 = 1 << 1;
const COLLECTION: u8 = 1 << 2;
const DB_SHIFT: u8 = 4;
const DB_MASK: u8 = 0b11 << DB_SHIFT;

/// The kind of database that a record belongs to: strong, quorum, eventual or users. Records of all strong databases
/// have `STRONG`; their SELECT number is a separate `StrongDb`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Db(u8);

impl Db {
    pub const COUNT: usize = 3;
    /// The database in which a connection starts.
    pub const STRONG: Self = Self(0);
    pub const QUORUM: Self = Self(1);
    pub const EVENTUAL: Self = Self(2);
    pub const ALL: [Self; Self::COUNT] = [Self::STRONG, Self::QUORUM, Self::EVENTUAL];
    /// The internal database of the cluster's users. Clients can't select it. Its consistency is that of the eventual
    /// database.
    pub const USERS: Self = Self(3);
    pub const STORED_COUNT: usize = 4;
    /// Clients select the levels by numbers above this one, which nobody gives by accident.
    const LEVELS_START: u16 = 1000;
    /// All values of `Db`: the three consistency levels, and the internal database of the users.
    pub const STORED: [Self; Self::STORED_COUNT] =
        [Self::STRONG, Self::QUORUM, Self::EVENTUAL, Self::USERS];

    pub const fn new(number: u8) -> Option<Self> {
        if (number as usize) < Self::COUNT { Some(Self(number)) } else { None }
    }

    /// Like `new`, but also accepts the database of the users, which a stored record may belong to.
    pub const fn stored(number: u8) -> Option<Self> {
        if (number as usize) < Self::STORED_COUNT { Some(Self(number)) } else { None }
    }

    pub const fn number(self) -> u8 {
        self.0
    }

    /// Returns the number that selects this level, or the first strong database.
    pub const fn select_number(self) -> u16 {
        if self.0 == Self::STRONG.0 { 0 } else { Self::LEVELS_START + self.0 as u16 }
    }

    /// Returns the level `quorum` or `eventual` if that is what this number selects.
    pub fn selected_by(number: u16) -> Option<Self> {
        [Self::QUORUM, Self::EVENTUAL].into_iter().find(|level| level.select_number() == number)
    }

    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// The longest value that a record of this database can have, in bytes.
    pub const fn value_size_max(self) -> usize {
        if self.0 == Self::STRONG.0 { STRONG_VALUE_SIZE_MAX } else { VALUE_SIZE_MAX }
    }

    pub const fn name(self) -> &'static str {
        match self.0 {
            0 => "strong",
            1 => "quorum",
            2 => "eventual",
            _ => "users",
        }
    }
}

/// One key's state at one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub db: Db,
    /// At most [`KEY_SIZE_MAX`] bytes.
    pub key: &'a [u8],
    pub version: Version,
    /// The expiry time in Unix milliseconds. From then on the key reads as absent.
    pub expires_at_ms: Option<u64>,
    /// `None` is a tombstone. At most [`Db::value_size_max`] bytes.
    pub value: Option<&'a [u8]>,
    /// Whether the value is a collection rather than a string. Only the strong databases have such records.
    pub is_collection: bool,
}

impl<'a> Record<'a> {
    /// Whether this record replaces one of version `held`. This is the only rule that resolves conflicts.
    pub fn wins_over(&self, held: Version) -> bool {
        self.version > held || planted(Mutant::MergeByArrival)
    }

    /// Returns the value as of `wall_ms`, or `None` for a tombstone or an expired record.
    pub fn visible(&self, wall_ms: u64) -> Option<&'a [u8]> {
        match self.expires_at_ms {
            Some(deadline) if deadline <= wall_ms => None,
            _ => self.value,
        }
    }

    pub const fn encoded_size(&self) -> usize {
        let value = match self.value {
            Some(value) => value.len(),
            None => 0,
        };
        self.key_at() + self.key.len() + value
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        self.write(|part| out.extend_from_slice(part));
    }

    /// Encodes the record at the start of `out`, which must have room for it.
    #[inline]
    pub fn encode_into(&self, mut out: &mut [u8]) {
        self.write(|part| {
            let room = out.split_off_mut(..part.len()).expect("there is room");
            room.copy_from_slice(part);
        });
    }

    /// Whether this record and another one of the same key are both values with the same encoded layout, so that one
    /// can overwrite the other in place.
    #[inline(always)]
    pub fn is_shaped_like(&self, other: &Record<'_>) -> bool {
        self.value.zip(other.value).is_some_and(|(own, other)| own.len() == other.len())
            && self.expires_at_ms.is_some() == other.expires_at_ms.is_some()
            && self.is_collection == other.is_collection
    }

    /// Overwrites the version, expiry and value in `out`, which must be exactly an encoded record for which
    /// `is_shaped_like` holds.
    #[inline(always)]
    pub fn encode_over(&self, out: &mut [u8]) {
        let (head, rest) = out.split_at_mut(self.key_at());
        let (head, version) = head.split_last_chunk_mut().expect("in the head");
        *version = self.version.to_bits().to_le_bytes();
        if let Some(end) = self.expires_at_ms {
            *head.last_chunk_mut().expect("in the head") = end.to_le_bytes();
        }
        rest[self.key.len()..].copy_from_slice(self.value.unwrap_or_default());
    }

    /// Returns the version and key, which digests hash, from `bytes`: an encoded record with the same layout as this
    /// one.
    #[inline(always)]
    pub fn version_and_key_of<'b>(&self, bytes: &'b [u8]) -> &'b [u8] {
        &bytes[self.key_at() - size_of::<Version>()..self.key_at() + self.key.len()]
    }

    const fn key_at(&self) -> usize {
        HEAD_SIZE + if self.expires_at_ms.is_some() { EXPIRY_SIZE } else { 0 }
    }

    #[inline]
    fn write(&self, mut put: impl FnMut(&[u8])) {
        debug_assert!(self.key.len() <= KEY_SIZE_MAX);
        let value = self.value.unwrap_or_default();
        debug_assert!(value.len() <= self.db.value_size_max());
        let mut flags = self.db.0 << DB_SHIFT | if self.is_collection { COLLECTION } else { 0 };
        if self.value.is_none() {
            flags |= TOMBSTONE;
        }
        if self.expires_at_ms.is_some() {
            flags |= EXPIRES;
        }
        put(&[flags]);
        put(&(self.key.len() as u16).to_le_bytes());
        put(&(value.len() as u32).to_le_bytes());
        if let Some(deadline) = self.expires_at_ms {
            put(&deadline.to_le_bytes());
        }
        put(&self.version.to_bits().to_le_bytes());
        put(self.key);
        put(value);
    }

    /// Reads the record at the start of `bytes`, and returns what follows it.
    #[inline]
    #[must_use]
    pub fn split_first(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (own, rest) = bytes.split_at_checked(Encoded::by_head(bytes)?.size())?;
        Some((Self::decode(own).ok()?, rest))
    }

    /// Returns the database and the key of an encoded record, without checking the rest of it.
    #[inline]
    #[must_use]
    pub fn peek_key(bytes: &'a [u8]) -> Option<(Db, &'a [u8])> {
        let Encoded { flags, key_at, value_at, .. } = Encoded::by_head(bytes)?;
        Some((Db((flags & DB_MASK) >> DB_SHIFT), bytes.get(key_at..value_at)?))
    }

    /// Reads a record that fills `bytes` exactly.
    #[inline]
    pub fn decode(bytes: &'a [u8]) -> Result<Self, RecordError> {
        let encoded = Encoded::by_head(bytes).ok_or(RecordError::Short)?;
        let (flags, value_size) = (encoded.flags, encoded.value_size);
        let known = if flags & COLLECTION == 0 {
            TOMBSTONE | EXPIRES | DB_MASK
        } else {
            COLLECTION | EXPIRES
        };
        if flags & !known != 0 {
            return Err(RecordError::Flags(flags));
        }
        if value_size > Db((flags & DB_MASK) >> DB_SHIFT).value_size_max() {
            return Err(RecordError::ValueSize(value_size));
        }
        if bytes.len() != encoded.size() || (flags & TOMBSTONE != 0 && value_size > 0) {
            return Err(RecordError::Size);
        }
        let record = encoded.record();
        if record.version == Version::NONE { Err(RecordError::NoVersion) } else { Ok(record) }
    }
}

/// What is wrong with an encoded record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// The flags have an unknown bit, or mark a collection that is a tombstone or is not in a strong database.
    Flags(u8),
    /// The version is 0, which no node assigns.
    NoVersion,
    /// The bytes end within the record's header.
    Short,
    /// The sizes in the header don't match the bytes.
    Size,
    ValueSize(usize),
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flags(flags) => write!(f, "record flags {flags:#04x} are unknown"),
            Self::NoVersion => write!(f, "record has no version"),
            Self::Short => write!(f, "record ends within its head"),
            Self::Size => write!(f, "record sizes disagree with its bytes"),
            Self::ValueSize(size) => write!(f, "record value of {size} bytes is over the limit"),
        }
    }
}

impl std::error::Error for RecordError {}

/// A view of an encoded record.
#[derive(Clone, Copy, Debug)]
pub struct Encoded<'a> {
    /// The encoded record, possibly followed by other bytes.
    bytes: &'a [u8],
    flags: u8,
    key_at: usize,
    value_at: usize,
    value_size: usize,
}

impl<'a> Encoded<'a> {
    /// Views the record at the start of `bytes`, which [`Record::encode`] must have written.
    #[inline]
    pub fn at_start_of(bytes: &'a [u8]) -> Self {
        Self::by_head(bytes).expect("a record was written there")
    }

    #[inline]
    fn by_head(bytes: &'a [u8]) -> Option<Self> {
        let &[flags, k0, k1, v0, v1, v2, v3] = bytes.first_chunk()?;
        let key_at = HEAD_SIZE + if flags & EXPIRES == 0 { 0 } else { EXPIRY_SIZE };
        let value_at = key_at + usize::from(u16::from_le_bytes([k0, k1]));
        let value_size = u32::from_le_bytes([v0, v1, v2, v3]) as usize;
        (bytes.len() >= key_at).then_some(Self { bytes, flags, key_at, value_at, value_size })
    }

    const fn size(self) -> usize {
        self.value_at + self.value_size
    }

    #[inline]
    pub fn bytes(self) -> &'a [u8] {
        &self.bytes[..self.size()]
    }

    #[inline]
    pub fn key(self) -> &'a [u8] {
        &self.bytes[self.key_at..self.value_at]
    }

    /// Returns the version and key, which are the bytes that digests hash.
    #[inline]
    pub fn version_and_key(self) -> &'a [u8] {
        &self.bytes[self.key_at - size_of::<Version>()..self.value_at]
    }

    #[inline(always)]
    pub fn record(self) -> Record<'a> {
        let (head, version) = self.bytes[..self.key_at].split_last_chunk().expect("in the head");
        let expiry = head.last_chunk().filter(|_| self.flags & EXPIRES != 0);
        Record {
            db: Db((self.flags & DB_MASK) >> DB_SHIFT),
            key: self.key(),
            version: Version::from_bits(u128::from_le_bytes(*version)),
            expires_at_ms: expiry.copied().map(u64::from_le_bytes),
            value: if self.flags & TOMBSTONE == 0 {
                Some(&self.bytes()[self.value_at..])
            } else {
                None
            },
            is_collection: self.flags & COLLECTION != 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record<'a>(key: &'a [u8], value: Option<&'a [u8]>) -> Record<'a> {
        let version = Version::at(77 << 16, NodeId(3), 0x1234);
        Record { db: Db::QUORUM, key, version, expires_at_ms: None, value, is_collection: false }
    }

    #[test]
    fn an_encoded_record_shows_what_it_was_made_of() {
        for expires_at_ms in [None, Some(99)] {
            for value in [None, Some(&b""[..]), Some(b"john")] {
                let made = Record { expires_at_ms, ..record(b"name", value) };
                let mut bytes = [0xff; 64];
                made.encode_into(&mut bytes);
                let encoded = Encoded::at_start_of(&bytes);
                assert_eq!(encoded.record(), made);
                assert_eq!(encoded.key(), b"name");
                assert_eq!(Record::decode(encoded.bytes()), Ok(made));
                let side = [&made.version.to_bits().to_le_bytes()[..], b"name"].concat();
                assert_eq!(encoded.version_and_key(), side);
            }
        }
    }

    #[test]
    fn decode_refuses_what_encode_never_writes() {
        let mut good = Vec::new();
        record(b"k", Some(b"v")).encode(&mut good);
        for cut in 0..good.len() {
            assert!(Record::decode(&good[..cut]).is_err(), "cut at {cut}");
        }
        let change = |at: usize, to: u8| {
            let mut bad = good.clone();
            bad[at] = to;
            Record::decode(&bad).map(|_| ()).unwrap_err()
        };
        assert_eq!(change(0, 0x80), RecordError::Flags(0x80));
        assert_eq!(change(0, 0x14), RecordError::Flags(0x14));
        assert_eq!(change(0, TOMBSTONE), RecordError::Size);
        assert_eq!(change(1, 9), RecordError::Size);
        assert_eq!(change(6, 0xff), RecordError::ValueSize(0xff00_0001));
        let mut bare = good.clone();
        bare[7..23].fill(0);
        assert_eq!(Record::decode(&bare), Err(RecordError::NoVersion));
    }

    #[test]
    fn expiry_hides_the_value_from_its_deadline_on() {
        let made = Record { expires_at_ms: Some(100), ..record(b"k", Some(b"v")) };
        assert_eq!(made.visible(99), Some(&b"v"[..]));
        assert_eq!(made.visible(100), None);
    }
}
