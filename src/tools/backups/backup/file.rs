//! Reads and checks a backup of any format.

use std::{
    fs::File,
    io::{self, ErrorKind},
    os::unix::fs::FileExt as _,
    path::Path,
    sync::Arc,
};

use base::{
    record::{Db, Record, Version},
    shards::ShardState,
};
use data::store::strong::{Change, LIBRARIES_SIZE_MAX, Libraries, Library, StrongDb};
use log::{
    Disk, DiskError, Entry, Owner,
    backup::{self, Reader, Writer},
};
use node::backup::{BackupReader, Piece};
use tool::{
    Failure, Progress,
    files::{InputFile, OutputFile},
    output::now_ms,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{accounts::Accounts, shard_part::ShardPart};

/// A backup in format 1 is a checkpoint file. It is read under this name, and begins with `CHECKPOINT_MAGIC`.
const NAME: &str = "checkpoint-0000000000000001";
const CHECKPOINT_MAGIC: &[u8] = b"quorachk";
const ADVICE: &str =
    "restore takes a file that `quorate backup` wrote; for a Redis file, use import";
/// Maximum bytes of users and settings, which are held in memory.
const ACCOUNTS_SIZE_MAX: usize = 256 * 1024 * 1024;

pub(super) type Visit<'a> = dyn FnMut(Entry<'_>) -> Result<(), Failure> + 'a;

pub(super) type Push<'a> = dyn FnMut(Entry<'_>) -> io::Result<()> + 'a;

/// A summary of what a backup contains, collected entry by entry.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// Number of records outside the snapshot of the strong databases, tombstones included.
    records: u64,
    pub(crate) tombstones: u64,
    /// Number of records outside the snapshot that have a value, by database.
    keys: [u64; Db::STORED_COUNT],
    /// The version of the latest flush of each database. Records up to this version are deleted, wherever in the file
    /// they are.
    pub(crate) flushed: [Option<Version>; Db::STORED_COUNT],
    /// A hash of all keys and their versions, in file order.
    pub(crate) digest: u64,
    /// The version of the snapshot of the strong databases, if the backup has one.
    pub(crate) snapshot: Option<Version>,
    /// Number of keys in the snapshot, by database.
    snapshot_keys: [u64; StrongDb::COUNT],
    pub(crate) has_extended_streams: bool,
    /// The function libraries and search indexes in the snapshot.
    pub(crate) libraries: Libraries,
    /// The users and settings. They count neither as records nor as keys.
    pub(crate) accounts: Accounts,
    accounts_size: usize,
    /// Whether the numbers 1 and 2 were open in the cluster.
    all_are_strong: bool,
    /// The highest version in database 0, if that is stored as records, as releases before Raft store it.
    old_table: Option<Version>,
    reader: BackupReader,
    parts: u64,
    /// Number of leading parts that belong to aborted snapshots and must be skipped.
    aborted_parts: u64,
}

impl Contents {
    pub(crate) fn record_entry(&mut self, entry: Entry<'_>) -> io::Result<()> {
        match entry {
            Entry::Record(Record { db: Db::USERS, key, value, .. }) => {
                self.accounts_size +=
                    size_of::<Record<'_>>() + key.len() + value.map_or(0, <[u8]>::len);
                if self.accounts_size > ACCOUNTS_SIZE_MAX {
                    return Err(invalid("its users take more than 256 MiB"));
                }
                self.accounts.take(entry);
            }
            Entry::Record(record) => {
                self.records += 1;
                self.tombstones += u64::from(record.value.is_none());
                self.keys[record.db.index()] += u64::from(record.value.is_some());
                if record.db == Db::STRONG {
                    self.old_table = self.old_table.max(Some(record.version));
                }
                self.digest = digest_with(self.digest, &record);
            }
            Entry::Flush { db, version } => {
                self.flushed[db.index()] = self.flushed[db.index()].max(Some(version));
            }
            Entry::Strong(part) => self.record_part(part)?,
            _ => {}
        }
        Ok(())
    }

    /// Runs the checks that are possible only after the last entry.
    pub(crate) fn finish(&self) -> io::Result<()> {
        if self.old_table.is_some() && self.snapshot.is_some() {
            return Err(invalid("it has database 0 twice, as records and as a snapshot"));
        }
        self.reader.finish().map_err(invalid)
    }

    pub(crate) fn records(&self) -> u64 {
        self.records + self.snapshot_keys.iter().sum::<u64>()
    }

    /// Returns the number of records with a value in a database. [`Db::STRONG`] stands for all strong databases.
    pub(crate) fn keys(&self, db: Db) -> u64 {
        if db == Db::STRONG { self.strong_keys().iter().sum() } else { self.keys[db.index()] }
    }

    /// Returns the number of keys in each strong database.
    pub(crate) fn strong_keys(&self) -> [u64; StrongDb::COUNT] {
        let mut keys = self.snapshot_keys;
        keys[0] += self.keys[Db::STRONG.index()];
        keys
    }

    /// Returns a version that no key of the strong databases had exceeded when the backup was taken.
    pub(crate) fn highest_version(&self) -> Version {
        self.snapshot.or(self.old_table).unwrap_or(Version::NONE)
    }

    /// Whether the numbers 1 and 2 were open. Otherwise clients may have reached the levels by these numbers.
    pub(crate) fn are_all_strong(&self) -> bool {
        self.all_are_strong
            || [Db::QUORUM, Db::EVENTUAL].iter().any(|db| self.snapshot_keys[db.index()] > 0)
    }

