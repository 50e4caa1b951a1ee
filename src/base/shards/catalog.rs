//! The catalog: the users and shared settings of a cluster with several shards, as the first shard has logged them
//! (S7).

use crate::record::{
    Version,
    fields::{Body, Fields},
};
use std::{collections::BTreeMap, fmt};

/// No user may be added or grow if the catalog would exceed this many bytes, because each logged shard state contains
/// all users.
pub const CATALOG_SIZE_MAX: usize = 1024 * 1024;
/// The encoded overhead of an entry: the version, the flag and the two sizes.
const ENTRY_COST: usize = 25;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Catalog {
    /// The number of the target assignment that this catalog came with, so it rises with each change. 0 before the
    /// first catalog.
    pub number: u64,
    /// The ACL rules of the default user while it has no entry. They come from the password file of the first shard's
    /// leader.
    pub initial: Box<[u8]>,
    /// The users and other cluster-wide settings, by the key of their record in the first shard.
    pub entries: BTreeMap<Box<[u8]>, CatalogEntry>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub struct CatalogEntry {
    /// The version of the record. Only the first shard compares it with the versions of its records.
    pub version: Version,
    /// `None` for a deletion that a member of the first shard may still lack.
    pub value: Option<Box<[u8]>>,
}

impl Catalog {
    /// Whether the catalog contains the users. A first shard without other shards leaves them out if they are too many.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        !self.initial.is_empty()
    }

    #[must_use]
    pub fn value(&self, key: &[u8]) -> Option<&[u8]> {
        self.entries.get(key)?.value.as_deref()
    }

    #[must_use]
    pub fn version(&self, key: &[u8]) -> Version {
        self.entries.get(key).map_or(Version::NONE, |entry| entry.version)
    }

    /// Merges in one of the leader's records, unless the catalog has a later version from an earlier leader.
    pub fn merge(&mut self, key: &[u8], version: Version, value: Option<&[u8]>) {
        if version > self.version(key) {
            self.entries.insert(key.into(), CatalogEntry { version, value: value.map(Box::from) });
        }
    }

    /// Returns the encoded size of the entries, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        let size = |key: &[u8], entry: &CatalogEntry| {
            ENTRY_COST + key.len() + entry.value.as_ref().map_or(0, |value| value.len())
        };
        self.entries.iter().map(|(key, entry)| size(key, entry)).sum()
    }

    pub fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        let out = out.u64(self.number).long(&self.initial).u32(self.entries.len() as u32);
        self.entries.iter().fold(out, |out, (key, CatalogEntry { version, value })| {
            let out = out.long(key).version(*version).flag(value.is_some());
            value.iter().fold(out, |out, value| out.long(value))
        })
    }

    pub fn decode(fields: &mut Fields<'_>) -> Option<Self> {
        let (number, initial) = (fields.u64()?, fields.long()?.into());
        let mut entries = BTreeMap::<Box<[u8]>, _>::new();
        for _ in 0..fields.u32()? {
            let (key, version) = (fields.long()?, fields.version()?);
            let value = if fields.flag()? { Some(fields.long()?.into()) } else { None };
            entries.last_key_value().is_none_or(|(last, _)| **last < *key).then_some(())?;
            entries.insert(key.into(), CatalogEntry { version, value });
        }
        Some(Self { number, initial, entries })
    }
}

/// Leaves out the entries, which contain password hashes.
impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Catalog {} with {} entries", self.number, self.entries.len())
    }
}
