//! The disk of a running node. Two threads do the writing, so that the event loop never waits.
//!
//! ```text
//!   loop                      log thread                       checkpoint thread
//!    | append(batch) ----------> write, sync                     |
//!    | (collects the next batch)    |                            |
//!    | <---- done + wake ----------'                             |
//!    | write_checkpoint(part) -------------------------------> write
//!    | <---- done + wake ---------------------------------------'
//! ```
//!
//! [`log_thread`] describes the log thread, and when the loop writes the log itself. Checkpoints have their own thread,
//! so that the log never waits for one.
//!
//! The first failure ends both threads. The loop receives the error once, and the node must then stop. A full disk does
//! not count as a failure ([`free_space`]).
//!
//! The checkpoint thread also removes old files ([`retention`], [`removal`]), and looks for damage ([`scrubbing`]).
//! With `--archive` there is a third thread ([`archive`] or [`upload`]).

mod archive;
mod checkpoint_thread;
pub(crate) mod directory;
pub(crate) mod dump_thread;
pub(crate) mod free_space;
pub(crate) mod log_end;
mod log_thread;
mod mount;
pub(crate) mod no_disk;
pub(crate) mod open_directory;
mod ownership;
mod pacing;
mod page_cache;
mod removal;
pub(crate) mod reports;
mod retention;
pub(crate) mod scratch;
mod scrubbing;
mod slow_medium;
mod unmerged;
mod upload;

use std::{
    io,
    path::Path,
    sync::{
        Arc, Mutex, TryLockError,
        atomic::{AtomicUsize, Ordering},
        mpsc::{self, Receiver, Sender},
    },
    thread::{self, JoinHandle},
};

use self::{archive::ArchiveThread, upload::UploadThread};
use super::{
    config::Fsync,
    process::{clock::Clock, stop::Stopper},
};
use base::{
    members::Configuration,
    time::{Instant, Millis, Now},
};
use checkpoint_thread::{CheckpointJob, CheckpointThread, DELETED};
use data::command::parameters::HistorySize;
use directory::{Directory, REPLACED};
use free_space::FreeSpace;
use log::{Appender, DiskError, Seq};
use log_thread::{InlineWrite, LogJob, LogWriter, SyncTimes};
use node::{
    Append, CheckpointPart, LogRead, Measured, Node,
    turn::{Appended, Storage},
};
use reports::{Completion, PanicGuard, Report, Reporter};
use retention::Retention;
use scrubbing::ScrubRequest;
use unmerged::UnmergedFile;

/// Maximum number of checkpoint parts in flight: enough that the thread never waits for the loop.
const CHECKPOINT_PARTS_MAX: usize = 8;
/// How often the directory is checked for deleted and damaged files.
const CHECK_EVERY: Millis = Millis(1000);

/// The event loop's handle to the log thread and the checkpoint thread.
pub(super) struct DiskThreads {
    pub(super) directory: Directory,
    log: Sender<LogJob>,
    writer: Arc<Mutex<LogWriter>>,
    checkpoint: Sender<CheckpointJob>,
    reports: Receiver<Result<Report, DiskError>>,
    reporter: Reporter,
    threads: Vec<JoinHandle<()>>,
    /// Whether the log thread is working on a batch.
    is_busy: bool,
    /// A buffer to reuse for the next batch.
    spare: Vec<u8>,
    /// The first frame of the segment that the latest requested rotation started.
    segment: Option<Seq>,
    /// Number of jobs, mostly checkpoint parts, that the checkpoint thread has not finished.
    parts: usize,
    /// See [`Storage::set_checkpoint_behind`].
    is_behind: bool,
    waiting_jobs: Arc<AtomicUsize>,
    syncs: Arc<SyncTimes>,
    pub(super) free_space: Arc<FreeSpace>,
    retention: Arc<Retention>,
    archive: Option<ArchiveThread>,
    pub(super) upload: Option<UploadThread>,
    unmerged: UnmergedFile,
    /// Whether saving unmerged writes has failed. The log must then not record their removal.
    has_failed: bool,
    /// When to check the files. `None` while a check is running.
    check_at: Option<Instant>,
}