    fn record_part(&mut self, part: &[u8]) -> io::Result<()> {
        match self.reader.take(part).map_err(invalid)? {
            Piece::AllAreStrong(all_are_strong) => self.all_are_strong = all_are_strong,
            Piece::Begin(version) => {
                self.snapshot = Some(version);
                self.snapshot_keys = Default::default();
                self.has_extended_streams = false;
                self.libraries = Libraries::default();
                self.aborted_parts = self.parts;
                self.all_are_strong = false;
            }
            Piece::End => {}
            Piece::Keys(keys) => keys.changes().for_each(|change| match change {
                Change::Put { db, record } => {
                    self.snapshot_keys[usize::from(db.number())] += 1;
                    self.has_extended_streams |= change.extends_stream();
                    self.digest = digest_with(self.digest ^ u64::from(db.number()), &record);
                }
                Change::Library { name, bytes, .. } => {
                    self.libraries.replace(name, Library::decode(bytes).map(Arc::new));
                }
                _ => {}
            }),
        }
        if self.libraries.size() > LIBRARIES_SIZE_MAX {
            return Err(invalid("its function libraries are larger than a cluster allows"));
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

/// A backup file that has been checked and found intact.
#[derive(Debug)]
pub(crate) struct BackupFile {
    pub(crate) input: InputFile,
    pub(crate) contents: Contents,
    pub(crate) header: Header,
    /// For the report on a backup that was made from an archive: the last entry of each shard.
    pub(crate) last_entries: Option<serde_json::Value>,
}

#[derive(Debug)]
pub(crate) struct Header {
    pub(crate) format: u16,
    /// When the backup began, in Unix milliseconds. `None` in format 1.
    pub(crate) begun_ms: Option<u64>,
    /// The shard's state, if this is the backup of one of several shards.
    pub(crate) shard_state: Option<ShardState>,
}

impl BackupFile {
    /// Opens a backup and checks it by reading it to the end.
    pub(crate) fn check(path: &Path) -> Result<Self, Failure> {
        Self::read(InputFile::open(path, &[backup::MAGIC, CHECKPOINT_MAGIC], "a backup", ADVICE)?)
    }

    /// Returns a backup in the temporary file `output`, with the entries that `write` passes on.
    pub(super) fn temporary(
        output: &OutputFile,
        name: String,
        write: impl FnOnce(&mut Push<'_>) -> Result<(), Failure>,
    ) -> Result<Self, Failure> {
        let failed = |error| output.failure(&error);
        let mut writer = Writer::new(output.file.try_clone()?, now_ms()).map_err(failed)?;
        write(&mut |entry| writer.push(entry))?;
        Self::read(InputFile::temporary(writer.finish().map_err(failed)?.0, name)?)
    }

    fn read(input: InputFile) -> Result<Self, Failure> {
        let (mut contents, mut progress) = (Contents::default(), Progress::new("checking"));
        let malformed = |error| Failure::Refused(format!("{}: {error}", input.name));
        let mut record_entry = |entry: Entry<'_>| contents.record_entry(entry).map_err(malformed);
        let header =
            read(&input, &mut record_entry, &mut |offset| progress.bytes(offset, input.size))?;
        contents.finish().map_err(malformed)?;
        Ok(Self { input, contents, header, last_entries: None })
    }

    /// Returns the part of a sharded cluster that the backup covers. `None` if it covers a whole cluster, or if its
    /// format is too old to record that.
    pub(crate) fn part(&self) -> Option<ShardPart<'_>> {
        self.header.shard_state.as_ref().map(ShardPart)
    }

    /// Calls `visit` with every entry, except the parts of aborted snapshots. Calls `progress` periodically with the
    /// number of bytes read.
    pub(crate) fn walk(
        &self,
        visit: &mut Visit<'_>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), Failure> {
        let mut aborted_parts = self.contents.aborted_parts;
        let mut pass = |entry: Entry<'_>| match entry {
            Entry::Strong(_) if aborted_parts > 0 => {
                aborted_parts -= 1;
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
        let header = Header { format: 1, begun_ms: None, shard_state: None };
        return Checkpoint(input).walk(visit, progress).map(|()| header);
    }
    let failed = |error| input.failure(&error);
    let mut reader = Reader::new(input.rewound()?).map_err(failed)?;
    while let Some(block) = reader.next_block().map_err(failed)? {
        block.into_iter().try_for_each(&mut *visit)?;
        progress(reader.offset);
    }
    let unreadable = || failed(invalid("it does not say which part of a cluster it has"));
    let shard_state =
        reader.part.map(|part| ShardState::decode(&part).ok_or_else(unreadable)).transpose()?;
    Ok(Header { format: reader.format, begun_ms: Some(reader.begun_ms), shard_state })
}

/// Presents a backup in format 1 as a read-only [`Disk`], for the code that reads data directories.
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
            return Err(Failure::Refused(format!("{name} is not a backup; {ADVICE}")));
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
        self.refuse("create")
    }

    fn open(&mut self, _name: &str) -> Result<File, DiskError> {
        self.0.rewound().and_then(File::try_clone).map_err(|e| self.error("open", &e))
    }

    fn size(&mut self, file: &File) -> Result<u64, DiskError> {
        file.metadata()
            .map(|metadata| metadata.len())
            .map_err(|e| self.error("read the size of", &e))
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
        self.refuse("truncate")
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
