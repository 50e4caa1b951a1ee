//! The files of one node's history as a read-only [`Disk`], in a folder, in S3 or behind a connection to the node.

use std::io;

use client::{Connection, Value};
use log::{Disk, DiskError, FETCH_SIZE_MAX, Fetch, Fetched, Stat};
use os::{Directory, S3Files};

pub(crate) enum HistoryFiles {
    Folder(Directory),
    /// The node reads its files, for HISTORY FILES and HISTORY READ.
    Node(Box<Connection>),
    S3(Box<S3Files>),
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
    /// The name under which the file was opened.
    type File = String;

    fn names(&mut self) -> Result<Vec<String>, DiskError> {
        match self.fetch(&Fetch::Names)? {
            Fetched::Names(names) => Ok(names),
            Fetched::Part { .. } => Err(failed("list", "the files", &unexpected_reply())),
        }
    }

    fn open(&mut self, name: &str) -> Result<String, DiskError> {
        self.part(name, 0, 0).map(|_| name.to_owned())
    }

    fn size(&mut self, file: &String) -> Result<u64, DiskError> {
        self.part(file, 0, 0).map(|(size, _)| size)
    }

    fn read(&mut self, file: &String, offset: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        if let Self::S3(files) = self {
            return files.read(file, offset, into);
        }
        let mut filled = 0;
        for chunk in into.chunks_mut(FETCH_SIZE_MAX) {
            let (_, bytes) = self.part(file, offset + filled as u64, chunk.len())?;
            chunk[..bytes.len()].copy_from_slice(&bytes);
            filled += bytes.len();
            if bytes.len() < chunk.len() {
                break;
            }
        }
        Ok(filled)
    }

    fn stat(&mut self, name: &str) -> Result<Stat, DiskError> {
        refuse("examine", name)
    }

    fn create(&mut self, name: &str) -> Result<String, DiskError> {
        refuse("create", name)
    }

    fn write(&mut self, file: &String, _offset: u64, _bytes: &[u8]) -> Result<(), DiskError> {
        refuse("write", file)
    }

    fn truncate(&mut self, file: &String, _size: u64) -> Result<(), DiskError> {
        refuse("truncate", file)
    }

    fn sync(&mut self, file: &String) -> Result<(), DiskError> {
        refuse("sync", file)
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
