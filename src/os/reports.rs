//! What the threads of the disk report to the event loop.

use std::{sync::mpsc::Sender, thread};

use super::stop::Stopper;
use log::{Batch, Chunk, DiskError, Seq};

/// What the disk has done.
#[derive(Debug)]
pub(super) enum Done {
    /// This batch and all before it are durable.
    Durable(Batch),
    /// A checkpoint is complete.
    Saved,
    /// There was no room for a checkpoint.
    NotSaved,
    /// A part of a checkpoint is written; there is room for another.
    Written,
    /// The answer to a read of the log.
    LogRead(Result<Chunk, DiskError>),
}

/// What a thread reports to the loop.
#[derive(Debug)]
pub(super) enum Report {
    Durable {
        batch: Batch,
        spare: Vec<u8>,
        segment: Option<Seq>,
    },
    /// A job of the image thread is over.
    Image(Done),
}

/// Sends a thread's reports to the loop.
#[derive(Clone, Debug)]
pub(super) struct Reporter {
    pub(super) sender: Sender<Result<Report, DiskError>>,
    pub(super) waker: Stopper,
}

impl Reporter {
    pub(super) fn send(&self, report: Result<Report, DiskError>) {
        // The loop may have ended already.
        if self.sender.send(report).is_ok() {
            self.waker.wake();
        }
    }
}

/// Reports a panic of its thread when it is dropped: the loop would wait for ever otherwise.
pub(super) struct ReportsPanic(pub(super) Reporter);

impl Drop for ReportsPanic {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.send(Err(DiskError {
                action: "go on writing to",
                file: "the data directory".to_owned(),
                reason: "a bug ended the thread that writes; see the message above".to_owned(),
                full: false,
            }));
        }
    }
}