impl DiskThreads {
    /// Starts both threads. They wake the loop through `waker`.
    pub(super) fn start(
        directory: &Directory,
        appender: Appender<Directory>,
        fsync: Fsync,
        waker: &Stopper,
    ) -> io::Result<Self> {
        let (log, log_jobs) = mpsc::channel();
        let (checkpoint, checkpoint_jobs) = mpsc::channel();
        let (sender, reports) = mpsc::channel();
        let reporter = Reporter { sender, waker: waker.clone() };
        let owner = appender.owner();
        let syncs = Arc::new(SyncTimes::default());
        let free_space = Arc::new(FreeSpace::new(directory.path(), waker));
        let retention = Arc::new(Retention::new(appender.extent().directory_id));
        // A disk that became short while the node was down gets its room before it is first measured.
        retention.trim(directory);
        let writer = LogWriter::new(
            directory.failing_when_full(),
            Arc::clone(&free_space),
            appender,
            fsync,
            Arc::clone(&syncs),
        );
        let writer = Arc::new(Mutex::new(writer));
        let log_thread = thread::Builder::new().name("log".to_owned());
        let panics = PanicGuard(reporter.clone());
        let log_writer = Arc::clone(&writer);
        let log_thread = log_thread.spawn(move || {
            log_thread::run(&log_writer, &log_jobs, &panics.0);
        })?;
        let checkpoints = CheckpointThread::new(directory, &free_space, &retention, &syncs, owner);
        let waiting_jobs = Arc::clone(&checkpoints.waiting_jobs);
        let checkpoint_thread = thread::Builder::new().name("checkpoint".to_owned());
        let panics = PanicGuard(reporter.clone());
        let checkpoint_thread = checkpoint_thread.spawn(move || {
            if let Err(error) = checkpoints.run(&checkpoint_jobs, &panics.0) {
                panics.0.send(Err(error));
            }
        })?;
        Ok(Self {
            directory: directory.clone(),
            log,
            writer,
            checkpoint,
            reports,
            reporter,
            threads: vec![log_thread, checkpoint_thread],
            is_busy: false,
            spare: Vec::new(),
            segment: None,
            parts: 0,
            is_behind: false,
            waiting_jobs,
            syncs,
            free_space,
            retention,
            archive: None,
            upload: None,
            unmerged: UnmergedFile::new(directory.held().clone()),
            has_failed: false,
            check_at: Some(Instant::ZERO),
        })
    }

    /// Starts to copy the data directory to `root`, which is a directory or an S3 address.
    pub(super) fn start_archive(
        &mut self,
        root: &Path,
        interval: Millis,
        clock: Clock,
    ) -> io::Result<()> {
        if s3::Address::is_s3(root) {
            let root = s3::Address::parse(root).map_err(io::Error::other)?;
            self.upload = Some(UploadThread::start(&self.directory, root, interval, clock)?);
            return Ok(());
        }
        self.archive =
            Some(ArchiveThread::start(&self.directory, root, Arc::clone(&self.retention))?);
        Ok(())
    }

    /// Lets the thread of the archive write, and tells it of the node's state. Until the first call it only reads.
    pub(super) fn allow_archiving(&mut self, node: &mut Node, now: Now) {
        if let Some(archive) = &self.archive {
            archive.allow();
        }
        if let Some(upload) = &mut self.upload {
            upload.watch(node, now);
        }
    }

    pub(super) fn set_keep_history(&self, keep: Millis, size_max: HistorySize) {
        self.retention.set_size_max(size_max);
        self.retention.keep_ms.store(keep.0, Ordering::Relaxed);
    }

