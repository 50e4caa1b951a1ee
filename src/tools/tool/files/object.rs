//! A file in S3. It passes through a temporary file, because an input is read twice and the header of a backup is
//! written last.

use std::{
    fs::File,
    io::{self, ErrorKind},
    path::Path,
};

use s3::{Address, Client, Download, Listing, Upload};

use crate::failure::Failure;

pub struct S3Object {
    pub address: Address,
    client: Client,
}

impl S3Object {
    /// Returns `None` if the argument is a path rather than an S3 address.
    pub fn at(path: &Path) -> Result<Option<Self>, Failure> {
        if !Address::is_s3(path) {
            return Ok(None);
        }
        let address = Address::parse(path).map_err(Failure::Refused)?;
        let client = Client::from_env(&address.bucket).map_err(Failure::refused)?;
        Ok(Some(Self { address, client }))
    }

    /// Whether the address names an object, rather than a prefix or nothing.
    pub fn exists(&self) -> Result<bool, Failure> {
        if self.address.key.is_empty() {
            return Ok(false);
        }
        let is_prefix =
            || self.client.list(&self.address.prefix()).is_ok_and(|it| it != Listing::default());
        match self.client.size(&self.address.key) {
            Ok(size) => Ok(size.is_some()),
            // A login for `main/*` may not ask for `main` itself.
            Err(error) if error.kind() == ErrorKind::PermissionDenied && is_prefix() => Ok(false),
            Err(error) => Err(self.failure("read", &error)),
        }
    }

    /// Fails unless an object can be created under this name.
    pub fn check_free(&self) -> Result<(), Failure> {
        let address = &self.address;
        if address.key.is_empty() {
            Err(Failure::Refused(format!("{address} is a bucket; add a name for the file")))
        } else if self.client.size(&address.key).map_err(|e| self.failure("read", &e))?.is_some() {
            Err(Failure::Refused(format!("{address} exists; choose another name")))
        } else {
            Ok(())
        }
    }

    pub(super) fn download(&self) -> Result<Download, Failure> {
        Download::open(&self.client, &self.address.key).map_err(|e| self.failure("read", &e))
    }

    pub(super) fn upload(&self, file: &File) -> Result<(), Failure> {
        let upload = Upload::begin(&self.client, &self.address.key, file);
        let upload = upload.map_err(|e| self.failure("write", &e))?;
        self.check_free()?;
        upload.finish().map_err(|e| self.failure("write", &e))
    }

    pub fn failure(&self, action: &str, error: &io::Error) -> Failure {
        let text = format!("can't {action} {}: {error}", self.address);
        if error.kind() == ErrorKind::NotFound {
            Failure::Refused(text)
        } else {
            Failure::Remote(text)
        }
    }
}
