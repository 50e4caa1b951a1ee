//! Chooses and claims the data directory, which is usually inside Redis' `dir`.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use migration::RedisFiles;
use tool::Failure;

use super::record::Record;

pub(super) const DIRECTORY_PREFIX: &str = "quorate-data";
/// The file that a running server has locked. It holds that server's port.
const CLAIM: &str = ".redis-server";
/// How long a server may take to write its port, once it has the lock.
const CLAIM_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Storage {
    pub(super) path: PathBuf,
    /// False if the setting `data` has chosen the directory.
    pub(super) is_in_dir: bool,
    /// `None` before it is read, and once the dumps have it.
    pub(super) record: Option<Record>,
    _claim: File,
}

impl Storage {
    /// Whether an earlier server with these settings has left a data directory.
    pub(super) fn exists(files: &RedisFiles, port: u16) -> bool {
        paths(files, port).iter().any(|path| has_data(path))
    }

    /// As with dump.rdb, the data stays when the port changes. But Redis servers can share a `dir`, so one that finds
    /// the directory in use on another port gets its own, and keeps that.
    pub(super) fn in_dir(
        files: &RedisFiles,
        port: u16,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Failure> {
        let [usual, of_port] = paths(files, port);
        if of_port.exists() {
            return Self::at(of_port, port);
        }
        let failure = match Self::claim(&usual, port) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => unusable(&usual, &error),
            claimed => return claimed.map_err(|error| unusable(&usual, &error)),
        };
        thread::sleep(CLAIM_PAUSE);
        let other =
            fs::read_to_string(usual.join(CLAIM)).ok().and_then(|it| it.parse::<u16>().ok());
        let Some(other) = other.filter(|other| *other != port) else { return Err(failure) };
        warnings.push(format!(
            "the server on port {other} uses {}, so this one keeps its data in {}",
            usual.display(),
            of_port.display()
        ));
        Self::at(of_port, port)
    }

    pub(super) fn at(path: PathBuf, port: u16) -> Result<Self, Failure> {
        Self::claim(&path, port).map_err(|error| unusable(&path, &error))
    }

    fn claim(path: &Path, port: u16) -> io::Result<Self> {
        os::create_data_directory(path)?;
        let mut claim = File::options().create(true).append(true).open(path.join(CLAIM))?;
        claim.try_lock()?;
        claim.set_len(0)?;
        // The server must also start on a full disk.
        let _ = claim.write_all(port.to_string().as_bytes());
        Ok(Self { path: path.to_owned(), is_in_dir: true, record: None, _claim: claim })
    }
}

/// Whether a node has used this directory, or an import has completed it.
pub(super) fn has_data(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| is_data(&entry.file_name().to_string_lossy())),
        // The node will report why it can't be read.
        Err(_) => path.exists(),
    }
}

pub(super) fn is_of_second_server(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.trim_end_matches(|c: char| c.is_ascii_digit()).ends_with("-port-")
}

pub(super) fn is_data(name: &str) -> bool {
    name == "identity" || name.starts_with("checkpoint-") || name.starts_with("log-")
}

/// Returns the usual data directory, and the one for a second server.
pub(super) fn paths(files: &RedisFiles, port: u16) -> [PathBuf; 2] {
    let mut name = match files.snapshot.trim_end_matches(".rdb") {
        "dump" => DIRECTORY_PREFIX.to_owned(),
        other => format!("{DIRECTORY_PREFIX}-{other}"),
    };
    if files.append_file != "appendonly.aof" {
        name = format!("{name}-aof-{}", files.append_file);
    }
    if files.append_dir != "appendonlydir" {
        name = format!("{name}-in-{}", files.append_dir);
    }
    [files.dir.join(&name), files.dir.join(format!("{name}-port-{port}"))]
}

fn unusable(path: &Path, error: &io::Error) -> Failure {
    let path = path.display();
    Failure::Refused(match error.kind() {
        io::ErrorKind::WouldBlock => {
            format!("another server uses {path}; stop it, or choose another dir")
        }
        _ => format!("can't keep the data in {path}: {error}"),
    })
}