    /// Measures the disk, and has history removed if it is too old, or leaves less than `room` bytes for the node.
    pub(super) fn measure(&mut self, measured: &mut Measured, room: u64) {
        let syncs = *log_thread::lock(&self.syncs);
        measured.log_syncs = syncs.durations;
        measured.running_sync = syncs.running;
        let uploaded = self.upload.as_ref().map(UploadThread::state);
        measured.archive = self.archive.as_ref().map(ArchiveThread::state).or(uploaded);
        measured.history = self.retention.history();
        let history = measured.history.map_or(0, |history| history.bytes);
        measured.space = self.free_space.measure(history);
        if let Some((history, space)) = measured.history.as_mut().zip(measured.space.bytes) {
            history.bytes_max = self.retention.bytes_max(space, room);
        }
        self.retention.room.store(room, Ordering::Relaxed);
        let space = measured.space.bytes.map(|(free, total)| (free - history, total));
        if self.retention.wants_trim(space) {
            self.send_checkpoint_job(CheckpointJob::Trim);
        }
    }

    /// Tells the node of the completed disk operations. Returns whether a checkpoint is among them.
    pub(super) fn report(&mut self, node: &mut Node, now: Now) -> Result<bool, DiskError> {
        let mut has_saved = false;
        while let Some(done) = self.poll()? {
            match done {
                Completion::Durable(batch) => node.handle_durable(now, batch),
                Completion::Saved => {
                    has_saved = true;
                    node.handle_saved(now);
                }
                Completion::NotSaved => node.handle_not_saved(now),
                Completion::LogRead(chunk) => node.handle_log_read(chunk),
                Completion::Fetched(fetched) => node.handle_fetched(&fetched),
                Completion::Checked { damage } => {
                    self.check_at = Some(now.mono + CHECK_EVERY);
                    damage.iter().for_each(|description| node.handle_damage(now, description));
                }
                Completion::Written | Completion::Trimmed => {}
            }
        }
        if self.check_at.take_if(|at| *at <= now.mono).is_some() {
            let (interval, written) = (node.settings().scrub_interval, node.last_written());
            let request = (!node.has_damaged_files()).then_some(ScrubRequest { interval, written });
            self.send_checkpoint_job(CheckpointJob::CheckFiles(request));
        }
        Ok(has_saved)
    }

    /// Checks for deleted files on the calling thread, because the node stops. The other thread may wait for space.
    pub(super) fn check_files(&self, node: &mut Node, now: Now) {
        if self.directory.take_lost_files().unwrap_or(false) {
            node.handle_damage(now, DELETED);
        }
    }

    /// Returns the next completed disk operation, if there is one.
    fn poll(&mut self) -> Result<Option<Completion>, DiskError> {
        let Ok(report) = self.reports.try_recv() else { return Ok(None) };
        Ok(Some(match report? {
            Report::Durable { batch, spare, segment } => {
                self.is_busy = false;
                self.spare = spare;
                self.segment = segment.or(self.segment);
                Completion::Durable(batch)
            }
            Report::Checkpoint(done) => {
                self.parts -= 1;
                done
            }
        }))
    }

    /// Closes the log for a graceful shutdown and waits for both threads. A checkpoint in progress is left unfinished.
    /// With `has_damaged_files` the result is an error, because no checkpoint has replaced those files.
    pub(super) fn close(self, has_damaged_files: bool) -> Result<(), DiskError> {
        self.free_space.stop_waiting();
        self.send_log_job(LogJob::Close);
        drop(self.log);
        drop(self.checkpoint);
        for thread in self.threads {
            if let Err(panicked) = thread.join() {
                std::panic::resume_unwind(panicked);
            }
        }
        while let Ok(report) = self.reports.try_recv() {
            report?;
        }
        log_thread::lock(&self.writer).end();
        if let Some(archive) = self.archive {
            archive.close();
        }
        if let Some(upload) = self.upload {
            upload.close();
        }
        if let Some(replaced) = self.directory.restore().err().filter(|it| it.action == REPLACED) {
            return Err(replaced);
        }
        if has_damaged_files {
            let reason = "the node has stopped before a checkpoint had replaced them".to_owned();
            let file = self.directory.path().display().to_string();
            return Err(DiskError {
                action: "restore the damaged or deleted files of",
                file,
                reason,
                full: false,
            });
        }
        Ok(())
    }

