//! The thread that uploads the history to S3 (the crate [`archive`]).
//!
//! The thread holds no lock while it uses the network or the disk, and nothing waits for it, except a shutdown for a
//! moment. So a store that fails or hangs only shows in the status.

use std::{
    env, io,
    sync::{
        Arc, Mutex,
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    thread,
    time::{Duration, Instant},
};

use tracing::{info, warn};

use super::{directory::Directory, log_thread::lock};
use crate::{
    bucket::{Bucket, failure},
    process::clock::Clock,
};
use archive::{Cause, Limits, Status, Uploader, View, Watcher};
use base::time::{Millis, Now};
use node::{ArchiveFailure, ArchiveState, Node};
use s3::{Address, Client, Retries};

/// The pause between two steps that find nothing to do.
const STEP_PAUSE: Duration = Duration::from_millis(100);
/// How long a shutdown waits for the upload of the end of the log.
const CLOSE_WAIT: Duration = Duration::from_secs(3);
/// The shortest time between two checkpoints that the uploader asks for.
const CHECKPOINT_PAUSE: Duration = Duration::from_secs(60);
/// The uploader repeats failed steps itself. The second attempt hides a connection that the server has closed.
const RETRIES: Retries = Retries { attempts: 2, timeout: Duration::from_secs(15) };

/// The event loop's handle to the thread. Dropping it ends the thread.
pub(crate) struct UploadThread {
    watcher: Watcher,
    lag_max: Millis,
    shared: Arc<Mutex<Shared>>,
    /// When the node was last asked for a checkpoint.
    suggested_at: Option<Instant>,
    close: Sender<()>,
    /// Gets a message if the thread ends with nothing left to upload.
    flushed: Receiver<()>,
}

struct Shared {
    view: View,
    status: Status,
    /// When the step began that returned `status`.
    stepped_at: Instant,
}

struct Worker {
    source: Directory,
    root: Address,
    limits: Limits,
    clock: Clock,
    shared: Arc<Mutex<Shared>>,
    closed: Receiver<()>,
}

impl UploadThread {
    pub(super) fn start(
        data: &Directory,
        root: Address,
        interval: Millis,
        clock: Clock,
    ) -> io::Result<Self> {
        let limits = Limits::new(interval);
        let source = data.reader();
        let shared =
            Shared { view: View::default(), status: Status::default(), stepped_at: Instant::now() };
        let shared = Arc::new(Mutex::new(shared));
        let ((close, closed), (done, flushed)) = (mpsc::channel(), mpsc::channel());
        let worker = Worker { source, root, limits, clock, shared: Arc::clone(&shared), closed };
        thread::Builder::new().name("archive".to_owned()).spawn(move || worker.run(&done))?;
        let (watcher, lag_max) = (Watcher::default(), limits.lag_max());
        Ok(Self { watcher, lag_max, shared, suggested_at: None, close, flushed })
    }

    /// Tells the thread of the node's state, and the node of the thread's wish for a checkpoint.
    pub(crate) fn watch(&mut self, node: &mut Node, now: Now) {
        let mut shared = lock(&self.shared);
        shared.view = self.watcher.watch(node, now);
        let is_wanted = shared.status.wants_checkpoint
            && shared.status.failure.as_ref().is_none_or(|it| it.cause == Cause::Source);
        if is_wanted && self.suggested_at.is_none_or(|at| at.elapsed() >= CHECKPOINT_PAUSE) {
            self.suggested_at = Some(Instant::now());
            node.suggest_checkpoint();
        }
    }

    pub(super) fn state(&self) -> ArchiveState {
        let Shared { status, stepped_at, .. } = &*lock(&self.shared);
        let lag = Millis(status.lag.0 + stepped_at.elapsed().as_millis() as u64);
        let failure = status.failure.as_ref().map(|error| match error.cause {
            Cause::Damaged => ArchiveFailure::S3Damaged,
            Cause::Full => ArchiveFailure::S3Full,
            Cause::Invalid => ArchiveFailure::S3Invalid,
            Cause::Newer | Cause::Source => ArchiveFailure::Other,
            Cause::Refused => ArchiveFailure::S3Refused,
            Cause::Unreachable => ArchiveFailure::S3Unreachable,
        });
        let slow = (lag >= self.lag_max).then_some(ArchiveFailure::S3Slow);
        ArchiveState { lag, lag_max: self.lag_max, failure: failure.or(slow) }
    }

    /// Lets the thread upload the rest of the log, which must be closed.
    pub(super) fn close(self) {
        let _ = self.close.send(());
        if self.flushed.recv_timeout(CLOSE_WAIT).is_err() {
            warn!("the archive may lack the end of the log, which the next leader uploads");
        }
    }
}

impl Worker {
    fn run(mut self, flushed: &Sender<()>) {
        let mut bucket = match Client::new(&self.root.bucket, &|name| env::var(name).ok(), RETRIES)
        {
            Ok(client) => Bucket::new(client, self.root.clone()),
            Err(error) => {
                let failure = Some(failure(&self.root, &error));
                return self.report(&Status { failure, ..Status::default() }, Instant::now());
            }
        };
        let (mut uploader, mut is_closing) = (Uploader::new(self.limits, self.clock.mono()), false);
        loop {
            let (began, view) = (Instant::now(), lock(&self.shared).view);
            let status =
                uploader.step(self.clock.now(), &view, is_closing, &mut self.source, &mut bucket);
            self.report(status, began);
            if is_closing && !status.has_more {
                if !status.is_behind {
                    let _ = flushed.send(());
                }
                return;
            }
            match self.closed.recv_timeout(if status.has_more {
                Duration::ZERO
            } else {
                STEP_PAUSE
            }) {
                Ok(()) => is_closing = true,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn report(&self, status: &Status, stepped_at: Instant) {
        let mut shared = lock(&self.shared);
        shared.stepped_at = stepped_at;
        let before =
            std::mem::replace(&mut shared.status, status.clone()).failure.map(|it| it.cause);
        drop(shared);
        match &status.failure {
            Some(error) if before != Some(error.cause) => {
                warn!("the archive has a problem: {error}")
            }
            None if before.is_some() => info!("the archive works again"),
            _ => {}
        }
    }
}
