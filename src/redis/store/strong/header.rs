//! [`KeyHeader`] is what is known of a key without its value. TTL, TYPE, SCAN, KEYS, WATCH, expiry and eviction get
//! nothing else, so they don't depend on where a value is.

use super::{
    collection::{CollectionHeader, Kind, Storage, deadline_of, stored_size},
    stub::{Stub, is_stub},
};
use base::record::{Record, Version};

/// Each part is decoded only when it is asked for.
#[derive(Clone, Copy, Debug)]
pub struct KeyHeader<'a>(Record<'a>);

impl<'a> KeyHeader<'a> {
    #[inline(always)]
    pub const fn of(record: Record<'a>) -> Self {
        Self(record)
    }

    #[inline(always)]
    pub const fn key(&self) -> &'a [u8] {
        self.0.key
    }

    #[inline(always)]
    pub const fn version(&self) -> Version {
        self.0.version
    }

    #[inline(always)]
    pub const fn expires_at_ms(&self) -> Option<u64> {
        self.0.expires_at_ms
    }

    /// Only the weaker databases have tombstones.
    #[inline(always)]
    pub const fn is_tombstone(&self) -> bool {
        self.0.value.is_none()
    }

    /// Whether the key is neither deleted nor expired at `wall_ms`.
    #[inline(always)]
    pub fn is_visible(&self, wall_ms: u64) -> bool {
        self.0.visible(wall_ms).is_some()
    }

    /// Returns the type of a collection, or `None` for a string.
    #[inline(always)]
    pub fn kind(&self) -> Option<Kind> {
        Kind::of(&self.0)
    }

    /// See [`CollectionHeader::deadline`](super::CollectionHeader::deadline).
    #[inline(always)]
    pub fn deadline(&self) -> Option<u64> {
        deadline_of(&self.0)
    }

    /// Whether the whole value is in the scratch file.
    #[inline(always)]
    pub fn is_cold(&self) -> bool {
        is_stub(&self.0)
    }

    /// Returns the size of the encoded record, with the elements of a tree.
    #[inline]
    pub fn stored_size(&self) -> u64 {
        stored_size(&self.0)
    }

    /// Returns the size of a string, or the [size](crate::sequence::Sequence::size) of a collection's elements.
    pub fn value_size(&self) -> usize {
        match (CollectionHeader::of(&self.0), Stub::of(&self.0)) {
            (Some((_, Storage::Packed(pack))), _) => pack.len(),
            (Some((_, Storage::Tree { size, .. })), _) => size as usize,
            (None, Some(stub)) => stub.size as usize,
            (None, None) => self.0.value.map_or(0, <[u8]>::len),
        }
    }

    /// Returns the size of the value as the record holds it: without the elements of a tree, or a cold value.
    pub fn inline_size(&self) -> usize {
        self.0.value.map_or(0, <[u8]>::len)
    }

    /// Returns the size of the encoded record, without the elements of a hot tree.
    #[inline(always)]
    pub fn encoded_size(&self) -> usize {
        self.0.encoded_size() + Stub::of(&self.0).map_or(0, |stub| stub.missing_size() as usize)
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use smallvec::SmallVec;

    use super::*;
    use base::record::Db;

    #[test]
    fn a_header_tells_the_type_and_the_times_of_a_key() {
        let head = CollectionHeader {
            seed: Some(1),
            deadline: NonZeroU64::new(50),
            ..CollectionHeader::plain(Kind::Hash)
        };
        let mut value = SmallVec::<u8, 32>::new();
        head.value(Storage::Tree { number: 0, size: 9000 }, &mut value);
        let (db, version, expires_at_ms) = (Db::STRONG, Version::from_bits(1), Some(100));
        let hash = Record {
            db,
            key: b"a",
            version,
            expires_at_ms,
            value: Some(&value),
            is_collection: true,
        };
        let string = Record { is_collection: false, ..hash };
        let [hash, string, tombstone] =
            [hash, string, Record { value: None, ..string }].map(KeyHeader::of);
        assert_eq!((hash.kind(), hash.deadline()), (Some(Kind::Hash), Some(50)));
        assert_eq!((string.kind(), string.deadline()), (None, None));
        assert!(hash.is_visible(99) && !hash.is_visible(100) && !hash.is_tombstone());
        assert!(tombstone.is_tombstone() && !tombstone.is_visible(0));
    }
}