    /// Writes a batch on the calling thread, if that is possible without waiting.
    fn write_inline(&self, append: &mut Append<'_>) -> Result<InlineWrite, DiskError> {
        match self.writer.try_lock() {
            Ok(mut writer) => writer.write_inline(append),
            // A thread that panicked reports that itself.
            Err(TryLockError::WouldBlock | TryLockError::Poisoned(_)) => Ok(InlineWrite::Deferred),
        }
    }

    fn send_log_job(&self, job: LogJob) {
        // If the thread has ended, it has reported why.
        let _ = self.log.send(job);
    }

    fn send_checkpoint_job(&mut self, job: CheckpointJob) {
        self.parts += 1;
        if job.hurries_removal() {
            self.waiting_jobs.fetch_add(1, Ordering::Relaxed);
        }
        let _ = self.checkpoint.send(job);
    }
}

impl Storage for DiskThreads {
    fn is_idle(&self) -> bool {
        !self.is_busy && !self.has_failed
    }

    fn append(&mut self, mut append: Append<'_>) -> Appended {
        match self.write_inline(&mut append) {
            Ok(InlineWrite::Written { sync_sooner }) => {
                if sync_sooner {
                    self.send_log_job(LogJob::Written);
                }
                return Appended::Durable;
            }
            Ok(InlineWrite::Deferred) => {}
            Err(error) => {
                self.is_busy = true;
                self.reporter.send(Err(error));
                return Appended::UnderWay;
            }
        }
        let Append { batch, entries, sync, rotate } = append;
        let entries = std::mem::replace(entries, std::mem::take(&mut self.spare));
        self.is_busy = true;
        self.send_log_job(LogJob::Append { batch, entries, sync, rotate });
        Appended::UnderWay
    }

    fn has_checkpoint_room(&self) -> bool {
        self.parts < CHECKPOINT_PARTS_MAX && !self.has_failed
    }

    fn write_checkpoint(&mut self, part: CheckpointPart<'_>) {
        match part {
            CheckpointPart::Begin { is_urgent } => {
                let start = self.segment.expect("a checkpoint begins after its segment");
                self.send_checkpoint_job(CheckpointJob::Begin { start, is_urgent });
            }
            CheckpointPart::Entries(entries) => {
                let (entries, is_behind) = (entries.to_vec(), self.is_behind);
                self.send_checkpoint_job(CheckpointJob::Entries { entries, is_behind });
            }
            CheckpointPart::End => self.send_checkpoint_job(CheckpointJob::End),
        }
    }

    fn set_checkpoint_behind(&mut self, is_behind: bool) {
        self.is_behind = is_behind;
    }

    fn save_format(&mut self, format: log::Format) {
        self.send_checkpoint_job(CheckpointJob::Format(format));
    }

    fn save_incarnation(&mut self, incarnation: u64) {
        self.send_checkpoint_job(CheckpointJob::Incarnation(incarnation));
    }

    fn save_unmerged(&mut self, commands: &[u8]) {
        if let Err(error) = self.unmerged.append(commands) {
            self.has_failed = true;
            self.reporter.send(Err(error));
        }
    }

    fn save_configuration(&mut self, configuration: &Configuration) {
        self.send_checkpoint_job(CheckpointJob::Configuration(configuration.clone()));
    }

    fn read_log(&mut self, read: LogRead) -> bool {
        self.send_checkpoint_job(CheckpointJob::ReadLog(read));
        true
    }

    fn fetch(&mut self, fetch: log::Fetch) -> bool {
        self.send_checkpoint_job(CheckpointJob::Fetch(fetch));
        true
    }

