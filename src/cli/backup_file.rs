//! Reads and checks a backup of any format.

use std::{
    fs::File,
    io::{self, ErrorKind},
    os::unix::fs::FileExt as _,
    path::Path,
};

use base::{
    record::{Db, Record, Version},
    shards::Layout,
};
use data::store::strong::StrongDb;
use log::{
    Disk, DiskError, Entry, Owner,
    archive::{self, Reader},
};
use node::backup::{BackupReader, Piece};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{failure::Failure, input_file::InputFile, progress::Progress, shard_part::ShardPart};

/// A backup in format 1 is the checkpoint of this name, and begins with these bytes.
const NAME: &str = "checkpoint-0000000000000001";
const CHECKPOINT_MAGIC: &[u8] = b"quorachk";
const ADVICE: &str = "restore takes a file that `quorate backup` wrote, import one of Redis";

type Visit<'a> = dyn FnMut(Entry<'_>) -> Result<(), Failure> + 'a;

/// What a backup has.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// Those outside of the image.
    records: u64,
    pub(super) tombstones: u64,
    /// Those of them with a value, by database.
    keys: [u64; Db::STORED_COUNT],
    /// Records up to these versions are dead, wherever in the file they are.
    pub(super) flushed: [Option<Version>; Db::STORED_COUNT],
    /// Of keys and versions in their order.
    pub(super) digest: u64,
    /// The version of the image of the strong databases, if there is one.
    pub(super) image: Option<Version>,
    /// Its keys, by database.
    image_keys: [u64; StrongDb::COUNT],
    /// The cluster ran with `--strong-databases all`.
    all_are_strong: bool,
    /// Database 0 is in records, as releases before Raft have it.
    has_old_table: bool,
    reader: BackupReader,
    parts: u64,
    /// The first parts, of images that broke off.
    void_parts: u64,
}

impl Contents {
    pub(super) fn note(&mut self, entry: Entry<'_>) -> io::Result<()> {
        match entry {
            Entry::Record(record) => {
                self.records += 1;
                self.tombstones += u64::from(record.value.is_none());
                self.keys[record.db.index()] += u64::from(record.value.is_some());
                self.has_old_table |= record.db == Db::STRONG;
                self.digest = digest_with(self.digest, &record);
            }
            Entry::Flush { db, version } => {
                self.flushed[db.index()] = self.flushed[db.index()].max(Some(version));
            }
            Entry::Strong(part) => self.note_part(part)?,
            _ => {}
        }
        Ok(())
    }

    /// Checks what shows only after the last entry.
    pub(super) fn finish(&self) -> io::Result<()> {
        if self.has_old_table && self.image.is_some() {
            return Err(invalid("it has database 0 twice, as records and as an image"));
        }
        self.reader.finish().map_err(invalid)
    }

    /// Whether some values are in pieces, which earlier releases can't read.
    pub(super) const fn has_pieces(&self) -> bool {
        self.reader.has_pieces()
    }

    pub(super) fn records(&self) -> u64 {
        self.records + self.image_keys.iter().sum::<u64>()
    }

    /// Records with a value. [`Db::STRONG`] stands for all strong databases.
    pub(super) fn keys(&self, db: Db) -> u64 {
        if db == Db::STRONG { self.strong_keys().iter().sum() } else { self.keys[db.index()] }
    }

    /// The same for each strong database.
    pub(super) fn strong_keys(&self) -> [u64; StrongDb::COUNT] {
        let mut keys = self.image_keys;
        keys[0] += self.keys[Db::STRONG.index()];
        keys
    }

    /// Whether the numbers 1 and 2 name strong databases here, so that the other levels go by their names.
    pub(super) fn are_all_strong(&self) -> bool {
        self.all_are_strong
            || [Db::QUORUM, Db::EVENTUAL].iter().any(|db| self.image_keys[db.index()] > 0)
    }

    fn note_part(&mut self, part: &[u8]) -> io::Result<()> {
        match self.reader.take(part).map_err(invalid)? {
            Piece::AllAreStrong(all_are_strong) => self.all_are_strong = all_are_strong,
            Piece::Begin(version) => {
                (self.image, self.image_keys) = (Some(version), Default::default());
                (self.void_parts, self.all_are_strong) = (self.parts, false);
            }
            Piece::End => {}
            Piece::Keys(keys) => keys.iter().for_each(|(db, record)| {
                self.image_keys[usize::from(db.number())] += 1;
                self.digest = digest_with(self.digest ^ u64::from(db.number()), &record);
            }),
        }
        self.parts += 1;
        Ok(())
    }
}

fn digest_with(digest: u64, record: &Record<'_>) -> u64 {
    let parts = [record.key, &record.version.to_bits().to_le_bytes()];
    parts.iter().fold(digest, |digest, part| xxh3_64_with_seed(part, digest))
}

