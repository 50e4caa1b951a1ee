//! An input file that is read twice: once to check it, and once to use it. Input from a pipe is stored in a temporary
//! file.

use std::{
    env,
    fs::File,
    io::{self, ErrorKind, IsTerminal as _, Read, Seek as _, Write as _},
    os::unix::fs::FileTypeExt as _,
    path::{Path, PathBuf},
};

use super::object::S3Object;
use crate::{
    failure::Failure,
    output::{escape_controls, size},
    progress::Progress,
};

/// The file name that stands for standard input or output.
pub const STDIO: &str = "-";
/// Number of leading bytes that identify the type of a file.
const START_SIZE: u64 = 8;
/// Number of bytes copied between two progress updates.
const STEP_SIZE: u64 = 1024 * 1024;

#[derive(Debug)]
pub struct InputFile {
    file: File,
    /// `None` if the input came from a pipe, standard input or S3.
    pub path: Option<PathBuf>,
    /// The name to show in messages.
    pub name: String,
    pub size: u64,
    /// The first bytes of the file.
    pub start: Vec<u8>,
}

impl InputFile {
    /// Opens a file that begins with one of `magics`. For any other file, the error says that it is not `kind`, and
    /// adds `advice`.
    pub fn open(path: &Path, magics: &[&[u8]], kind: &str, advice: &str) -> Result<Self, Failure> {
        if let Some(object) = S3Object::at(path)? {
            let (mut bytes, mut start) = (object.download()?, Vec::new());
            let failed = |error| object.failure("download", &error);
            bytes.by_ref().take(START_SIZE).read_to_end(&mut start).map_err(failed)?;
            let name = object.address.to_string();
            if !magics.iter().any(|magic| start.starts_with(magic)) {
                return Err(Failure::Refused(format!("{name} is not {kind}; {advice}")));
            }
            return Ok(Self::temporary(spool(&start, bytes).map_err(failed)?, name)?);
        }
        let is_stdin = path == Path::new(STDIO);
        let name =
            if is_stdin { "standard input".to_owned() } else { escape_controls(path.display()) };
        let open_failed = |error| Failure::Refused(format!("can't open {name}: {error}"));
        let file = if is_stdin { None } else { Some(File::open(path).map_err(open_failed)?) };
        let file_type =
            file.as_ref().map(File::metadata).transpose()?.map(|metadata| metadata.file_type());
        if file_type.map_or_else(
            || io::stdin().is_terminal(),
            |file_type| !file_type.is_file() && !file_type.is_fifo(),
        ) {
            return Err(Failure::Refused(format!(
                "{name} is not {kind}: it is not a file; {advice}"
            )));
        }
        let mut bytes: Box<dyn Read> = match &file {
            Some(file) => Box::new(file.try_clone()?),
            None => Box::new(io::stdin()),
        };
        let mut start = Vec::new();
        bytes.by_ref().take(START_SIZE).read_to_end(&mut start).map_err(open_failed)?;
        if !magics.iter().any(|magic| start.starts_with(magic)) {
            return Err(Failure::Refused(format!("{name} is not {kind}; {advice}")));
        }
        let (file, path) = match file
            .filter(|_| file_type.is_some_and(|file_type| file_type.is_file()))
        {
            Some(file) => (file, Some(path.to_owned())),
            None => {
                let failed = |e| Failure::disk("keep the input in", env::temp_dir().display(), &e);
                (spool(&start, bytes).map_err(failed)?, None)
            }
        };
        Ok(Self { size: file.metadata()?.len(), file, path, name, start })
    }

    /// Wraps a temporary file, which messages call `name`.
    pub fn temporary(mut file: File, name: String) -> io::Result<Self> {
        let mut start = Vec::new();
        file.rewind()?;
        (&file).take(START_SIZE).read_to_end(&mut start)?;
        Ok(Self { size: file.metadata()?.len(), file, path: None, name, start })
    }

    pub fn rewound(&self) -> io::Result<&File> {
        (&self.file).rewind()?;
        Ok(&self.file)
    }

    /// Converts an error from reading the file into a failure. Invalid data is a refusal, anything else a disk error.
    pub fn failure(&self, error: &io::Error) -> Failure {
        match error.kind() {
            ErrorKind::InvalidData => Failure::Refused(format!("{}, {error}", self.name)),
            _ => Failure::disk("read", &self.name, error),
        }
    }
}

fn spool(start: &[u8], mut rest: impl Read) -> io::Result<File> {
    let (mut file, mut progress) = (tempfile::tempfile()?, Progress::new("receiving"));
    file.write_all(start)?;
    while io::copy(&mut rest.by_ref().take(STEP_SIZE), &mut file)? > 0 {
        let received = file.stream_position()?;
        progress.show(received, 0, || size(received));
    }
    Ok(file)
}
