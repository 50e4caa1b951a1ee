//! The thread that writes checkpoints, and does the other disk work for which no write waits.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
        mpsc::Receiver,
    },
    thread,
    time::Instant,
};

use tracing::{debug, info};

use super::{
    directory::Directory,
    free_space::FreeSpace,
    log_thread::{SyncTimes, lock},
    pacing::{LogActivity, Pacer},
    removal::PacedRemoval,
    reports::{Completion, Report, Reporter},
    retention::Retention,
    scrubbing::{ScrubRequest, Scrubbing},
};
use base::members::Configuration;
use log::{CheckpointWriter, DiskError, Home, Owner, Seq};
use node::LogRead;

/// The description of damage that consists in deleted files.
pub(super) const DELETED: &str = "files of the data directory were deleted";

#[derive(Debug)]
pub(super) enum CheckpointJob {
    Begin {
        start: Seq,
        is_urgent: bool,
    },
    Entries {
        entries: Vec<u8>,
        is_behind: bool,
    },
    End,
    /// Records that the node has recovered. This and the following jobs are not part of a checkpoint, but run on this
    /// thread because nothing waits for them either.
    Recovered,
    /// Records that the data directory has reached a milestone.
    Milestone(log::Reached),
    /// Saves the cluster configuration.
    Configuration(Configuration),
    /// Records a new incarnation number.
    Incarnation(u64),
    /// Reads a part of the log, for a follower that is far behind.
    ReadLog(LogRead),
    /// Reads for a HISTORY request.
    Fetch(log::Fetch),
    /// Removes the history that is too old or in the way.
    Trim,
    /// Looks for files that somebody has deleted, and with a request for damage too.
    CheckFiles(Option<ScrubRequest>),
}

impl CheckpointJob {
    /// Whether a removal of files in progress should hurry because of this job.
    pub(super) const fn hurries_removal(&self) -> bool {
        !matches!(self, Self::Trim | Self::CheckFiles(_))
    }
}

pub(super) struct CheckpointThread {
    disk: Directory,
    /// A handle whose writes wait for space if the disk is full.
    waiting_disk: Directory,
    /// A handle that frees removed files in small steps.
    paced_disk: Directory,
    /// The number of queued jobs that [hurry a removal](CheckpointJob::hurries_removal).
    pub(super) waiting_jobs: Arc<AtomicUsize>,
    retention: Arc<Retention>,
    log_syncs: Arc<SyncTimes>,
    owner: Owner,
    /// The checkpoint in progress, unless it was abandoned.
    writer: Option<CheckpointWriter<Directory>>,
    /// Whether files were found to be deleted since it began.
    has_lost_files: bool,
    pacer: Pacer,
    scrubbing: Scrubbing,
}

impl CheckpointThread {
    pub(super) fn new(
        directory: &Directory,
        free_space: &Arc<FreeSpace>,
        retention: &Arc<Retention>,
        log_syncs: &Arc<SyncTimes>,
        owner: Owner,
    ) -> Self {
        let removal =
            PacedRemoval { log_syncs: Arc::clone(log_syncs), waiting_jobs: Arc::default() };
        Self {
            disk: directory.clone(),
            waiting_jobs: Arc::clone(&removal.waiting_jobs),
            paced_disk: directory.freeing_with(removal),
            waiting_disk: directory.waiting_for_space(free_space),
            retention: Arc::clone(retention),
            log_syncs: Arc::clone(log_syncs),
            owner,
            writer: None,
            has_lost_files: false,
            pacer: Pacer::new(false, 0),
            scrubbing: Scrubbing::new(Instant::now()),
        }
    }

    /// Runs jobs until the event loop ends.
    pub(super) fn run(
        mut self,
        jobs: &Receiver<CheckpointJob>,
        reporter: &Reporter,
    ) -> Result<(), DiskError> {
        while let Ok(job) = jobs.recv() {
            if job.hurries_removal() {
                self.waiting_jobs.fetch_sub(1, Relaxed);
            }
            let started = Instant::now();
            let done = self.run_job(job)?;
            if matches!(done, Completion::Written) {
                thread::sleep(self.pacer.sleep_after(started.elapsed(), self.log_activity()));
            }
            reporter.send(Ok(Report::Checkpoint(done)));
        }
        Ok(())
    }

