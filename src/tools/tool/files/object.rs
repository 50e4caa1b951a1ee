//! A file in S3. It passes through a temporary file, because an input is read twice and the header of a backup is
//! written last.

use std::{
    fs::File,
    io::{self, ErrorKind, Seek as _},
    path::Path,
};

use s3::{Address, Client, Download, Upload};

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

    pub fn exists(&self) -> Result<bool, Failure> {
        let key = &self.address.key;
        Ok(!key.is_empty()
            && self.client.size(key).map_err(|e| self.failure("read", &e))?.is_some())
    }

    /// Fails unless an object can be created under this name.
    pub fn check_free(&self) -> Result<(), Failure> {
        let address = &self.address;
        if address.key.is_empty() {
            Err(Failure::Refused(format!("{address} is a bucket; add a name for the file")))
        } else if self.exists()? {
            Err(Failure::Refused(format!("{address} exists; choose another name")))
        } else {
            Ok(())
        }
    }

    pub(super) fn download(&self) -> Result<Download, Failure> {
        Download::open(&self.client, &self.address.key).map_err(|e| self.failure("read", &e))
    }

    pub(super) fn upload(&self, mut file: &File) -> Result<(), Failure> {
        let mut upload = Upload::new(&self.client, &self.address.key);
        file.rewind()?;
        io::copy(&mut file, &mut upload).map_err(|e| self.failure("write", &e))?;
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
