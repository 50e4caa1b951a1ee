//! The thread that writes a node's dumps, so that neither the event loop nor the log waits for them.

use std::{
    io,
    sync::mpsc::{self, Receiver, Sender, TryRecvError},
    thread::{self, JoinHandle},
};

use super::directory::Directory;
use crate::process::stop::Stopper;
use base::time::Now;
use node::{DumpPart, Node};

/// Maximum number of parts in flight: enough that the loop goes on while the thread syncs.
const PARTS_MAX: usize = 32;

/// Where dumps go.
pub trait DumpFiles: Send {
    /// Does the work of one part. After an error, the rest of that dump is not passed on.
    ///
    /// # Errors
    /// With a text for the log and for the client.
    fn write(&mut self, part: &DumpPart) -> io::Result<()>;
}

pub(crate) struct DumpThread {
    parts: Sender<DumpPart>,
    /// One report for each part, with the outcome of a dump that it has ended.
    reports: Receiver<Option<Result<(), String>>>,
    in_flight: usize,
    /// How many of the parts in flight precede the start of the latest dump.
    outdated: usize,
    thread: JoinHandle<()>,
}

impl DumpThread {
    /// Dumps fail while the directory `data` is not at its path, because the files there belong to other data.
    pub(crate) fn start(
        mut files: Box<dyn DumpFiles>,
        data: Option<Directory>,
        waker: &Stopper,
    ) -> io::Result<Self> {
        let ((parts, jobs), (reporter, reports)) = (mpsc::channel(), mpsc::channel());
        let waker = waker.clone();
        let thread = thread::Builder::new().name("dump".to_owned()).spawn(move || {
            let mut has_failed = false;
            for part in jobs {
                let outcome = run(&mut *files, data.as_ref(), &part, &mut has_failed);
                // The loop may have ended already.
                let _ = reporter.send(outcome);
                waker.wake();
            }
        })?;
        Ok(Self { parts, reports, in_flight: 0, outdated: 0, thread })
    }

    /// Tells the node of the dumps that have ended.
    pub(crate) fn report(&mut self, node: &mut Node, now: Now) -> io::Result<()> {
        loop {
            match self.reports.try_recv() {
                Ok(_) if self.outdated > 0 => {
                    (self.in_flight, self.outdated) = (self.in_flight - 1, self.outdated - 1);
                }
                Ok(outcome) => {
                    self.in_flight -= 1;
                    outcome.into_iter().for_each(|outcome| node.handle_dumped(now, outcome));
                }
                Err(TryRecvError::Empty) => return Ok(()),
                Err(TryRecvError::Disconnected) => {
                    return Err(io::Error::other("the thread that writes dumps has panicked"));
                }
            }
        }
    }

    /// Takes the node's next part, if there is room.
    pub(crate) fn feed(&mut self, node: &mut Node) {
        if let Some(part) = node.poll_dump(self.in_flight < PARTS_MAX) {
            if matches!(part, DumpPart::Begin(_)) {
                self.outdated = self.in_flight;
            }
            self.in_flight += 1;
            // If the thread has ended, `report` says so.
            let _ = self.parts.send(part);
        }
    }

    /// Waits for the parts in flight. An unfinished dump is dropped.
    pub(crate) fn close(self) {
        drop(self.parts);
        if let Err(panicked) = self.thread.join() {
            std::panic::resume_unwind(panicked);
        }
    }
}

fn run(
    files: &mut dyn DumpFiles,
    data: Option<&Directory>,
    part: &DumpPart,
    has_failed: &mut bool,
) -> Option<Result<(), String>> {
    let mut write = || {
        let changes_names = !matches!(part, DumpPart::Abandon | DumpPart::Bytes(_));
        if let Some(Err(error)) = data.filter(|_| changes_names).map(Directory::check_path) {
            files.write(&DumpPart::Abandon)?;
            return Err(io::Error::other(error));
        }
        files.write(part)
    };
    match part {
        DumpPart::Abandon | DumpPart::RetireAppendOnly => {
            write().unwrap_or_else(|error| tracing::warn!("{error}"));
            return None;
        }
        DumpPart::Bytes(_) | DumpPart::End { .. } if *has_failed => return None,
        DumpPart::Begin(_) | DumpPart::Bytes(_) | DumpPart::End { .. } => {}
    }
    let outcome = write().map_err(|error| error.to_string());
    *has_failed = outcome.is_err();
    (*has_failed || matches!(part, DumpPart::End { .. })).then_some(outcome)
}
