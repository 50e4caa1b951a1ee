//! Chooses the data directory: one inside Redis' `dir`, or a temporary one for a server that keeps nothing.

use std::{
    env,
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use migration::RedisFiles;
use os::PRIVATE_DIR_MODE;
use tempfile::TempDir;
use tool::Failure;

/// The file that a running server has locked. It holds that server's port.
const CLAIM: &str = ".redis-server";
/// How long a server may take to write its port, once it has the lock.
const CLAIM_PAUSE: Duration = Duration::from_millis(100);
const TEMPORARY_PREFIX: &str = "quorate-redis-server-";
/// Maximum number of entries that are examined in search of directories that killed servers have left.
const CLEANUP_ENTRIES_MAX: usize = 10_000;

pub(super) struct Storage {
    pub(super) path: PathBuf,
    /// Removes the directory when it is dropped.
    temporary: Option<TempDir>,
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

    /// The later places are for containers with a read-only root.
    pub(super) fn temporary(dir: &Path, port: u16) -> Result<Self, Failure> {
        let create = |parent: PathBuf| {
            let private = Permissions::from_mode(PRIVATE_DIR_MODE);
            let folder = tempfile::Builder::new()
                .prefix(TEMPORARY_PREFIX)
                .permissions(private)
                .tempdir_in(&parent)?;
            let claimed = Self::claim(folder.path(), port)?;
            thread::Builder::new()
                .name("cleanup".to_owned())
                .spawn(move || remove_abandoned(&parent))?;
            io::Result::Ok(Self { temporary: Some(folder), ..claimed })
        };
        create(env::temp_dir()).or_else(|error| {
            let other = create(dir.join(".")).or_else(|_| create("/dev/shm".into()));
            other.map_err(|_| unusable(&env::temp_dir(), &error))
        })
    }

    pub(super) const fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }

    fn claim(path: &Path, port: u16) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(PRIVATE_DIR_MODE).create(path)?;
        let mut claim = File::options().create(true).append(true).open(path.join(CLAIM))?;
        claim.try_lock()?;
        claim.set_len(0)?;
        // The server must also start on a full disk.
        let _ = claim.write_all(port.to_string().as_bytes());
        Ok(Self { path: path.to_owned(), temporary: None, _claim: claim })
    }
}

/// Whether a node has used this directory, or an import has completed it.
pub(super) fn has_data(path: &Path) -> bool {
    let is_data = |name: &str| {
        name == "identity" || name.starts_with("checkpoint-") || name.starts_with("log-")
    };
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| is_data(&entry.file_name().to_string_lossy())),
        // The node will report why it can't be read.
        Err(_) => path.exists(),
    }
}

/// Returns the usual data directory, and the one for a second server.
fn paths(files: &RedisFiles, port: u16) -> [PathBuf; 2] {
    let mut name = match files.snapshot.trim_end_matches(".rdb") {
        "dump" => "quorate-data".to_owned(),
        other => format!("quorate-data-{other}"),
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

/// Removes the temporary directories of this user's servers that were killed.
fn remove_abandoned(parent: &Path) {
    let user = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten().take(CLEANUP_ENTRIES_MAX) {
        if entry.file_name().to_string_lossy().starts_with(TEMPORARY_PREFIX)
            && entry.metadata().is_ok_and(|it| it.is_dir() && it.uid() == user)
            && let Ok(claim) = File::open(entry.path().join(CLAIM))
            // An empty claim is about to be locked.
            && claim.metadata().is_ok_and(|it| it.len() > 0)
            && claim.try_lock().is_ok()
        {
            // The next start tries again.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}
