//! The notes that tell a node what its listening clients need to know, and the changes don't show.
//!
//! ```text
//!   kind 9, reader u64, key
//!   kind 10, the name of a transaction
//!   kind 11, 1 before the changes of a flush and 0 behind them
//! ```
//! The client's node has chosen the reader and the name, and only that node understands them.

use super::MESSAGE_NOTE;
use crate::store::strong::Change;
use base::record::fields::Fields;

const READS: u8 = MESSAGE_NOTE + 2;
const SUBSCRIBES: u8 = MESSAGE_NOTE + 3;
const FLUSHES: u8 = MESSAGE_NOTE + 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listening<'a> {
    /// Whether the changes that follow are those of FLUSHDB or FLUSHALL. They may be single deletions, or none.
    Flushes(bool),
    /// The script of a client with CLIENT TRACKING has read a key.
    Reads { reader: u64, key: &'a [u8] },
    /// This transaction has come to its next SUBSCRIBE, or one of its kin.
    Subscribes(&'a [u8]),
}

impl<'a> Listening<'a> {
    pub(crate) fn encode(&self, changes: &mut Vec<u8>) {
        match *self {
            Self::Flushes(begins) => Change::encode_note(FLUSHES, &[&[begins.into()]], changes),
            Self::Reads { reader, key } => {
                Change::encode_note(READS, &[&reader.to_le_bytes(), key], changes);
            }
            Self::Subscribes(name) => Change::encode_note(SUBSCRIBES, &[name], changes),
        }
    }

    /// None if the note is of another kind.
    #[must_use]
    pub fn decode(note: &'a [u8]) -> Option<Self> {
        let mut fields = Fields::of(note);
        match fields.u8()? {
            FLUSHES => fields.flag().map(Self::Flushes),
            READS => Some(Self::Reads { reader: fields.u64()?, key: fields.rest()? }),
            SUBSCRIBES => fields.rest().map(Self::Subscribes),
            _ => None,
        }
    }
}
