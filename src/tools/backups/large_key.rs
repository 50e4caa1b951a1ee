//! A collection that may not fit in the memory of a tool.
//!
//! Its tables spill it to a temporary file. It is converted into [`Parts`] by way of an RDB file with only that key.

use std::{
    io::{self, BufRead, Read},
    path::Path,
};

use client::loader::Parts;
use data::{
    export::{FileOptions, KeyCursor, Outline, RdbEncoder},
    rdb::{Receiver, Transfer, Value},
    store::{
        sequence::Sequence,
        spill::Reader,
        strong::{Collection, Kind, Tables, WholeKey},
    },
};

/// A collection of more bytes is converted in parts.
pub(crate) const WHOLE_SIZE_MAX: u64 = 16 << 20;
/// Number of bytes that are encoded at a time.
const SLICE_SIZE: usize = 256 * 1024;

/// Whether a collection should be converted in parts. Queues are what outgrows a node's memory.
pub(crate) fn is_large(collection: Collection<'_>) -> bool {
    matches!(collection.head.kind, Kind::List | Kind::Stream)
        && collection.elements.size() as u64 > WHOLE_SIZE_MAX
}

/// Keeps tables within a limit, once they have outgrown it.
#[derive(Default)]
pub(crate) struct Spilling {
    has_begun: bool,
}

impl Spilling {
    /// Call it after each change. Values stay in memory as far as `folder` can't take them.
    pub(crate) fn balance(&mut self, tables: &mut Tables, folder: &Path, memory_max: u64) {
        if !self.has_begun && tables.keys.totals().stored_bytes > memory_max {
            self.has_begun = true;
            if let Ok(file) = os::temporary_spill_file(folder) {
                tables.spilling.start(file, &tables.keys);
            }
        }
        if self.has_begun {
            tables.spilling.set_hot_max(memory_max);
            tables.balance();
        }
    }
}

/// Appends the next slice of a key, and keeps none of the cold leaves that it reads.
pub(crate) fn encode_slice(
    encoder: &mut RdbEncoder,
    key: WholeKey<'_>,
    cursor: &mut KeyCursor,
    out: &mut Vec<u8>,
) {
    let reader = Reader::default();
    let collection = key.collection.map(|collection| match collection.elements {
        Sequence::Tree(tree, _) => {
            Collection { elements: Sequence::Tree(tree, &reader), ..collection }
        }
        Sequence::Packed(_) => collection,
    });
    encoder.key(WholeKey { collection, ..key }, cursor, SLICE_SIZE, out);
}

/// The bytes of an RDB file with one key.
pub(crate) struct KeyFile<'k> {
    key: WholeKey<'k>,
    /// `None` once the end of the file is encoded.
    encoder: Option<RdbEncoder>,
    cursor: KeyCursor,
    slice: io::Cursor<Vec<u8>>,
}

impl<'k> KeyFile<'k> {
    pub(crate) fn new(key: WholeKey<'k>) -> Self {
        let mut bytes = Vec::new();
        let options = FileOptions { receiver: Receiver::RECENT_REDIS, ..FileOptions::default() };
        let encoder = Some(RdbEncoder::begin(&options, &Outline::default(), &mut bytes));
        Self { key, encoder, cursor: KeyCursor::START, slice: io::Cursor::new(bytes) }
    }
}

impl Read for KeyFile<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.slice.fill_buf()?.is_empty()
            && let Some(mut encoder) = self.encoder.take()
        {
            let mut bytes = Vec::new();
            if self.cursor.is_done() {
                encoder.end(&mut bytes);
            } else {
                encode_slice(&mut encoder, self.key, &mut self.cursor, &mut bytes);
                self.encoder = Some(encoder);
            }
            self.slice = io::Cursor::new(bytes);
        }
        self.slice.read(into)
    }
}

/// Reads a [`KeyFile`], and nothing after it. Returns the first parts of its value, and the last one.
pub(crate) fn read_in_parts(bytes: &mut dyn BufRead) -> io::Result<(Parts, Value)> {
    let (mut file, mut parts) = (Transfer::new(bytes)?, Parts::default());
    let last = file.next_key(Some(&mut parts))?.and_then(|key| key.content.ok());
    match (last, file.next_key(None)?) {
        (Some(last), None) => Ok((parts, last)),
        _ => Err(io::Error::other("a large collection can't be converted")),
    }
}
