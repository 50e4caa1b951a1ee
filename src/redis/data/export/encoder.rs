//! An RDB file whose libraries and keys the caller supplies one by one.

use super::key::KeyCursor;
use crate::{
    rdb::{
        encode::{Dialect, Encoding},
        file,
    },
    store::strong::{Counts, StrongDb, WholeKey},
};

#[derive(Clone, Debug, Default, Hash)]
pub struct FileOptions {
    pub dialect: Dialect,
    /// Whether a snapshot's keys are left out.
    pub only_libraries: bool,
    /// The moment that the file shows, in Unix milliseconds.
    pub created_ms: u64,
    /// The replication ID, and the offset in its stream that the file corresponds to.
    pub position: Option<(String, u64)>,
}

/// What has to be known about the contents of a file before its first byte.
#[derive(Clone, Copy, Debug, Default)]
pub struct Outline {
    /// The statistics of each database. Too high numbers do no harm, but may raise the version.
    pub counts: [Counts; StrongDb::COUNT],
    pub has_libraries: bool,
}

/// The state of a file that is being written. All bytes that its methods append belong to the file, in that order.
#[derive(Clone, Debug, Hash)]
pub struct RdbEncoder {
    dialect: Dialect,
    checksum: u64,
    selected: Option<StrongDb>,
    /// For each database that has not been selected yet, the number of its keys and of those that expire.
    sizes: [Option<(u64, u64)>; StrongDb::COUNT],
}

impl Outline {
    /// Returns the oldest RDB version that holds the contents.
    #[must_use]
    pub fn version(&self, dialect: Dialect) -> u16 {
        if self.counts.iter().any(|counts| counts.with_deadline > 0) {
            Encoding::ExpiringHash(dialect, 0).version()
        } else if self.counts.iter().any(|counts| counts.streams > 0) {
            Encoding::Stream.version()
        } else if self.has_libraries {
            file::LIBRARIES_SINCE
        } else {
            Encoding::String.version()
        }
    }
}

impl RdbEncoder {
    /// Appends the header and the auxiliary fields.
    pub fn begin(options: &FileOptions, outline: &Outline, out: &mut Vec<u8>) -> Self {
        let sizes = outline.counts.map(|counts| Some((counts.keys, counts.expiring)));
        let mut encoder = Self { dialect: options.dialect, checksum: 0, selected: None, sizes };
        let start = out.len();
        file::header(outline.version(options.dialect), out);
        file::property("redis-bits", "64", out);
        file::property("ctime", &(options.created_ms / 1000).to_string(), out);
        if let Some((id, offset)) = &options.position {
            file::property("repl-stream-db", "0", out);
            file::property("repl-id", id, out);
            file::property("repl-offset", &offset.to_string(), out);
        }
        encoder.add_to_checksum(&out[start..]);
        encoder
    }

    pub fn library(&mut self, code: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        file::library(code, out);
        self.add_to_checksum(&out[start..]);
    }

    /// Appends the encoded definition of a search index, which only quorate reads.
    pub fn index(&mut self, definition: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        file::index(definition, out);
        self.add_to_checksum(&out[start..]);
    }

    /// Appends about `size` more bytes of a key, and returns the work that this took, in bytes. Nothing else may be
    /// written until the cursor is done, and no key twice: Redis refuses such a file.
    pub fn key(
        &mut self,
        key: WholeKey<'_>,
        cursor: &mut KeyCursor,
        size: usize,
        out: &mut Vec<u8>,
    ) -> usize {
        let start = out.len();
        if self.selected.replace(key.db) != Some(key.db) {
            let db = key.db.number();
            file::select(db, self.sizes[usize::from(db)].take(), out);
        }
        let cost = cursor.write(key, self.dialect, size, out);
        self.add_to_checksum(&out[start..]);
        cost
    }

    /// Appends the end of the file and its checksum.
    pub fn end(self, out: &mut Vec<u8>) {
        file::end(self.checksum, out);
    }

    fn add_to_checksum(&mut self, bytes: &[u8]) {
        self.checksum = file::extend_checksum(self.checksum, bytes);
    }
}
