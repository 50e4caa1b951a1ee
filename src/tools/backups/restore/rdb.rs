//! Converts a backup into an RDB file, for `restore --rdb`.
//!
//! A backup may have a key twice, which Redis refuses, and the parts of a large collection lie between other keys. So
//! the keys go through a [`Replayer`], which yields each of them once and whole.

use std::io::{self, Write as _};

use base::record::{Db, Record};
use client::loader::Destination;
use data::{
    export::{FileOptions, KeyCursor, Outline, RdbEncoder},
    rdb::Receiver,
    search::Definition,
    store::strong::{Change, Kind, StrongDb, WholeKey, has_deadline, is_extended},
};
use log::Entry;
use node::backup::{BackupReader, Piece};
use tool::{
    Failure, Progress,
    files::OutputFile,
    output::{keys, now_ms},
};

use super::selection::{Route, Selection, database_of, filled};
use crate::{
    backup::{BackupFile, FinalState, MEMORY_MAX, Replayer},
    large_key::encode_slice,
};

/// Number of bytes that are collected for one write to the file.
const BUFFER_SIZE: usize = 256 * 1024;

/// What goes into the file.
pub(super) struct Conversion<'a> {
    pub(super) backup: &'a BackupFile,
    /// The databases of the backup that are wanted, each with its number in the file.
    pub(super) routes: Vec<(Destination, StrongDb)>,
    pub(super) selection: &'a Selection,
    /// The code of each function library.
    pub(super) libraries: Vec<&'a [u8]>,
    pub(super) indexes: Vec<Definition>,
    pub(super) receiver: Receiver,
}

/// What the file has.
pub(super) struct Converted {
    pub(super) version: u16,
    pub(super) keys: u64,
    pub(super) bytes: u64,
}

