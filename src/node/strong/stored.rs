//! What the strong databases keep in the log and in checkpoints: parts, each one entry of the crate `log`.
//!
//! ```text
//!   kind u8, then  1 raft   a record of Raft
//!                  2 begin  the version of the tables u128, the base of versions u64, a snapshot record of Raft
//!                  3 keys   puts, as changes are encoded
//!                  4 end    the number of parts with keys, u64
//!                  5 numbers  whether all databases are strong, u8
//! ```
//! The log has only records of Raft, and `numbers`. A checkpoint has an image, from `begin` to `end`, and then the promise and the
//! entries after the image. A follower that is far behind is sent an image in the same parts.

use base::record::{
    Version,
    fields::{Body, Fields},
};
use data::store::strong::{Change, ImageId, Tables};
use raft::{Record, Snapshot};

const RAFT: u8 = 1;
const BEGIN: u8 = 2;
const KEYS: u8 = 3;
const END: u8 = 4;
const NUMBERS: u8 = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part<'a> {
    Begin(Head),
    End {
        parts: u64,
    },
    Keys(&'a [u8]),
    /// Whether the numbers 1 and 2 name strong databases from here on.
    Numbers {
        all_are_strong: bool,
    },
    Raft(Record),
}

/// What an image is of.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Head {
    pub(super) version: Version,
    pub(super) version_base: u64,
    pub(super) snapshot: Snapshot,
}

impl<'a> Part<'a> {
    pub(super) fn encode_record(record: &Record, out: &mut Vec<u8>) {
        out.push(RAFT);
        record.encode(out);
    }

    pub(super) fn encode_numbers(all_are_strong: bool, out: &mut Vec<u8>) {
        Body::of(out).u8(NUMBERS).flag(all_are_strong);
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut fields = Fields::of(bytes);
        let part = match fields.u8()? {
            RAFT => Self::Raft(Record::decode(fields.rest()?)?),
            BEGIN => {
                let (version, version_base) = (fields.version()?, fields.u64()?);
                let Record::Snapshot(snapshot) = Record::decode(fields.rest()?)? else {
                    return None;
                };
                Self::Begin(Head { version, version_base, snapshot })
            }
            KEYS => Self::Keys(fields.rest()?),
            END => Self::End { parts: fields.u64()? },
            NUMBERS => Self::Numbers { all_are_strong: fields.flag()? },
            _ => return None,
        };
        fields.is_empty().then_some(part)
    }
}

/// Makes the parts of an image.
#[derive(Clone, Debug, Hash)]
pub(super) struct ImageWriter {
    /// Until it is written.
    head: Option<Head>,
    /// Until all its keys are.
    image: Option<ImageId>,
    parts: u64,
    is_done: bool,
}

impl ImageWriter {
    pub(super) const fn new(head: Head, image: ImageId) -> Self {
        Self { head: Some(head), image: Some(image), parts: 0, is_done: false }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.is_done
    }

    /// Appends the next part, of about `size` bytes.
    pub(super) fn write(&mut self, tables: &mut Tables, size: usize, out: &mut Vec<u8>) {
        if let Some(Head { version, version_base, snapshot }) = self.head.take() {
            Body::of(out).u8(BEGIN).version(version).u64(version_base);
            Record::Snapshot(snapshot).encode(out);
        } else if let Some(image) = self.image {
            out.push(KEYS);
            self.parts += 1;
            if tables.read_image(image, size, |db, record| Change::Put { db, record }.encode(out)) {
                self.abandon(tables);
            }
        } else {
            Body::of(out).u8(END).u64(self.parts);
            self.is_done = true;
        }
    }

    /// Frees what the image holds.
    pub(super) fn abandon(&mut self, tables: &mut Tables) {
        self.image.take().into_iter().for_each(|image| tables.end_image(image));
    }
}

/// Loads the parts of an image into the tables.
#[derive(Clone, Debug, Hash)]
pub(super) struct ImageReader {
    pub(super) head: Head,
    parts: u64,
}

impl ImageReader {
    /// Drops all keys.
    pub(super) fn begin(head: Head, tables: &mut Tables) -> Self {
        tables.keep_undo(false);
        tables.reset(head.version);
        Self { head, parts: 0 }
    }

    /// Returns false if they can't be read.
    pub(super) fn on_keys(&mut self, puts: &[u8], tables: &mut Tables) -> bool {
        let is_read = tables.apply_all(puts, |_, _| {});
        self.parts += u64::from(is_read);
        is_read
    }

    /// Whether no part is missing.
    pub(super) const fn is_whole(&self, parts: u64) -> bool {
        self.parts == parts
    }
}