    fn run_job(&mut self, job: CheckpointJob) -> Result<Completion, DiskError> {
        match job {
            CheckpointJob::Begin { start, is_urgent } => {
                self.begin(start, is_urgent).or_else(|error| self.abandon_if_full(error))?;
            }
            CheckpointJob::Entries { entries, is_behind } => {
                self.pacer.set_behind(is_behind);
                self.write(&entries).or_else(|error| self.abandon_if_full(error))?;
            }
            CheckpointJob::End => return self.finish(),
            CheckpointJob::ReadLog(LogRead { from, size }) => {
                return Ok(Completion::LogRead(log::read_chunk(&mut self.disk, from, size)));
            }
            CheckpointJob::Fetch(fetch) => {
                let fetched = fetch.run(&mut self.disk).map_err(|error| error.to_string());
                return Ok(Completion::Fetched(fetched));
            }
            CheckpointJob::Trim => {
                self.retention.trim(&self.paced_disk);
                return Ok(Completion::Trimmed);
            }
            CheckpointJob::CheckFiles(request) => {
                return Ok(Completion::Checked { damage: self.check_files(request)? });
            }
            CheckpointJob::Incarnation(number) => log::renumbered(&mut self.waiting_disk, number)?,
            CheckpointJob::Configuration(configuration) => {
                log::save_configuration(&mut self.waiting_disk, configuration)?;
            }
            CheckpointJob::Milestone(milestone) => {
                log::save_milestone(&mut self.waiting_disk, milestone)?
            }
            CheckpointJob::Recovered => log::recovered(&mut self.waiting_disk)?,
        }
        Ok(Completion::Written)
    }

    /// Returns a description of the damage that it has found, if any.
    fn check_files(&mut self, request: Option<ScrubRequest>) -> Result<Option<String>, DiskError> {
        if self.disk.take_lost_files()? {
            self.has_lost_files = true;
            return Ok(Some(DELETED.to_owned()));
        }
        let Some(request) = request else { return Ok(None) };
        if Home::is_damaged(&mut self.disk) && self.disk.rewrite_identity() {
            return Ok(Some("identity: not what was written".to_owned()));
        }
        Ok(self.scrubbing.maybe_step(&mut self.disk, Instant::now(), request))
    }

    fn begin(&mut self, start: Seq, is_urgent: bool) -> Result<(), DiskError> {
        self.has_lost_files = false;
        self.pacer = Pacer::new(is_urgent, self.log_activity().bytes);
        self.writer = Some(CheckpointWriter::begin(&mut self.disk, self.owner, start)?);
        self.sync_if_due()
    }

    fn write(&mut self, entries: &[u8]) -> Result<(), DiskError> {
        let Some(writer) = &mut self.writer else { return Ok(()) };
        writer.write(&mut self.disk, entries)?;
        self.pacer.on_progress(entries.len());
        self.sync_if_due()
    }

    fn sync_if_due(&mut self) -> Result<(), DiskError> {
        if let Some(writer) = &mut self.writer
            && self.pacer.wants_sync(writer.unsynced())
        {
            let began = Instant::now();
            writer.sync(&mut self.disk)?;
            self.pacer.on_synced(began.elapsed());
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<Completion, DiskError> {
        let Some(writer) = self.writer.take() else { return Ok(Completion::NotSaved) };
        match writer.finish(&mut self.disk) {
            Ok(saved) => {
                debug!(bytes = saved.bytes, entries = saved.records, "checkpoint synced");
                self.retention.trim(if self.pacer.is_urgent() {
                    &self.disk
                } else {
                    &self.paced_disk
                });
                Ok(Completion::Saved)
            }
            Err(error) => self.abandon_if_full(error).map(|()| Completion::NotSaved),
        }
    }

    /// Abandons a checkpoint that has run out of disk space, which the log needs more, or whose files were deleted.
    /// Returns any other error.
    fn abandon_if_full(&mut self, error: DiskError) -> Result<(), DiskError> {
        if !error.full && !self.has_lost_files && !self.disk.has_lost_files() {
            return Err(error);
        }
        info!("checkpoint abandoned: {}", error.reason);
        self.writer = None;
        CheckpointWriter::discard(&mut self.disk)
    }

    fn log_activity(&self) -> LogActivity {
        lock(&self.log_syncs).activity()
    }
}
