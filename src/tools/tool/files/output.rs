//! An output that is either stdout, or a new file that gets its name only when it is complete and synced.
//!
//! The output contains keys or values, so only its owner may read it. That also applies to a file that stdout is
//! redirected to.

use std::{
    env,
    fs::{File, Permissions},
    io::{self, IsTerminal as _},
    os::{fd::AsFd as _, unix::fs::PermissionsExt as _},
    path::{Path, PathBuf},
};

use os::{PRIVATE_FILE_MODE, create_unnamed, link_unnamed};
use tempfile::TempPath;

use super::{input::STDIO, object::S3Object};
use crate::{
    failure::Failure,
    output::{escape_controls, warn},
};

pub struct OutputFile {
    pub file: File,
    /// `None` for standard output.
    pub path: Option<PathBuf>,
    /// The name to show in messages.
    pub name: String,
    /// The directory for temporary files.
    pub folder: PathBuf,
    /// The file's temporary name, on systems that can't create an unnamed file.
    temporary_name: Option<TempPath>,
    /// Where the complete file is uploaded to, if `path` is an S3 address.
    object: Option<S3Object>,
}

impl OutputFile {
    pub fn create(path: &Path) -> Result<Self, Failure> {
        if let Some(object) = S3Object::at(path)? {
            object.check_free()?;
            let (path, name) = (Some(path.to_owned()), object.address.to_string());
            return Ok(Self {
                path,
                name,
                object: Some(object),
                ..Self::temporary(&env::temp_dir())?
            });
        }
        if path == Path::new(STDIO) {
            if io::stdout().is_terminal() {
                let text = "standard output is a terminal; redirect it, or name a file";
                return Err(Failure::Refused(text.to_owned()));
            }
            let file = private_stdout()?;
            let name = "standard output".to_owned();
            return Ok(Self {
                file,
                path: None,
                name,
                folder: env::temp_dir(),
                temporary_name: None,
                object: None,
            });
        }
        let name = escape_controls(path.display());
        if path.symlink_metadata().is_ok() {
            return Err(Failure::Refused(format!("{name} exists; choose another name")));
        }
        let folder = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let folder = folder.unwrap_or_else(|| Path::new(".")).to_owned();
        let unnamed = create_unnamed(&folder, PRIVATE_FILE_MODE);
        let (file, temporary_name) = if let Some(file) = unnamed {
            (file, None)
        } else {
            let mut builder = tempfile::Builder::new();
            builder
                .prefix(".quorate-backup-")
                .permissions(Permissions::from_mode(PRIVATE_FILE_MODE));
            let made = builder.tempfile_in(&folder).map_err(|error| refusal(&name, &error))?;
            let (file, temporary_name) = made.into_parts();
            (file, Some(temporary_name))
        };
        Ok(Self { file, path: Some(path.to_owned()), name, folder, temporary_name, object: None })
    }

    /// Creates a file in `folder` that never gets a name.
    pub fn temporary(folder: &Path) -> Result<Self, Failure> {
        let name = format!("a temporary file in {}", escape_controls(folder.display()));
        let file = tempfile::tempfile_in(folder).map_err(|e| Failure::disk("create", &name, &e))?;
        Ok(Self {
            file,
            path: None,
            name,
            folder: folder.to_owned(),
            temporary_name: None,
            object: None,
        })
    }

    pub fn failure(&self, error: &io::Error) -> Failure {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Failure::Remote(format!("{} was closed before all was written", self.name));
        }
        Failure::disk("write", &self.name, error)
    }

    /// Syncs the file and gives it its final name. Fails if another file has taken that name meanwhile.
    pub fn publish(&mut self) -> Result<(), Failure> {
        if let Some(object) = &self.object {
            return object.upload(&self.file);
        }
        if self.file.metadata()?.is_file() {
            self.file.sync_all().map_err(|error| self.failure(&error))?;
        }
        let Some(path) = &self.path else { return Ok(()) };
        let named = match self.temporary_name.take() {
            Some(temporary_name) => temporary_name.persist_noclobber(path).map_err(io::Error::from),
            None => link_unnamed(&self.file, path),
        };
        named.map_err(|error| refusal(&self.name, &error))?;
        Ok(File::open(&self.folder)?.sync_all()?)
    }
}

/// Returns standard output. If that is a regular file, only its owner may read it from now on.
pub fn private_stdout() -> io::Result<File> {
    let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    if file.metadata()?.is_file()
        && let Err(error) = file.set_permissions(Permissions::from_mode(PRIVATE_FILE_MODE))
    {
        warn(format_args!("can't make the output readable for its owner only: {error}"));
    }
    Ok(file)
}

fn refusal(name: &str, error: &io::Error) -> Failure {
    Failure::Refused(format!("can't write {name}: {error}"))
}
