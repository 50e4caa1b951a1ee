//! What a node whose clients cache keys and the leader of another shard say to each other
//! (`docs/protocol.md#caches-across-shards`). Each has its kind first, u8. Keys have their sizes before them, u32.

use base::record::fields::{Body, Fields};
use data::{messages::Reader, store::strong::StrongDb};

/// From the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Interest<'a> {
    /// No client has these keys any more, after the notices with this serial number.
    Forget(u64, Vec<&'a [u8]>),
    /// None tracks anything.
    Leave,
    /// All that they track, as of the change with this number. None of them begins with another.
    Prefixes(u64, Vec<&'a [u8]>),
    /// The requests that follow read these keys. Those of scripts are not known yet.
    Reads(Vec<&'a [u8]>),
}

/// From the leader, in the order of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notice<'a> {
    /// Any key may have changed.
    All,
    /// `author` is the client of that node that has made it. Without `is_listed` only a prefix has asked for it.
    Changed { db: StrongDb, key: &'a [u8], author: Option<Reader>, is_listed: bool },
    /// It goes by the prefixes with this number.
    Confirmed(u64),
    /// It has no room for this key, and will say no more of it.
    Dropped(&'a [u8]),
    /// The script of this client has read a key, which is listed from now on.
    Read(Reader, &'a [u8]),
}

impl<'a> Interest<'a> {
    pub(crate) fn encode(&self, out: Body<'_>) {
        let (out, keys) = match self {
            Self::Forget(serial, keys) => (out.u8(1).u64(*serial), &keys[..]),
            Self::Leave => (out.u8(2), &[][..]),
            Self::Prefixes(number, prefixes) => (out.u8(3).u64(*number), &prefixes[..]),
            Self::Reads(keys) => (out.u8(4), &keys[..]),
        };
        keys.iter().fold(out, |out, key| out.long(key));
    }

    pub(crate) fn decode(fields: &mut Fields<'a>) -> Option<Self> {
        let keys = |fields: &mut Fields<'a>| -> Option<Vec<&'a [u8]>> {
            std::iter::from_fn(|| (!fields.is_empty()).then(|| fields.long())).collect()
        };
        match fields.u8()? {
            1 => Some(Self::Forget(fields.u64()?, keys(fields)?)),
            2 => Some(Self::Leave),
            3 => Some(Self::Prefixes(fields.u64()?, keys(fields)?)),
            4 => Some(Self::Reads(keys(fields)?)),
            _ => None,
        }
    }
}

impl<'a> Notice<'a> {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        let out = Body::of(out);
        match self {
            Self::All => out.u8(1),
            Self::Changed { db, key, author, is_listed } => {
                let out = out.u8(2).u8(db.number()).long(key).flag(is_listed);
                author.iter().fold(out.flag(author.is_some()), |out, author| out.u64(author.0))
            }
            Self::Confirmed(number) => out.u8(3).u64(number),
            Self::Dropped(key) => out.u8(4).long(key),
            Self::Read(reader, key) => out.u8(5).u64(reader.0).long(key),
        };
    }

    /// What can't be read may have been about any key.
    pub(crate) fn all(bytes: &'a [u8]) -> impl Iterator<Item = Self> {
        let mut fields = Fields::of(bytes);
        std::iter::from_fn(move || {
            (!fields.is_empty()).then(|| {
                Self::decode(&mut fields).unwrap_or_else(|| {
                    fields = Fields::of(&[]);
                    Self::All
                })
            })
        })
    }

    fn decode(fields: &mut Fields<'a>) -> Option<Self> {
        match fields.u8()? {
            1 => Some(Self::All),
            2 => Some(Self::Changed {
                db: StrongDb::new(fields.u8()?)?,
                key: fields.long()?,
                is_listed: fields.flag()?,
                author: if fields.flag()? { Some(Reader(fields.u64()?)) } else { None },
            }),
            3 => Some(Self::Confirmed(fields.u64()?)),
            4 => Some(Self::Dropped(fields.long()?)),
            5 => Some(Self::Read(Reader(fields.u64()?), fields.long()?)),
            _ => None,
        }
    }
}
