//! The file in which a node saves the writes that it discards after a long absence.
//!
//! The file contains commands in RESP, so that an operator can read them and send them again. The node only appends to
//! it, and never reads or removes it.

use std::{
    fs::File,
    io::{self, Write as _},
};

use rustix::fs::OFlags;

use super::open_directory::OpenDirectory;
use log::DiskError;

#[derive(Debug)]
pub(super) struct UnmergedFile {
    directory: OpenDirectory,
    /// The file that this process created. A file left by an earlier process is not reused, because it may end in a
    /// partial command.
    name: Option<String>,
}

impl UnmergedFile {
    pub(super) const fn new(directory: OpenDirectory) -> Self {
        Self { directory, name: None }
    }

    /// Appends commands, and waits until they are durable.
    pub(super) fn append(&mut self, commands: &[u8]) -> Result<(), DiskError> {
        let written = self.open().and_then(|mut file| {
            file.write_all(commands)?;
            file.sync_data()
        });
        written.map_err(|error| DiskError {
            action: "save unmerged writes in",
            file: self.directory.path().display().to_string(),
            reason: error.to_string(),
            full: error.kind() == io::ErrorKind::StorageFull,
        })
    }

    /// Opens the file for appending. Creates a new one if there is none yet, or if the operator has removed it.
    fn open(&mut self) -> io::Result<File> {
        let (directory, appends) = (&self.directory, OFlags::WRONLY | OFlags::APPEND);
        if let Some(Ok(file)) = self.name.as_ref().map(|name| directory.open(name, appends)) {
            return Ok(file);
        }
        let mut names = (1..u32::MAX).map(|n| format!("unmerged-{n}.resp"));
        let name = names.find(|name| directory.stat(name).is_err());
        let name = name.ok_or(io::ErrorKind::AlreadyExists)?;
        let file = directory.open(&name, appends | OFlags::CREATE | OFlags::EXCL)?;
        directory.sync()?;
        tracing::warn!(
            "this node has old writes to the levels that the other members have deleted or never \
             had. They are removed here and saved in {0}. To restore them, overwriting newer values: \
             redis-cli -p PORT --pipe < {0}",
            directory.path().join(&name).display()
        );
        self.name = Some(name);
        Ok(file)
    }
}
