//! What the disk threads report to the event loop.

use std::{sync::mpsc::Sender, thread};

use crate::process::stop::Stopper;
use log::{Batch, Chunk, DiskError, Seq};

/// A completed disk operation.
#[derive(Debug)]
pub(crate) enum Completion {
    /// This batch and all before it are durable.
    Durable(Batch),
    /// A checkpoint is complete.
    Saved,
    /// A checkpoint was abandoned for lack of disk space.
    NotSaved,
    /// A part of a checkpoint is written, so another can be queued.
    Written,
    /// The history was checked, and perhaps old files were removed.
    Trimmed,
    /// The directory was checked. If files are deleted or damaged, it needs a new checkpoint.
    Checked { damage: Option<String> },
    /// The result of a read of the log.
    LogRead(Result<Chunk, DiskError>),
    /// The result of a read for a HISTORY request.
    Fetched(Result<log::Fetched, String>),
}

/// What a thread reports to the loop.
#[derive(Debug)]
pub(crate) enum Report {
    Durable {
        batch: Batch,
        spare: Vec<u8>,
        segment: Option<Seq>,
    },
    /// The checkpoint thread has finished a job.
    Checkpoint(Completion),
}

/// Sends a thread's reports to the loop.
#[derive(Clone, Debug)]
pub(crate) struct Reporter {
    pub(crate) sender: Sender<Result<Report, DiskError>>,
    pub(crate) waker: Stopper,
}

impl Reporter {
    pub(crate) fn send(&self, report: Result<Report, DiskError>) {
        // The loop may have ended already.
        if self.sender.send(report).is_ok() {
            self.waker.wake();
        }
    }
}

/// A guard that reports a panic of its thread when it is dropped. Otherwise the loop would wait forever.
pub(crate) struct PanicGuard(pub(crate) Reporter);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.send(Err(DiskError {
                action: "continue writing to",
                file: "the data directory".to_owned(),
                reason: "a writer thread panicked; see the message above".to_owned(),
                full: false,
            }));
        }
    }
}
