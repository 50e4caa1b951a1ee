//! The messages between a node whose clients cache keys and the leader of another shard
//! (`docs/protocol.md#caches-across-shards`). Each starts with its kind (u8). Each key is preceded by its size (u32).

use base::record::fields::{Body, Fields};
use data::{messages::Reader, store::strong::StrongDb};

/// A message from the node about what its clients track.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Interest<'a> {
    /// No client caches these keys any more, as of the notices with this serial number.
    Forget(u64, Vec<&'a [u8]>),
    /// No client tracks anything.
    Leave,
    /// All prefixes that the clients track, as of the change with this number. No prefix starts with another.
    Prefixes(u64, Vec<&'a [u8]>),
    /// The following requests read these keys. The keys that scripts read are not known yet.
    Reads(Vec<&'a [u8]>),
}

/// A message from the leader, sent in log order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notice<'a> {
    /// Any key may have changed.
    All,
    /// A key has changed. `author` is the client that changed it, if that is a client of the receiving node.
    /// `is_listed` is false if the key only matches a tracked prefix.
    Changed { db: StrongDb, key: &'a [u8], author: Option<Reader>, is_listed: bool },
    /// The leader has applied the `Prefixes` message with this number.
    Confirmed(u64),
    /// The leader has no room to track this key, and will send no more notices for it.
    Dropped(&'a [u8]),
    /// A script of this client has read this key, which the leader tracks from here on.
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

    /// Decodes a sequence of notices. Unreadable bytes yield `All`, since they may have concerned any key.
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
