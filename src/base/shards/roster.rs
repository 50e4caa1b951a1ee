//! The users of a cluster with several shards, as the first shard has logged them (S7).

use crate::{
    probe::{Flaw, flawed},
    record::{
        Version,
        fields::{Body, Fields},
    },
};
use std::{collections::BTreeMap, fmt};

/// No user is added or grows beyond this: each layout has all of them.
pub const ROSTER_SIZE_MAX: usize = 1024 * 1024;
/// The version, the flag and the two sizes.
const ENTRY_COST: usize = 25;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Roster {
    /// That of the plan with which it came, so it rises with each change. 0 before the first.
    pub number: u64,
    /// The rules of the default user while it has no entry: those of the password file of the first shard's leader.
    pub initial: Box<[u8]>,
    /// By the key of its record in the first shard: each user, and what else is the whole cluster's.
    pub entries: BTreeMap<Box<[u8]>, RosterEntry>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub struct RosterEntry {
    /// Only the first shard compares it with those of records.
    pub version: Version,
    /// None for a deletion that a member of the first shard may still lack.
    pub value: Option<Box<[u8]>>,
}

impl Roster {
    /// Whether it has the users. A first shard that is alone leaves them out if they are too many.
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

    /// Takes a record of the leader, unless an earlier leader had a later one.
    pub fn merge(&mut self, key: &[u8], version: Version, value: Option<&[u8]>) {
        if version > self.version(key) || flawed(Flaw::RevivesUsers) {
            self.entries.insert(key.into(), RosterEntry { version, value: value.map(Box::from) });
        }
    }

    /// The bytes of its entries.
    #[must_use]
    pub fn size(&self) -> usize {
        let size = |key: &[u8], entry: &RosterEntry| {
            ENTRY_COST + key.len() + entry.value.as_ref().map_or(0, |value| value.len())
        };
        self.entries.iter().map(|(key, entry)| size(key, entry)).sum()
    }

    pub fn encode<'o>(&self, out: Body<'o>) -> Body<'o> {
        let out = out.u64(self.number).long(&self.initial).u32(self.entries.len() as u32);
        self.entries.iter().fold(out, |out, (key, RosterEntry { version, value })| {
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
            entries.insert(key.into(), RosterEntry { version, value });
        }
        Some(Self { number, initial, entries })
    }
}

/// Shows no hash of a password.
impl fmt::Debug for Roster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Roster {} with {} entries", self.number, self.entries.len())
    }
}
