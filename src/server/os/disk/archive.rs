//! The archive thread, which copies the data directory to another disk ([`log::archive`]).
//!
//! The thread shares no lock with the node while it uses a disk, and nothing waits for it, except a shutdown for a
//! moment. So an archive that fails or hangs only shows in the status. After a failure the thread tries again.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        mpsc::{self, Receiver, RecvTimeoutError, Sender, TryRecvError},
    },
    thread,
    time::{Duration, Instant, SystemTime},
};

use tracing::{info, warn};

use super::{
    directory::{Directory, unix_ms},
    log_thread::lock,
    mount,
    open_directory::AtPath,
    retention::{Retention, Trimmed},
};
use base::time::Millis;
use log::{
    DiskError, Home,
    archive::{Archiver, Stepped, folder_name},
};
use node::{ArchiveFailure, ArchiveState};

/// How often the thread looks for new frames.
const COPY_EVERY: Duration = Duration::from_millis(250);
/// The pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long a shutdown waits for the archive to get the end of the log.
const CLOSE_WAIT: Duration = Duration::from_secs(2);
/// An archive that lags this much is a problem, even if nothing has failed. Its disk hangs or is too slow.
const LAG_MAX: Millis = Millis(30_000);
/// Bytes that are copied between two syncs.
const SLICE: u64 = 8 * 1024 * 1024;

/// The event loop's handle to the archive thread. Dropping it ends the thread.
pub(super) struct ArchiveThread {
    close: Sender<()>,
    /// Disconnected when the thread has ended.
    ended: Receiver<()>,
    progress: Arc<Mutex<Progress>>,
}

#[derive(Clone, Copy, Debug)]
struct Progress {
    /// The archive has everything that was logged before this time, or else the thread was started then.
    current_at: Instant,
    failure: Option<ArchiveFailure>,
    /// Whether the node is known to be allowed to write there.
    is_allowed: bool,
}

impl ArchiveThread {
    /// Starts to copy the data directory into a subfolder of `root`.
    pub(super) fn start(
        data: &Directory,
        root: &Path,
        retention: Arc<Retention>,
    ) -> io::Result<Self> {
        let mut source = data.reader();
        let folder = root.join(folder_name(&mut source).map_err(io::Error::other)?);
        let progress = Progress { current_at: Instant::now(), failure: None, is_allowed: false };
        let progress = Arc::new(Mutex::new(progress));
        let ((close, closed), (running, ended)) = (mpsc::channel(), mpsc::channel());
        let shared = Arc::clone(&progress);
        let mut copier =
            Copier { source, folder, retention, progress: shared, attached: None, trimmed: None };
        thread::Builder::new().name("archive".to_owned()).spawn(move || {
            copier.run(&closed);
            drop((copier, running));
        })?;
        Ok(Self { close, ended, progress })
    }

    pub(super) fn allow(&self) {
        lock(&self.progress).is_allowed = true;
    }

    pub(super) fn state(&self) -> ArchiveState {
        let Progress { current_at, failure, .. } = *lock(&self.progress);
        ArchiveState {
            lag: Millis(current_at.elapsed().as_millis() as u64),
            lag_max: LAG_MAX,
            failure,
        }
    }

    /// Lets the thread copy the rest of the log, which must be closed.
    pub(super) fn close(self) {
        let closed_at = Instant::now();
        let _ = self.close.send(());
        let _ = self.ended.recv_timeout(CLOSE_WAIT);
        if lock(&self.progress).current_at < closed_at {
            warn!("the archive may lack the end of the log, which is copied at the next start");
        }
    }
}

struct Copier {
    source: Directory,
    folder: PathBuf,
    retention: Arc<Retention>,
    progress: Arc<Mutex<Progress>>,
    attached: Option<(Directory, Archiver)>,
    trimmed: Option<Trimmed>,
}

