//! An output that is either stdout, or a new file that gets its name only when it is complete and synced.
//!
//! The output contains keys or values, so only its owner may read it. That also applies to a file that stdout is
//! redirected to.

use std::{
    env,
    fs::{File, Permissions},
    io::{self, IsTerminal as _},
    os::{
        fd::{AsFd as _, AsRawFd as _},
        unix::fs::PermissionsExt as _,
    },
    path::{Path, PathBuf},
};

use os::PRIVATE_FILE_MODE;
use rustix::fs::{AtFlags, CWD, linkat};
use tempfile::TempPath;

use super::input::STANDARD;
use crate::cli::{
    failure::Failure,
    output::{plain, warn},
};

pub(crate) struct OutputFile {
    pub(crate) file: File,
    /// `None` for standard output.
    pub(crate) path: Option<PathBuf>,
    /// The name to show in messages.
    pub(crate) name: String,
    /// The directory for temporary files.
    pub(crate) folder: PathBuf,
    /// The file's temporary name, on systems that can't create an unnamed file.
    hidden: Option<TempPath>,
}

impl OutputFile {
    pub(crate) fn create(path: &Path) -> Result<Self, Failure> {
        if path == Path::new(STANDARD) {
            if io::stdout().is_terminal() {
                let text = "standard output is a terminal; redirect it, or name a file";
                return Err(Failure::Refused(text.to_owned()));
            }
            let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
            if file.metadata()?.is_file()
                && let Err(error) = file.set_permissions(Permissions::from_mode(PRIVATE_FILE_MODE))
            {
                warn(format_args!("can't make the output readable for its owner only: {error}"));
            }
            let name = "standard output".to_owned();
            return Ok(Self { file, path: None, name, folder: env::temp_dir(), hidden: None });
        }
        let name = plain(path.display());
        if path.symlink_metadata().is_ok() {
            return Err(Failure::Refused(format!("{name} exists; choose another name")));
        }
        let folder = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let folder = folder.unwrap_or_else(|| Path::new(".")).to_owned();
        let (file, hidden) = if let Some(file) = unnamed(&folder) {
            (file, None)
        } else {
            let mut builder = tempfile::Builder::new();
            builder
                .prefix(".quorate-backup-")
                .permissions(Permissions::from_mode(PRIVATE_FILE_MODE));
            let made = builder.tempfile_in(&folder).map_err(|error| refusal(&name, &error))?;
            let (file, hidden) = made.into_parts();
            (file, Some(hidden))
        };
        Ok(Self { file, path: Some(path.to_owned()), name, folder, hidden })
    }

    pub(crate) fn failure(&self, error: &io::Error) -> Failure {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Failure::Remote(format!("{} was closed before all was written", self.name));
        }
        Failure::disk("write", &self.name, error)
    }

    /// Syncs the file and gives it its final name. Fails if another file has taken that name meanwhile.
    pub(crate) fn publish(&mut self) -> Result<(), Failure> {
        if self.file.metadata()?.is_file() {
            self.file.sync_all().map_err(|error| self.failure(&error))?;
        }
        let Some(path) = &self.path else { return Ok(()) };
        let named = match self.hidden.take() {
            Some(hidden) => hidden.persist_noclobber(path).map_err(io::Error::from),
            None => linkat(CWD, handle(&self.file), CWD, path, AtFlags::SYMLINK_FOLLOW)
                .map_err(io::Error::from),
        };
        named.map_err(|error| refusal(&self.name, &error))?;
        Ok(File::open(&self.folder)?.sync_all()?)
    }
}

fn refusal(name: &str, error: &io::Error) -> Failure {
    Failure::Refused(format!("can't write {name}: {error}"))
}

fn handle(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Creates an unnamed file (`O_TMPFILE`), which leaves nothing behind if the process is killed.
#[cfg(target_os = "linux")]
fn unnamed(folder: &Path) -> Option<File> {
    use rustix::fs::{OFlags, open};
    let file =
        open(folder, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, PRIVATE_FILE_MODE.into());
    file.ok().map(File::from).filter(|file| handle(file).exists())
}

#[cfg(not(target_os = "linux"))]
fn unnamed(_folder: &Path) -> Option<File> {
    None
}
