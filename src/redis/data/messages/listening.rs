//! Notes in the Raft log that give a node the information that its subscribers and tracking clients need, and that the
//! data changes don't show.
//!
//! ```text
//!   kind 9, reader u64, key
//!   kind 10, the name of a transaction
//!   kind 11, 1 before the changes of a flush and 0 after them
//!   kind 21, origin u64, reader u64 before what a relayed request leaves in the log, and no fields after it
//! ```
//! A reader identifies a client with CLIENT TRACKING, and an origin is a node that relays its clients' requests to a
//! shard's leader. The client's node chooses the reader and the name, and only that node can interpret them.

use crate::store::strong::{Change, NoteKind};
use base::record::fields::{Body, Fields};

const READS: u8 = NoteKind::ScriptReads as u8;
const SUBSCRIBES: u8 = NoteKind::Subscribes as u8;
const FLUSHES: u8 = NoteKind::Flushes as u8;
const RELAYED: u8 = NoteKind::Relayed as u8;
/// The bit that marks a reader, or the first field of a transaction's name, as coming from an origin. A member of the
/// shard puts its node number in the high half instead, and no node number has this bit.
const OF_ORIGIN: u64 = 1 << 63;
const ONLY_WRITES: u64 = 1 << 62;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listening<'a> {
    /// Whether the changes that follow belong to FLUSHDB or FLUSHALL. They may be individual deletions, or there may be
    /// none.
    Flushes(bool),
    /// The script of a client with CLIENT TRACKING has read a key.
    Reads { reader: u64, key: &'a [u8] },
    /// The origin and its client whose requests made the changes and notes that follow. `None` marks the end of those.
    Relayed(Option<(u64, Reader)>),
    /// The transaction with this name has reached its next SUBSCRIBE, UNSUBSCRIBE or a variant of them.
    Subscribes(&'a [u8]),
}

/// Identifies a client with CLIENT TRACKING in its relayed requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reader(pub u64);

/// The name of a transaction whose subscriptions are counted by all shards before it runs. The name is the same in
/// every shard's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    pub origin: u64,
    pub link: u32,
    pub number: u64,
}

impl Reader {
    /// Creates the reader for a client on `link`. `number` distinguishes it from earlier readers on that link.
    /// `has_scripts` is whether the client caches the keys that its scripts read.
    #[must_use]
    pub const fn new((link, number): (u32, u64), has_scripts: bool) -> Self {
        let bits = OF_ORIGIN | ((number << 32) % ONLY_WRITES) | link as u64;
        Self(if has_scripts { bits } else { bits | ONLY_WRITES })
    }

    #[must_use]
    pub const fn link(self) -> u32 {
        self.0 as u32
    }

    #[must_use]
    pub const fn has_number(self, number: u64) -> bool {
        Self::new((self.link(), number), self.has_scripts()).0 == self.0
    }

    #[must_use]
    pub const fn is_relayed(self) -> bool {
        self.0 & OF_ORIGIN > 0
    }

    pub(crate) const fn has_scripts(self) -> bool {
        self.0 & ONLY_WRITES == 0
    }
}

impl Place {
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let mut name = Vec::new();
        Body::of(&mut name).u64(OF_ORIGIN | u64::from(self.link)).u64(self.origin).u64(self.number);
        name
    }

    /// Decodes a transaction's name. Returns `None` for a transaction that involves only its own shard.
    #[must_use]
    pub fn decode(name: &[u8]) -> Option<Self> {
        let mut fields = Fields::of(name);
        let link = fields.u64().filter(|bits| bits & OF_ORIGIN > 0)? as u32;
        Some(Self { link, origin: fields.u64()?, number: fields.u64()? })
    }

    /// Decodes the name in a [`Listening::Subscribes`] note.
    #[must_use]
    pub fn of_note(note: &[u8]) -> Option<Self> {
        Self::decode(note.strip_prefix(&[SUBSCRIBES])?)
    }
}

impl<'a> Listening<'a> {
    pub fn encode(&self, changes: &mut Vec<u8>) {
        match *self {
            Self::Flushes(begins) => Change::encode_note(FLUSHES, &[&[begins.into()]], changes),
            Self::Reads { reader, key } => {
                Change::encode_note(READS, &[&reader.to_le_bytes(), key], changes);
            }
            Self::Relayed(Some((origin, Reader(reader)))) => {
                Change::encode_note(
                    RELAYED,
                    &[&origin.to_le_bytes(), &reader.to_le_bytes()],
                    changes,
                );
            }
            Self::Relayed(None) => Change::encode_note(RELAYED, &[], changes),
            Self::Subscribes(name) => Change::encode_note(SUBSCRIBES, &[name], changes),
        }
    }

    /// Decodes a note. Returns `None` if it is of another kind.
    #[must_use]
    pub fn decode(note: &'a [u8]) -> Option<Self> {
        let mut fields = Fields::of(note);
        match fields.u8()? {
            FLUSHES => fields.flag().map(Self::Flushes),
            READS => Some(Self::Reads { reader: fields.u64()?, key: fields.rest()? }),
            RELAYED => Some(Self::Relayed(fields.u64().zip(fields.u64().map(Reader)))),
            SUBSCRIBES => fields.rest().map(Self::Subscribes),
            _ => None,
        }
    }
}
