//! Reads the files of a history for a tool on another machine.
//!
//! Each request stands alone, so the node keeps no file open for the tool. A request can name only the identity, a
//! checkpoint or a segment.

use super::{
    disk::{Disk, DiskError},
    identity::IDENTITY,
    kept,
};

/// Maximum number of bytes that one request reads.
pub const FETCH_SIZE_MAX: usize = 1024 * 1024;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Fetch {
    Names,
    /// Up to `size` bytes of a file, which may have been renamed since it was listed.
    Part {
        name: String,
        offset: u64,
        size: usize,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fetched {
    /// The names of the files, sorted.
    Names(Vec<String>),
    Part {
        file_size: u64,
        bytes: Vec<u8>,
    },
}

impl Fetch {
    pub fn run<D: Disk>(&self, disk: &mut D) -> Result<Fetched, DiskError> {
        let Self::Part { name, offset, size } = self else {
            let files = kept::list(disk)?.into_iter().map(|file| file.name);
            let identity = disk.names()?.into_iter().find(|name| name == IDENTITY);
            let mut names = Vec::from_iter(files.chain(identity));
            names.sort();
            return Ok(Fetched::Names(names));
        };
        let file = match kept::files(std::slice::from_ref(name)).first() {
            Some(file) => kept::open(disk, file.kind, file.first)?,
            None if name == IDENTITY => disk.open(IDENTITY)?,
            None => {
                let (file, reason) =
                    ("that file".to_owned(), "it is no part of the history".to_owned());
                return Err(DiskError { action: "open", file, reason, full: false });
            }
        };
        let file_size = disk.size(&file)?;
        let size = file_size.saturating_sub(*offset).min(FETCH_SIZE_MAX.min(*size) as u64);
        let mut bytes = vec![0; size as usize];
        let count = disk.read(&file, file_size.min(*offset), &mut bytes)?;
        bytes.truncate(count);
        Ok(Fetched::Part { file_size, bytes })
    }
}