impl Copier {
    fn run(&mut self, closed: &Receiver<()>) {
        let mut pause = Duration::ZERO;
        loop {
            match closed.recv_timeout(pause) {
                Ok(()) => break,
                Err(RecvTimeoutError::Timeout) => pause = self.step(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
        while self.step().is_zero() && closed.try_recv() != Err(TryRecvError::Disconnected) {}
    }

    /// Copies a slice, and reports the outcome. Returns how long to pause.
    fn step(&mut self) -> Duration {
        let (began, stepped) = (Instant::now(), self.copy());
        let failure = stepped.as_ref().err().map(|error| match error {
            _ if error.full => ArchiveFailure::Full,
            _ if !self.has_root() => ArchiveFailure::Missing,
            _ if self.check_mount().is_err() => ArchiveFailure::Unmounted,
            _ => ArchiveFailure::Other,
        });
        let before = lock(&self.progress).failure;
        // A step that has copied nothing does not show that a failure has ended.
        if !matches!(stepped, Ok(Stepped::Detached)) {
            lock(&self.progress).failure = failure;
        }
        match stepped {
            Err(DiskError { action, file, reason, .. }) => {
                if before != failure {
                    warn!("can't {action} {file} for the archive: {reason}");
                }
                RETRY_PAUSE
            }
            Ok(Stepped::Detached) => {
                self.attached = None;
                COPY_EVERY
            }
            Ok(stepped @ (Stepped::Current { has_more } | Stepped::Behind { has_more })) => {
                if matches!(stepped, Stepped::Current { .. }) {
                    lock(&self.progress).current_at = began;
                }
                // The step may have completed a checkpoint, which makes files old.
                self.trimmed = self.trimmed.filter(|_| !has_more);
                if has_more { Duration::ZERO } else { COPY_EVERY }
            }
        }
    }

    fn copy(&mut self) -> Result<Stepped, DiskError> {
        if !lock(&self.progress).is_allowed {
            return self.check_root().map(|()| Stepped::Detached);
        }
        let is_in_place = |(archive, _): &(Directory, _)| archive.held().at_path() == AtPath::Same;
        let attached =
            self.attached.take().filter(is_in_place).map_or_else(|| self.attach(), Ok)?;
        let (archive, archiver) = self.attached.insert(attached);
        let stepped = archiver.step(&mut self.source, archive, SLICE)?;
        if stepped != Stepped::Detached && self.trimmed.is_none_or(|at| self.retention.is_due(at)) {
            let (trimmed, kept) = self.retention.trim_leaving(archive, 0);
            self.trimmed = Some(kept.map(|_| trimmed)?);
        }
        Ok(stepped)
    }

    /// Whether the directory that `--archive` names exists. It is never created, because its disk may not be mounted.
    fn has_root(&self) -> bool {
        self.folder.parent().is_some_and(Path::is_dir)
    }

    fn check_mount(&self) -> Result<(), String> {
        self.folder.parent().map_or(Ok(()), |root| mount::check(self.source.held(), root))
    }

    fn check_root(&self) -> Result<(), DiskError> {
        if !self.has_root() {
            return Err(self.error("open", "its parent is not an existing directory".to_owned()));
        }
        self.check_mount().map_err(|why| self.error("open", why))
    }

    fn error(&self, action: &'static str, reason: String) -> DiskError {
        DiskError { action, file: self.folder.display().to_string(), reason, full: false }
    }

    /// Opens the node's subfolder. If it has the log of another past, it is renamed, and a new one is begun.
    fn attach(&mut self) -> Result<(Directory, Archiver), DiskError> {
        self.check_root()?;
        if !self.folder.exists()
            && let Some(earlier) = self.folder_of_earlier_address()
        {
            self.folder = earlier;
        }
        for _ in 0..2 {
            let mut archive = Directory::own(&self.folder)?;
            if let Some(archiver) = Archiver::attach(&mut self.source, &mut archive)? {
                info!(folder = %self.folder.display(), "archiving the history");
                return Ok((archive, archiver));
            }
            let mut aside = self.folder.clone().into_os_string();
            aside.push(format!(".until-{}", unix_ms(SystemTime::now())));
            fs::rename(&self.folder, &aside).map_err(|e| self.error("rename", e.to_string()))?;
            warn!(
                "the archive has writes that this node's log lacks, so it was set aside as {}",
                aside.display()
            );
        }
        Err(self.error("open", "another process writes there".to_owned()))
    }

    /// Returns the subfolder that this data directory has had under another address. Without that, a node on port 0
    /// would leave a whole copy of its data behind at each start.
    fn folder_of_earlier_address(&mut self) -> Option<PathBuf> {
        // The name of a subfolder ends with the directory id. That is a time, which another node may have too.
        let id_of = |path: &Path| Some(path.to_str()?.rsplit_once('-')?.1.to_owned());
        let owner_of =
            |path: &Path| Some(Home::read(&mut Directory::open_read_only(path).ok()?)?.owner());
        let (id, owner) = (id_of(&self.folder), Home::read(&mut self.source)?.owner());
        let folders = fs::read_dir(self.folder.parent()?).ok()?.flatten().map(|entry| entry.path());
        folders.filter(|path| id_of(path) == id && owner_of(path) == Some(owner)).min()
    }
}