fn invalid(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

/// A backup that was found intact.
#[derive(Debug)]
pub(super) struct BackupFile {
    pub(super) input: InputFile,
    pub(super) contents: Contents,
    pub(super) header: Header,
}

#[derive(Debug)]
pub(super) struct Header {
    pub(super) format: u16,
    /// None in format 1.
    pub(super) begun_ms: Option<u64>,
    /// If it is the backup of one of several shards.
    layout: Option<Layout>,
}

impl BackupFile {
    /// Opens a backup and reads it from end to end.
    pub(super) fn check(path: &Path) -> Result<Self, Failure> {
        let input = InputFile::open(path, &[archive::MAGIC, CHECKPOINT_MAGIC], "backup", ADVICE)?;
        let (mut contents, mut progress) = (Contents::default(), Progress::new("checking"));
        let malformed = |error| Failure::Refused(format!("{}: {error}", input.name));
        let mut note = |entry: Entry<'_>| contents.note(entry).map_err(malformed);
        let header = read(&input, &mut note, &mut |offset| progress.bytes(offset, input.size))?;
        contents.finish().map_err(malformed)?;
        // No checksum tells the formats with pieces from those without.
        if archive::has_pieces(header.format) && !contents.has_pieces() {
            return Err(malformed(invalid(
                "damaged: its content is not of the format that it names",
            )));
        }
        Ok(Self { input, contents, header })
    }

    /// None if it has a whole cluster, or is too old to say.
    pub(super) fn part(&self) -> Option<ShardPart<'_>> {
        self.header.layout.as_ref().map(ShardPart)
    }

    /// Calls `visit` with every entry that counts, and `progress` now and then with the bytes that were read.
    pub(super) fn walk(
        &self,
        visit: &mut Visit<'_>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), Failure> {
        let mut void_parts = self.contents.void_parts;
        let mut pass = |entry: Entry<'_>| match entry {
            Entry::Strong(_) if void_parts > 0 => {
                void_parts -= 1;
                Ok(())
            }
            _ => visit(entry),
        };
        read(&self.input, &mut pass, progress).map(drop)
    }
}

fn read(
    input: &InputFile,
    visit: &mut Visit<'_>,
    progress: &mut dyn FnMut(u64),
) -> Result<Header, Failure> {
    if input.start == CHECKPOINT_MAGIC {
        let header = Header { format: 1, begun_ms: None, layout: None };
        return Checkpoint(input).walk(visit, progress).map(|()| header);
    }
    let failed = |error| input.failure(&error);
    let mut reader = Reader::new(input.rewound()?).map_err(failed)?;
    while let Some(block) = reader.next_block().map_err(failed)? {
        block.into_iter().try_for_each(&mut *visit)?;
        progress(reader.offset);
    }
    let unreadable = || failed(invalid("it does not say which part of a cluster it has"));
    let layout =
        reader.part.map(|part| Layout::decode(&part).ok_or_else(unreadable)).transpose()?;
    Ok(Header { format: reader.format, begun_ms: Some(reader.begun_ms), layout })
}

/// A backup in format 1 as a read-only [`Disk`], for the code that reads data directories.
struct Checkpoint<'a>(&'a InputFile);

impl Checkpoint<'_> {
    fn walk(mut self, visit: &mut Visit<'_>, progress: &mut dyn FnMut(u64)) -> Result<(), Failure> {
        let mut visited = Ok(());
        let mut pass = |entry: Entry<'_>| {
            if visited.is_ok() {
                visited = visit(entry);
            }
        };
        let verified = log::verify(&mut self, &mut pass, &mut |read| progress(read.bytes))?;
        let name = &self.0.name;
        // The checkpoint of a node is not a backup: the newest data is in the node's log.
        if verified.owner != Some(Owner::NOBODY) {
            return Err(Failure::Refused(format!("{name} is no backup; {ADVICE}")));
        }
        let Some(found) = verified.findings.first() else { return visited };
        Err(Failure::Refused(format!("{name}, byte {}: {}", found.offset, found.fault)))
    }

    fn error(&self, action: &'static str, error: &io::Error) -> DiskError {
        DiskError { action, file: self.0.name.clone(), reason: error.to_string(), full: false }
    }

    fn refuse<T>(&self, action: &'static str) -> Result<T, DiskError> {
        Err(self.error(action, &ErrorKind::ReadOnlyFilesystem.into()))
    }
}

impl Disk for Checkpoint<'_> {
    type File = File;

    fn names(&mut self) -> Result<Vec<String>, DiskError> {
        Ok(vec![NAME.to_owned()])
    }

    fn create(&mut self, _name: &str) -> Result<File, DiskError> {
        self.refuse("make")
    }

    fn open(&mut self, _name: &str) -> Result<File, DiskError> {
        self.0.rewound().and_then(File::try_clone).map_err(|e| self.error("open", &e))
    }

    fn size(&mut self, file: &File) -> Result<u64, DiskError> {
        file.metadata().map(|metadata| metadata.len()).map_err(|e| self.error("look at", &e))
    }

    fn read(&mut self, file: &File, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let mut filled = 0;
        while let Some(rest) = into.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match file.read_at(rest, offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(self.error("read", &e)),
            }
        }
        Ok(filled)
    }

    fn write(&mut self, _file: &File, _offset: u64, _bytes: &[u8]) -> Result<(), DiskError> {
        self.refuse("write")
    }

    fn truncate(&mut self, _file: &File, _size: u64) -> Result<(), DiskError> {
        self.refuse("cut")
    }

    fn sync(&mut self, _file: &File) -> Result<(), DiskError> {
        self.refuse("sync")
    }

    fn rename(&mut self, _from: &str, _to: &str) -> Result<(), DiskError> {
        self.refuse("rename")
    }

    fn remove(&mut self, _name: &str) -> Result<(), DiskError> {
        self.refuse("remove")
    }

    fn sync_names(&mut self) -> Result<(), DiskError> {
        self.refuse("sync")
    }
}