impl Conversion<'_> {
    /// Writes the whole file, but does not publish it.
    pub(super) fn write(&self, output: &OutputFile) -> Result<Converted, Failure> {
        let (replayer, outline) = self.replay(output)?;
        let created_ms = self.backup.header.begun_ms.unwrap_or_else(now_ms);
        let options = FileOptions {
            receiver: self.receiver,
            compresses: true,
            created_ms,
            ..FileOptions::default()
        };
        let (mut buffer, mut bytes, mut count) = (Vec::new(), 0, 0);
        let mut flush = |buffer: &mut Vec<u8>| {
            bytes += buffer.len() as u64;
            (&output.file).write_all(buffer).map(|()| buffer.clear())
        };
        let mut encoder = RdbEncoder::begin(&options, &outline, &mut buffer);
        self.libraries.iter().for_each(|code| encoder.library(code, &mut buffer));
        self.indexes.iter().for_each(|index| encoder.index(&index.encode(), &mut buffer));
        let mut progress = Progress::new("writing");
        let written = replayer.each_key(&mut |state, share| {
            let Some(key) = self.key_of(state) else { return Ok(()) };
            let mut cursor = KeyCursor::START;
            while !cursor.is_done() {
                encode_slice(&mut encoder, key, &mut cursor, &mut buffer);
                if buffer.len() >= BUFFER_SIZE {
                    flush(&mut buffer)?;
                }
            }
            count += u64::from(cursor.has_begun());
            progress.show((share * 1e6) as u64, 1_000_000, || keys(count));
            Ok(())
        });
        encoder.end(&mut buffer);
        written.and_then(|()| flush(&mut buffer)).map_err(|error| output.failure(&error))?;
        Ok(Converted { version: outline.version(self.receiver), keys: count, bytes })
    }

    /// Reads the wanted databases of the backup.
    fn replay<'o>(&self, output: &'o OutputFile) -> Result<(Replayer<'o>, Outline), Failure> {
        let (input, mut reader) = (&self.backup.input, BackupReader::default());
        let mut outline =
            Outline { has_libraries: !self.libraries.is_empty(), ..Outline::default() };
        let mut replayer = Replayer::new(&output.folder, MEMORY_MAX);
        let failed = |error: io::Error| {
            Failure::disk("write temporary files in", output.folder.display(), &error)
        };
        let mut take = |entry: Entry<'_>| match entry {
            Entry::Record(record) => {
                let route =
                    self.route_of_level(record.db).filter(|_| self.selection.has(record.key));
                let Some(db) = route else { return Ok(()) };
                count_in(db, &record, &mut outline);
                replayer.take(entry).map_err(failed)
            }
            Entry::Strong(part) => match reader.take(part) {
                Ok(Piece::Keys(keys)) => keys.changes().try_for_each(|change| {
                    let selected = change.key().filter(|(_, key)| self.selection.has(key));
                    let route = selected.and_then(|(db, _)| self.route_of_strong(db));
                    let Some(db) = route else { return Ok(()) };
                    if let Change::Put { record, .. } = change {
                        count_in(db, &record, &mut outline);
                    }
                    replayer.change(change).map_err(failed)
                }),
                Ok(_) => Ok(()),
                Err(error) => Err(Failure::Refused(format!("{}: {error}", input.name))),
            },
            _ => replayer.take(entry).map_err(failed),
        };
        let mut progress = Progress::new("reading");
        self.backup.walk(&mut take, &mut |offset| progress.bytes(offset, input.size))?;
        Ok((replayer, outline))
    }

    /// Returns a key as the file has it, or `None` for a tombstone.
    fn key_of<'k>(&self, state: FinalState<'k>) -> Option<WholeKey<'k>> {
        Some(match state {
            FinalState::Strong(tables, db, record) => {
                WholeKey { db: self.route_of_strong(db)?, ..tables.keys.whole(db, record) }
            }
            FinalState::Record(record) => {
                let db = self.route_of_level(record.db).filter(|_| record.value.is_some())?;
                WholeKey { db, record, collection: None }
            }
        })
    }

    fn route_of_strong(&self, db: StrongDb) -> Option<StrongDb> {
        self.route(Destination::Numbered(db.number()))
    }

    /// Returns the destination of the records outside the snapshot. Users are stored as such records too, and have
    /// none.
    fn route_of_level(&self, db: Db) -> Option<StrongDb> {
        self.route(database_of(db)).filter(|_| Db::ALL.contains(&db))
    }

    fn route(&self, from: Destination) -> Option<StrongDb> {
        self.routes.iter().find(|(own, _)| *own == from).map(|(_, to)| *to)
    }
}

/// Returns each database that has keys, with its number in an RDB file. Such a file knows no levels, so quorum
/// becomes database 1 and eventual database 2.
pub(super) fn numbered(routes: &[Route]) -> Result<Vec<(Destination, StrongDb)>, Failure> {
    let mut all = Vec::<(Destination, StrongDb)>::new();
    for Route { from, to, .. } in filled(routes) {
        let name = from.number();
        let number = match to {
            Destination::Level(level) => level.number(),
            Destination::Numbered(number) => number,
        };
        let is_free = |db: &StrongDb| all.iter().all(|(_, other)| other != db);
        let db = StrongDb::new(number).filter(is_free).ok_or_else(|| {
            Failure::Refused(format!(
                "the backup has keys in the strong database {number} and at the level {name}, which would both be \
                 database {number} of the file; leave out the level with --db strong, or give it a free number \
                 with --only-db, like {number},{name}=15"
            ))
        })?;
        all.push((from, db));
    }
    Ok(all)
}

fn count_in(db: StrongDb, record: &Record<'_>, outline: &mut Outline) {
    let counts = &mut outline.counts[usize::from(db.number())];
    counts.keys += u64::from(record.value.is_some());
    counts.expiring += u64::from(record.expires_at_ms.is_some());
    counts.with_deadline += u64::from(has_deadline(record) && !is_extended(record));
    counts.extended_streams += u64::from(is_extended(record));
    counts.streams += u64::from(Kind::of(record) == Some(Kind::Stream));
}
