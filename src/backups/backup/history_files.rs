//! The files of one node's history as a read-only [`Disk`], in a folder, in S3 or behind a connection to the node.

use std::{cell::Cell, io};

use client::{Connection, Value};
use log::{Disk, DiskError, FETCH_SIZE_MAX, Fetch, Fetched, Stat};
use os::{Directory, S3Files};

pub(crate) enum HistoryFiles {
    Folder(Directory),
    /// The node reads its files, for HISTORY FILES and HISTORY READ.
    Node(Box<Connection>),
    S3(Box<S3Files>),
}

#[derive(Debug)]
pub(crate) struct OpenFile {
    name: String,
    /// Where a read has met the end. A node cuts the padding off a segment that it closes, and a reader that knew the
    /// earlier size then looks for a frame at each missing byte. That must not take a request each.
    end: Cell<Option<u64>>,
}

impl HistoryFiles {
    fn fetch(&mut self, fetch: &Fetch) -> Result<Fetched, DiskError> {
        match self {
            Self::Folder(directory) => fetch.run(directory),
            Self::S3(files) => fetch.run(&mut **files),
            Self::Node(connection) => ask(connection, fetch).map_err(|error| match fetch {
                Fetch::Names => failed("list", "the files", &error),
                Fetch::Part { name, .. } => failed("read", name, &error),
            }),
        }
    }

    /// Returns the size of a file and up to `size` of its bytes.
    fn part(&mut self, name: &str, offset: u64, size: usize) -> Result<(u64, Vec<u8>), DiskError> {
        match self.fetch(&Fetch::Part { name: name.to_owned(), offset, size })? {
            Fetched::Part { file_size, bytes } if bytes.len() <= size => Ok((file_size, bytes)),
            _ => Err(failed("read", name, &unexpected_reply())),
        }
    }
}

fn ask(connection: &mut Connection, fetch: &Fetch) -> io::Result<Fetched> {
    let Fetch::Part { name, offset, size } = fetch else {
        let Value::Array(names) = connection.call_checked(&["HISTORY", "FILES"])? else {
            return Err(unexpected_reply());
        };
        return Ok(Fetched::Names(names.iter().map(|name| name.lossy_text().into()).collect()));
    };
    let request = ["HISTORY", "READ", name, &offset.to_string(), &size.to_string()];
    let Value::Array(parts) = connection.call_checked(&request)? else {
        return Err(unexpected_reply());
    };
    match <[Value; 2]>::try_from(parts) {
        Ok([Value::Integer(file_size @ 0..), Value::Bulk(bytes)]) => {
            Ok(Fetched::Part { file_size: file_size as u64, bytes })
        }
        _ => Err(unexpected_reply()),
    }
}

fn unexpected_reply() -> io::Error {
    io::Error::other("unexpected reply to HISTORY")
}

fn failed(action: &'static str, file: &str, error: &io::Error) -> DiskError {
    DiskError { action, file: file.to_owned(), reason: error.to_string(), full: false }
}

fn refuse<T>(action: &'static str, file: &str) -> Result<T, DiskError> {
    Err(failed(action, file, &io::ErrorKind::Unsupported.into()))
}

impl Disk for HistoryFiles {
    type File = OpenFile;

    fn names(&mut self) -> Result<Vec<String>, DiskError> {
        match self.fetch(&Fetch::Names)? {
            Fetched::Names(names) => Ok(names),
            Fetched::Part { .. } => Err(failed("list", "the files", &unexpected_reply())),
        }
    }

    fn open(&mut self, name: &str) -> Result<OpenFile, DiskError> {
        self.part(name, 0, 0).map(|_| OpenFile { name: name.to_owned(), end: Cell::new(None) })
    }

    fn size(&mut self, file: &OpenFile) -> Result<u64, DiskError> {
        file.end.set(None);
        self.part(&file.name, 0, 0).map(|(size, _)| size)
    }

    fn read(&mut self, file: &OpenFile, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        if let Self::S3(files) = self {
            return files.read(&file.name, offset, into);
        }
        if file.end.get().is_some_and(|end| offset >= end) {
            return Ok(0);
        }
        let mut filled = 0;
        for chunk in into.chunks_mut(FETCH_SIZE_MAX) {
            let (size, bytes) = self.part(&file.name, offset + filled as u64, chunk.len())?;
            chunk[..bytes.len()].copy_from_slice(&bytes);
            filled += bytes.len();
            if bytes.len() < chunk.len() {
                file.end.set(Some(size));
                break;
            }
        }
        Ok(filled)
    }

    fn stat(&mut self, name: &str) -> Result<Stat, DiskError> {
        refuse("examine", name)
    }

    fn create(&mut self, name: &str) -> Result<OpenFile, DiskError> {
        refuse("create", name)
    }

    fn write(&mut self, file: &OpenFile, _offset: u64, _bytes: &[u8]) -> Result<(), DiskError> {
        refuse("write", &file.name)
    }

    fn truncate(&mut self, file: &OpenFile, _size: u64) -> Result<(), DiskError> {
        refuse("truncate", &file.name)
    }

    fn sync(&mut self, file: &OpenFile) -> Result<(), DiskError> {
        refuse("sync", &file.name)
    }

    fn rename(&mut self, from: &str, _to: &str) -> Result<(), DiskError> {
        refuse("rename", from)
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        refuse("remove", name)
    }

    fn sync_names(&mut self) -> Result<(), DiskError> {
        refuse("sync", "the history")
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn nothing_is_fetched_beyond_the_end_of_a_file() {
        let (folder, name) = (tempfile::tempdir().unwrap(), "log-0000000000000001");
        let path = folder.path().join(name);
        fs::write(&path, [1; 4]).unwrap();
        let mut files = HistoryFiles::Folder(Directory::open_read_only(folder.path()).unwrap());
        let file = files.open(name).unwrap();
        assert_eq!(files.read(&file, 0, &mut [0; 8]).unwrap(), 4);
        fs::write(&path, [1; 6]).unwrap();
        assert_eq!(files.read(&file, 4, &mut [0; 8]).unwrap(), 0);
        assert_eq!(files.size(&file).unwrap(), 6);
        assert_eq!(files.read(&file, 4, &mut [0; 8]).unwrap(), 2);
    }
}