    fn set_recovered(&mut self) {
        self.send_checkpoint_job(CheckpointJob::Recovered);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mio::{Events, Poll, Token};

    use super::*;
    use base::record::NodeId;
    use log::{Entry, Home, Mode, Opened};

    fn open(path: &Path) -> (Directory, Opened<Directory>, u64) {
        let mut directory = Directory::own(path).expect("it is ours");
        let members = vec!["a:1".to_owned()];
        let home = Home { cluster: 1, node: NodeId(0), slots: 8, configuration: None, members };
        let mut found = 0;
        let mut replay =
            |entry: Entry<'_>| found += u64::from(matches!(entry, Entry::Known { .. }));
        let opened = log::open(
            &mut directory,
            (&home, &log::RunInfo::default()),
            0,
            &Mode::Normal,
            &mut replay,
            &mut |_| {},
        );
        (directory, opened.expect("it opens"), found)
    }

    /// Waits until the log thread has written a batch.
    fn wait_for(disk: &mut DiskThreads, events: &mut (Poll, Events)) {
        for _ in 0..200 {
            if matches!(disk.poll().expect("the disk is sound"), Some(Completion::Durable(_))) {
                return;
            }
            let step = Duration::from_millis(100);
            events.0.poll(&mut events.1, Some(step)).expect("an event queue");
        }
        panic!("the batch was not done within 20 s");
    }

    #[test]
    fn the_loop_writes_what_is_small_and_needs_no_sync() {
        let folder = tempfile::tempdir().expect("a place for tests");
        let (directory, opened, _) = open(folder.path());
        let poll = Poll::new().expect("an event queue");
        let waker = Stopper::new(poll.registry(), Token(0)).expect("a waker");
        let mut events = (poll, Events::with_capacity(1));
        let start = DiskThreads::start(&directory, opened.appender, Fsync::EverySec, &waker);
        let mut disk = start.expect("two threads");
        let mut entry = Vec::new();
        Entry::Known { member: NodeId(0), incarnation: 1 }.encode(&mut entry);
        let mut batch = 0;
        let mut append = |disk: &mut DiskThreads, times: usize, sync: bool, rotate: bool| {
            batch += 1;
            let mut entries = entry.repeat(times);
            let append = Append { batch: log::Batch(batch), entries: &mut entries, sync, rotate };
            let appended = disk.append(append);
            assert!(entries.is_empty(), "the disk has them");
            appended
        };
        let large = 100_000;
        for (times, sync, rotate) in [(1, false, false), (1, true, false), (1, false, true)] {
            // The first batch starts a segment.
            assert_eq!(append(&mut disk, times, sync, rotate), Appended::UnderWay);
            assert!(!disk.is_idle());
            wait_for(&mut disk, &mut events);
        }
        assert_eq!(append(&mut disk, 1, false, false), Appended::Durable);
        assert!(disk.is_idle(), "nothing is under way");
        assert_eq!(append(&mut disk, large, false, false), Appended::UnderWay);
        wait_for(&mut disk, &mut events);
        // Hold the lock, as the log thread does while it syncs.
        let writer = Arc::clone(&disk.writer);
        let guard = log_thread::lock(&writer);
        assert_eq!(append(&mut disk, 1, false, false), Appended::UnderWay);
        drop(guard);
        wait_for(&mut disk, &mut events);
        disk.close(false).expect("the disk is sound");
        drop((directory, writer));
        assert_eq!(open(folder.path()).2, 3 + 1 + large as u64 + 1, "all of them, each once");
    }

    #[test]
    fn a_thread_that_panics_ends_the_node() {
        let mut poll = Poll::new().expect("an event queue");
        let waker = Stopper::new(poll.registry(), Token(0)).expect("a waker");
        let (sender, reports) = mpsc::channel();
        // The clone keeps the waker, and with it the event, after the thread has ended.
        let panics = PanicGuard(Reporter { sender, waker: waker.clone() });
        let thread = thread::spawn(move || {
            let _reports_when_dropped = panics;
            panic!("a bug, as this test wants it");
        });
        thread.join().expect_err("it panicked");
        let error = reports.recv().expect("a report").expect_err("an error");
        assert!(error.to_string().starts_with("can't continue writing to the data"), "{error}");
        let mut events = Events::with_capacity(1);
        poll.poll(&mut events, Some(Duration::from_secs(20))).expect("an event queue");
        assert!(!events.is_empty(), "the loop was woken");
    }
}
