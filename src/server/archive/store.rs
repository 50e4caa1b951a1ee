//! The interface to an object store, and the trailer that ends every object.
//!
//! ```text
//!   content | magic "quoraobj" | format u16 | checksum u64
//! ```
//! The checksum is the xxh3 of all before it, seeded with the xxh3 of the object's name. So an object under a wrong
//! name counts as damaged, but an archive can be copied to another prefix.

use std::fmt;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use base::record::fields::Body;
use log::DiskError;

const MAGIC: &[u8] = b"quoraobj";
const FORMAT: u16 = 1;
const TRAILER_SIZE: usize = 18;

/// The objects below one prefix. A request that has failed may still take effect, even later.
pub trait Store {
    /// Returns the names directly in `folder`, which is empty or ends with a slash. So do the names of subfolders.
    fn list(&mut self, folder: &str) -> Result<Vec<String>, Error>;

    /// Returns those names in `folder` that begin with `start` and sort after `after`. In a bucket with versioning, a
    /// listing takes time for each object that was deleted in its range.
    fn list_range(&mut self, folder: &str, start: &str, after: &str) -> Result<Vec<String>, Error> {
        let mut names = self.list(folder)?;
        names.retain(|name| name.starts_with(start) && name.as_str() > after);
        Ok(names)
    }

    /// An object above `size_max` counts as damaged.
    fn get(&mut self, name: &str, size_max: usize) -> Result<Vec<u8>, Error>;

    /// Announces the objects that will be read next, so that the store can fetch them at the same time.
    fn read_ahead(&mut self, _names: &[String], _size_max: usize) {}

    fn has(&mut self, name: &str) -> Result<bool, Error>;

    fn put(&mut self, name: &str, bytes: &[u8]) -> Result<(), Error>;

    /// Succeeds also if there is no such object.
    fn delete(&mut self, name: &str) -> Result<(), Error>;

    /// Returns the name as users know it.
    fn address(&self, name: &str) -> String;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub cause: Cause,
    /// The address of the object, or the name of the file.
    pub subject: String,
    pub reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// An object is missing or damaged.
    Damaged,
    Full,
    /// The store has no such bucket, or rejects the request.
    Invalid,
    /// A later release has written the object.
    Newer,
    Refused,
    /// The data directory can't be read, or its log does not continue what is uploaded.
    Source,
    Unreachable,
}

/// The largest object. Its content has to fit into a frame.
pub(crate) const OBJECT_SIZE_MAX: usize = log::PAYLOAD_SIZE_MAX + TRAILER_SIZE;

impl Error {
    pub fn missing(store: &impl Store, name: &str) -> Self {
        Self::damaged(store, name, "the object is missing")
    }

    pub(crate) fn damaged(store: &impl Store, name: &str, reason: &str) -> Self {
        Self { cause: Cause::Damaged, subject: store.address(name), reason: reason.to_owned() }
    }

    pub(crate) fn in_source(reason: &str) -> Self {
        Self {
            cause: Cause::Source,
            subject: "the data directory".to_owned(),
            reason: reason.to_owned(),
        }
    }
}

impl From<DiskError> for Error {
    fn from(error: DiskError) -> Self {
        Self { cause: Cause::Source, subject: error.file, reason: error.reason }
    }
}

impl From<Error> for DiskError {
    fn from(error: Error) -> Self {
        let action = if error.cause == Cause::Damaged { Self::DAMAGE } else { "read" };
        Self { action, file: error.subject, reason: error.reason, full: false }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject, self.reason)
    }
}

impl std::error::Error for Error {}

/// Appends the trailer to the content of an object.
pub fn seal(name: &str, content: &mut Vec<u8>) {
    Body::of(content).rest(MAGIC).u16(FORMAT);
    content.extend_from_slice(&checksum(name, content));
}

/// Uploads an object. `content` is left as it was.
pub(crate) fn write(
    store: &mut impl Store,
    name: &str,
    content: &mut Vec<u8>,
) -> Result<(), Error> {
    seal(name, content);
    let outcome = store.put(name, content);
    content.truncate(content.len() - TRAILER_SIZE);
    outcome
}

/// Downloads and checks an object, and returns its content.
pub(crate) fn read(store: &mut impl Store, name: &str) -> Result<Vec<u8>, Error> {
    let mut bytes = store.get(name, OBJECT_SIZE_MAX)?;
    match format_of(name, &bytes) {
        Some(FORMAT) => {
            bytes.truncate(bytes.len() - TRAILER_SIZE);
            Ok(bytes)
        }
        Some(format) => {
            let reason = format!(
                "it has format {format}, and this version of quorate reads format {FORMAT}"
            );
            Err(Error { cause: Cause::Newer, subject: store.address(name), reason })
        }
        None => Err(Error::damaged(store, name, "the object is damaged")),
    }
}

/// Returns `None` unless the object is intact.
fn format_of(name: &str, bytes: &[u8]) -> Option<u16> {
    let (checked, stored) = bytes.split_last_chunk()?;
    let (rest, format) = checked.split_last_chunk()?;
    (rest.ends_with(MAGIC) && *stored == checksum(name, checked))
        .then(|| u16::from_le_bytes(*format))
}

fn checksum(name: &str, bytes: &[u8]) -> [u8; 8] {
    xxh3_64_with_seed(bytes, xxh3_64(name.as_bytes())).to_le_bytes()
}
