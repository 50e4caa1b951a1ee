//! A file that is read twice: to check it, and to use it. What comes from a pipe is kept in a temporary file.

use std::{
    env,
    fs::File,
    io::{self, ErrorKind, IsTerminal as _, Read, Seek as _, Write as _},
    os::unix::fs::FileTypeExt as _,
    path::{Path, PathBuf},
};

use super::{
    failure::Failure,
    output::{plain, size},
    progress::Progress,
};

/// The name of standard input and output.
pub(super) const STANDARD: &str = "-";
/// Bytes that tell the kind of a file.
const START_SIZE: u64 = 8;
/// Bytes copied between two reports of progress.
const STEP_SIZE: u64 = 1024 * 1024;

#[derive(Debug)]
pub(super) struct InputFile {
    file: File,
    /// None for a pipe.
    pub(super) path: Option<PathBuf>,
    /// For people.
    pub(super) name: String,
    pub(super) size: u64,
    /// Its first bytes.
    pub(super) start: Vec<u8>,
}

impl InputFile {
    /// Opens a file that begins with one of `magics`. Of any other it says that it is no `kind`, and gives `advice`.
    pub(super) fn open(
        path: &Path,
        magics: &[&[u8]],
        kind: &str,
        advice: &str,
    ) -> Result<Self, Failure> {
        let standard = path == Path::new(STANDARD);
        let name = if standard { "standard input".to_owned() } else { plain(path.display()) };
        let cant = |error| Failure::Refused(format!("can't open {name}: {error}"));
        let file = if standard { None } else { Some(File::open(path).map_err(cant)?) };
        let sort = file.as_ref().map(File::metadata).transpose()?.map(|about| about.file_type());
        if sort.map_or_else(|| io::stdin().is_terminal(), |sort| !sort.is_file() && !sort.is_fifo())
        {
            return Err(Failure::Refused(format!(
                "{name} is no {kind}: it is not a file; {advice}"
            )));
        }
        let mut bytes: Box<dyn Read> = match &file {
            Some(file) => Box::new(file.try_clone()?),
            None => Box::new(io::stdin()),
        };
        let mut start = Vec::new();
        bytes.by_ref().take(START_SIZE).read_to_end(&mut start).map_err(cant)?;
        if !magics.iter().any(|magic| start.starts_with(magic)) {
            return Err(Failure::Refused(format!("{name} is no {kind}; {advice}")));
        }
        let (file, path) = match file.filter(|_| sort.is_some_and(|sort| sort.is_file())) {
            Some(file) => (file, Some(path.to_owned())),
            None => {
                let failed = |e| Failure::disk("keep the input in", env::temp_dir().display(), &e);
                (spool(&start, bytes).map_err(failed)?, None)
            }
        };
        Ok(Self { size: file.metadata()?.len(), file, path, name, start })
    }

    pub(super) fn rewound(&self) -> io::Result<&File> {
        (&self.file).rewind()?;
        Ok(&self.file)
    }

    /// The failure for an error of a reader.
    pub(super) fn failure(&self, error: &io::Error) -> Failure {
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
