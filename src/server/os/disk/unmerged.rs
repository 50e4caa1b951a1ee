//! The file in which a node saves the writes that it discards after a long absence.
//!
//! The file contains commands in RESP, so that an operator can read them and send them again. The node only appends to
//! it, and never reads or removes it.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use log::DiskError;

#[derive(Debug)]
pub(super) struct UnmergedFile {
    directory: PathBuf,
    /// The file that this process created. A file left by an earlier process is not reused, because it may end in a
    /// partial command.
    path: Option<PathBuf>,
}

impl UnmergedFile {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), path: None }
    }

    /// Appends commands, and waits until they are durable.
    pub(super) fn append(&mut self, commands: &[u8]) -> Result<(), DiskError> {
        let written = self.open().and_then(|mut file| {
            file.write_all(commands)?;
            file.sync_data()
        });
        written.map_err(|error| DiskError {
            action: "save unmerged writes in",
            file: self.directory.display().to_string(),
            reason: error.to_string(),
            full: error.kind() == io::ErrorKind::StorageFull,
        })
    }

    /// Opens the file for appending. Creates a new one if there is none yet, or if the operator has removed it.
    fn open(&mut self) -> io::Result<File> {
        if let Some(Ok(file)) = self.path.as_ref().map(|p| OpenOptions::new().append(true).open(p))
        {
            return Ok(file);
        }
        let mut paths = (1..u32::MAX).map(|n| self.directory.join(format!("unmerged-{n}.resp")));
        let path = paths.find(|path| !path.exists()).ok_or(io::ErrorKind::AlreadyExists)?;
        let file = OpenOptions::new().append(true).create_new(true).mode(0o600).open(&path)?;
        File::open(&self.directory)?.sync_all()?;
        tracing::warn!(
            "this node has old writes of databases 1 or 2 that the other members have deleted or never \
             had. They are removed here and saved in {0}. To restore them, overwriting newer values: \
             redis-cli -p PORT --pipe < {0}",
            path.display()
        );
        self.path = Some(path);
        Ok(file)
    }
}
