//! What a node needs to know about its archive before it writes there. The crate that reads archives depends on this
//! one, so the program passes it in.
//!
//! A drill may run with the settings of production. So the threads that write to the archive wait until the reader has
//! admitted the node's cluster.

use std::{
    fmt,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use tracing::warn;

use super::waiting::Waiting;
use base::members::ClusterIdentity;
use node::{ArchiveFailure, Measured, Node};

/// How long a node that stops right after its start waits for the archive to be read, and how often it looks.
const STOP_WAIT: Duration = Duration::from_secs(1);
const STOP_PAUSE: Duration = Duration::from_millis(10);

pub trait ArchiveReader: fmt::Debug + Send + Sync {
    /// Restores the data directory if that is wanted and needed. Called before the directory is opened, while clients
    /// get LOADING. Returns whether all data in the directory, if any, have just been restored.
    fn prepare_directory(&self, waiting: &Waiting) -> Result<bool, String>;

    /// Returns the oldest cluster that has data in the archive, once that is known. It must not block.
    fn oldest_cluster(&self) -> Option<ClusterIdentity>;

    /// Decides whether the node may write to the archive. It must not block.
    fn admit(&self, node: &Node) -> Admission;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    Granted,
    /// The archive belongs to another cluster, which the text names. The node may still become a shard of that one.
    Refused(String),
    /// The archive has not been read yet, or the node's cluster has not formed.
    Undecided,
}

/// Keeps a node from writing to the archive of another cluster.
pub(crate) struct ArchiveGuard {
    reader: Arc<dyn ArchiveReader>,
    /// Once it is granted, it stays so.
    admission: Admission,
}

impl ArchiveGuard {
    pub(crate) const fn new(reader: Arc<dyn ArchiveReader>) -> Self {
        Self { reader, admission: Admission::Undecided }
    }

    fn is_granted(&self) -> bool {
        self.admission == Admission::Granted
    }

    /// Returns whether the node may write to the archive, and logs a new refusal.
    pub(crate) fn admits(&mut self, node: &Node) -> bool {
        if !self.is_granted() {
            let admission = self.reader.admit(node);
            if let Admission::Refused(why) = &admission
                && admission != self.admission
            {
                warn!("{why}");
            }
            self.admission = admission;
        }
        self.is_granted()
    }

    /// Waits a moment for the decision, so that even a short run gets into the archive.
    pub(crate) fn await_decision(&mut self, node: &Node) {
        let began = Instant::now();
        while !self.admits(node)
            && self.admission == Admission::Undecided
            && began.elapsed() < STOP_WAIT
        {
            thread::sleep(STOP_PAUSE);
        }
    }

    /// Adds what the status must say about the archive.
    pub(crate) fn measure(&self, measured: &mut Measured) {
        measured.archived_cluster = self.reader.oldest_cluster();
        if let (Admission::Refused(_), Some(archive)) = (&self.admission, &mut measured.archive) {
            archive.failure = Some(ArchiveFailure::Foreign);
        }
    }
}
