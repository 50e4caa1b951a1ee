//! An archive in S3: the [`Store`] that the uploader writes to, and what tools open.
//!
//! A store that fails says nothing about its objects. Readers try to get around an object that they can't read, so
//! after such a failure every further read fails too, and [`S3Archive::outage`] tells it from damage.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    sync::{Arc, OnceLock},
    thread::{self, JoinHandle},
};

use archive::{Archive, Cause, Error, Files, Store};
use base::members::ClusterIdentity;
use log::DiskError;
use s3::{Address, Client};

/// The archive of one shard as a read-only [`log::Disk`].
pub type S3Files = Files<Bucket>;

/// The history of one shard, as of the moment when it was found.
#[derive(Clone)]
pub struct S3Archive {
    client: Client,
    root: Address,
    archive: Archive,
    /// Shared by all histories that were found together.
    outage: Arc<OnceLock<Error>>,
}

/// The objects below one address.
pub struct Bucket {
    client: Client,
    root: Address,
    /// The downloads that were begun ahead, by name.
    downloads: BTreeMap<String, JoinHandle<io::Result<Vec<u8>>>>,
    /// The first download that the store has failed. `None` for the uploader, which tries again.
    outage: Option<Arc<OnceLock<Error>>>,
}

impl S3Archive {
    /// Whether the address is in the folder of a cluster. If it names an object, that is then no backup file.
    pub fn contains(address: &Address) -> bool {
        !Archive::split(&address.key).1.is_empty()
    }

    /// Returns the history of each cluster and shard at the address.
    pub fn find(address: &Address) -> io::Result<Vec<Self>> {
        let (client, (key, path)) =
            (Client::from_env(&address.bucket)?, Archive::split(&address.key));
        let root = Address { key: key.to_owned(), ..address.clone() };
        let found = Archive::find(&mut Bucket::new(client.clone(), root.clone()), path).map_err(
            |error| {
                let is_damage = matches!(error.cause, Cause::Damaged | Cause::Newer);
                io::Error::new(
                    if is_damage { ErrorKind::InvalidData } else { ErrorKind::Other },
                    error,
                )
            },
        )?;
        let outage = Arc::default();
        let new = |archive| Self {
            client: client.clone(),
            root: root.clone(),
            archive,
            outage: Arc::clone(&outage),
        };
        Ok(found.into_iter().map(new).collect())
    }

    pub fn address(&self) -> Address {
        self.root.join(self.archive.path())
    }

    pub const fn identity(&self) -> ClusterIdentity {
        self.archive.identity()
    }

    /// See [`Archive::complete_until`].
    pub const fn complete_until(&self) -> (u64, u64) {
        self.archive.complete_until()
    }

    /// See [`Archive::oldest_object`].
    pub fn oldest_object(&self) -> Option<String> {
        self.archive.oldest_object()
    }

    /// Returns why the store has failed a read, if it has. The archive must then be found again.
    pub fn outage(&self) -> Option<String> {
        self.outage.get().map(Error::to_string)
    }

    /// Reads every object, and describes each one that is missing or damaged.
    pub fn verify(&self) -> Vec<String> {
        self.archive.verify(&mut self.bucket()).iter().map(Error::to_string).collect()
    }

    pub fn open(&self) -> Result<S3Files, DiskError> {
        self.archive.open(self.bucket())
    }

    fn bucket(&self) -> Bucket {
        let outage = Some(Arc::clone(&self.outage));
        Bucket { outage, ..Bucket::new(self.client.clone(), self.root.clone()) }
    }
}

impl Bucket {
    pub(crate) const fn new(client: Client, root: Address) -> Self {
        Self { client, root, downloads: BTreeMap::new(), outage: None }
    }

    fn key(&self, name: &str) -> String {
        self.root.prefix() + name
    }

    fn failure(&self, name: &str, error: &io::Error) -> Error {
        failure(&self.root.join(name), error)
    }
}

pub(crate) fn failure(address: &Address, error: &io::Error) -> Error {
    let cause = match error.kind() {
        ErrorKind::PermissionDenied => Cause::Refused,
        ErrorKind::StorageFull => Cause::Full,
        ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::NotFound => Cause::Invalid,
        _ => Cause::Unreachable,
    };
    Error { cause, subject: address.to_string(), reason: error.to_string() }
}

impl Store for Bucket {
    fn list(&mut self, folder: &str) -> Result<Vec<String>, Error> {
        self.list_range(folder, "", "")
    }

    fn list_range(&mut self, folder: &str, start: &str, after: &str) -> Result<Vec<String>, Error> {
        let listing = self.client.list_range(&self.key(folder), start, after);
        let listing = listing.map_err(|error| self.failure(folder, &error))?;
        Ok(listing.objects.into_iter().map(|object| object.name).chain(listing.folders).collect())
    }

    fn get(&mut self, name: &str, size_max: usize) -> Result<Vec<u8>, Error> {
        if let Some(error) = self.outage.as_deref().and_then(OnceLock::get) {
            return Err(error.clone());
        }
        let ahead = self.downloads.remove(name).and_then(|download| download.join().ok());
        let outcome = ahead.unwrap_or_else(|| self.client.get(&self.key(name), size_max as u64));
        outcome.map_err(|error| match error.kind() {
            ErrorKind::NotFound => Error::missing(self, name),
            ErrorKind::FileTooLarge => {
                Error { cause: Cause::Damaged, ..self.failure(name, &error) }
            }
            _ => match &self.outage {
                Some(outage) => outage.get_or_init(|| self.failure(name, &error)).clone(),
                None => self.failure(name, &error),
            },
        })
    }

    fn read_ahead(&mut self, names: &[String], size_max: usize) {
        self.downloads.retain(|name, _| names.contains(name));
        for name in names {
            if !self.downloads.contains_key(name) {
                let (client, key) = (self.client.clone(), self.key(name));
                // Without a thread, `get` fetches the object itself.
                let download =
                    thread::Builder::new().spawn(move || client.get(&key, size_max as u64));
                self.downloads.extend(download.map(|download| (name.clone(), download)));
            }
        }
    }

    fn has(&mut self, name: &str) -> Result<bool, Error> {
        Ok(self.client.size(&self.key(name)).map_err(|error| self.failure(name, &error))?.is_some())
    }

    fn put(&mut self, name: &str, bytes: &[u8]) -> Result<(), Error> {
        self.client.put(&self.key(name), bytes).map_err(|error| self.failure(name, &error))
    }

    fn delete(&mut self, name: &str) -> Result<(), Error> {
        self.client.delete(&self.key(name)).map_err(|error| self.failure(name, &error))
    }

    fn address(&self, name: &str) -> String {
        self.root.join(name).to_string()
    }
}
