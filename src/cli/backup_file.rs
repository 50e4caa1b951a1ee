//! Reads and checks a backup of any format.

use std::{
    fs::File,
    io::{self, ErrorKind},
    os::unix::fs::FileExt as _,
    path::Path,
};

use base::record::{Db, Version};
use log::{
    Disk, DiskError, Entry, Owner,
    archive::{self, Reader},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{failure::Failure, input_file::InputFile, progress::Progress};

/// A backup in format 1 is the checkpoint of this name, and begins with these bytes.
const NAME: &str = "checkpoint-0000000000000001";
const CHECKPOINT_MAGIC: &[u8] = b"quorachk";
const ADVICE: &str = "restore takes a file that `quorate backup` wrote, import one of Redis";

type Visit<'a> = dyn FnMut(Entry<'_>) -> Result<(), Failure> + 'a;

/// What a backup has.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) records: u64,
    pub(super) tombstones: u64,
    /// Records with a value, by database.
    pub(super) keys: [u64; Db::STORED_COUNT],
    /// Records up to these versions are dead, wherever in the file they are.
    pub(super) flushed: [Option<Version>; Db::STORED_COUNT],
    /// Of keys and versions in their order.
    pub(super) digest: u64,
}

impl Contents {
    pub(super) fn note(&mut self, entry: Entry<'_>) {
        if let Entry::Record(record) = entry {
            self.records += 1;
            self.tombstones += u64::from(record.value.is_none());
            self.keys[record.db.index()] += u64::from(record.value.is_some());
            for part in [record.key, &record.version.to_bits().to_le_bytes()] {
                self.digest = xxh3_64_with_seed(part, self.digest);
            }
        } else if let Entry::Flush { db, version } = entry {
            self.flushed[db.index()] = self.flushed[db.index()].max(Some(version));
        }
    }
}

/// A backup that was found intact.
#[derive(Debug)]
pub(super) struct BackupFile {
    pub(super) input: InputFile,
    pub(super) contents: Contents,
    /// None in format 1.
    pub(super) begun_ms: Option<u64>,
}

impl BackupFile {
    /// Opens a backup and reads it from end to end.
    pub(super) fn check(path: &Path) -> Result<Self, Failure> {
        let input = InputFile::open(path, &[archive::MAGIC, CHECKPOINT_MAGIC], "backup", ADVICE)?;
        let (mut contents, mut progress) = (Contents::default(), Progress::new("checking"));
        let mut note = |entry: Entry<'_>| {
            contents.note(entry);
            Ok(())
        };
        let begun_ms = read(&input, &mut note, &mut |offset| progress.bytes(offset, input.size))?;
        Ok(Self { input, contents, begun_ms })
    }

    /// Calls `visit` with every entry, and `progress` now and then with the bytes that were read.
    pub(super) fn walk(
        &self,
        visit: &mut Visit<'_>,
        progress: &mut dyn FnMut(u64),
    ) -> Result<(), Failure> {
        read(&self.input, visit, progress).map(drop)
    }
}

/// Returns when the backup was begun, if it tells.
fn read(
    input: &InputFile,
    visit: &mut Visit<'_>,
    progress: &mut dyn FnMut(u64),
) -> Result<Option<u64>, Failure> {
    if input.start == CHECKPOINT_MAGIC {
        return Checkpoint(input).walk(visit, progress).map(|()| None);
    }
    let failed = |error| input.failure(&error);
    let mut reader = Reader::new(input.rewound()?).map_err(failed)?;
    while let Some(block) = reader.next_block().map_err(failed)? {
        block.into_iter().try_for_each(&mut *visit)?;
        progress(reader.offset);
    }
    Ok(Some(reader.begun_ms))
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
        let verified = log::verify_with(&mut self, &mut pass, &mut |read| progress(read.bytes))?;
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
