//! Reads the checkpoint and the log once, passes on each entry, and reports what is wrong.
//!
//! Startup, repairs, `verify` and the readers of the history use this module. It alone decides whether a bad frame is
//! damage or the torn end of the log. It uses each frame's *mark*, the highest frame known to be synced when that frame
//! was written:
//!
//! ```text
//!   frame  1   2   3   4   x   6   7      bad frame 5 in the last segment
//!   mark   0   0   2   2       2   4   -> no mark reaches 5: the log is truncated before it
//!   mark   0   0   2   2       2   5   -> frame 7 says that 5 was synced: damage
//! ```
//!
//! In any other segment each bad frame is damage, because a segment is synced before the next one is created. So is a
//! bad frame before bytes that the disk can't read, because those may have a mark.

use std::fmt;

use super::{
    disk::{Disk, DiskError},
    entry::{Entry, EntryError},
    frame::{FrameHead, LAST, Seq},
    frame_reader::{FrameReader, Search, Step},
    header::{FORMAT_OLDEST, HEADER_SIZE, Header, Kind, Owner, seeds},
    kept,
};
use base::probe::{Mutant, planted};

/// The maximum number of findings that are kept. Further ones are only counted, because a file of random bytes can have
/// as many findings as bytes.
const FINDINGS_MAX: usize = 100;
/// Progress is reported each time this many bytes were read.
const PROGRESS_STEP: u64 = 1024 * 1024;

/// Something that is wrong in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub file: String,
    /// The byte offset in the file.
    pub offset: u64,
    /// The frame that should be there.
    pub seq: Seq,
    pub fault: Fault,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, offset, seq, fault } = self;
        if *seq == Seq(0) {
            write!(f, "{file}: {fault}")
        } else {
            write!(f, "{file}, byte {offset}, frame {seq}: {fault}")
        }
    }
}

/// What can be wrong with a file. `found` is the value in the file, and `ours` is this node's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The bytes are not an intact frame.
    Bad,
    Cluster {
        found: String,
        ours: String,
    },
    /// A frame is intact, but its payload is not a sequence of valid entries.
    Entry(EntryError),
    Format {
        found: u16,
        known: u16,
    },
    /// The segment does not begin where the one before it ends.
    Gap {
        expected: Seq,
    },
    /// The identity file is unreadable.
    Identity,
    /// There are data files, but no identity file.
    NoIdentity,
    /// The directory has had a log, but has no segment.
    NoLog,
    Node {
        found: String,
        ours: String,
    },
    /// The file's header names another first frame than its file name.
    Renamed {
        found: Seq,
    },
    /// The log ends here, but reached frame `had` at a clean shutdown.
    Shorter {
        had: Seq,
    },
    Slots {
        found: u32,
        ours: u32,
    },
    /// The search for the next intact frame was abandoned, because too many bytes look like the start of one.
    SearchAbandoned,
    /// The end of the checkpoint is missing.
    Incomplete,
    /// The disk can't read this frame, or bytes after it.
    Unreadable,
}

impl Fault {
    /// Whether a repair helps.
    pub const fn is_damage(&self) -> bool {
        !matches!(
            self,
            Self::Cluster { .. }
                | Self::Entry(_)
                | Self::Format { .. }
                | Self::Node { .. }
                | Self::Slots { .. }
        )
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bad => write!(f, "damaged: not the bytes that were written"),
            Self::Cluster { found, ours } => {
                write!(f, "belongs to cluster {found}; this node is of cluster {ours}")
            }
            Self::Entry(error) => write!(f, "intact, but {error}; did a newer version write it?"),
            Self::Format { found, known } => {
                let known = format!("formats {FORMAT_OLDEST} to {known}");
                write!(f, "in format {found}; this version of quorate reads {known}")
            }
            Self::Gap { expected } => write!(f, "the log is missing from frame {expected} on"),
            Self::Identity => write!(f, "damaged: not what was written"),
            Self::NoIdentity => write!(f, "missing; without it the owner of the files is unknown"),
            Self::NoLog => {
                write!(f, "the log of this directory is missing; is it an incomplete copy?")
            }
            Self::Node { found, ours } => write!(f, "belongs to node {found}; this is {ours}"),
            Self::Renamed { found } => write!(f, "wrong name: this is the file of frame {found}"),
            Self::Shorter { had } => {
                write!(f, "the log ends here; when its node stopped it went on to frame {had}")
            }
            Self::Slots { found, ours } => {
                write!(f, "belongs to a cluster with {found} slots; this one has {ours}")
            }
            Self::SearchAbandoned => {
                write!(f, "damaged, and too much behind it looks like a frame")
            }
            Self::Incomplete => write!(f, "damaged: the end of the checkpoint is missing"),
            Self::Unreadable => write!(f, "damaged: the disk reports a read error"),
        }
    }
}

/// The torn end of the log, which is cut off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    pub file: String,
    /// The size of the file after the truncation.
    pub offset: u64,
    pub bytes: u64,
    /// The first frame that is gone.
    pub seq: Seq,
    /// Whether intact frames follow that one, so that it is more than a write in progress.
    pub has_later_frames: bool,
}

/// How much has been read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub bytes: u64,
    pub bytes_total: u64,
    pub records: u64,
}

/// A callback for each entry. It is given the disk, so that it can write to another file.
pub(super) type Visit<'a, D> = dyn FnMut(&mut D, Entry<'_>) -> Result<(), DiskError> + 'a;

#[derive(Debug)]
pub struct Files<F> {
    /// Whether log entries that the newest checkpoint covers are passed on too.
    pub(super) all: bool,
    pub(super) checkpoints: Vec<Source<F>>,
    pub(super) segments: Vec<Source<F>>,
}

#[derive(Debug)]
pub(super) struct Source<F> {
    pub(super) first: Seq,
    /// The name under which the file was listed.
    pub(super) name: String,
    /// The first frame that a segment lacks, if its name or the listing tells.
    pub(super) end: Option<Seq>,
    /// The file, if it was opened in advance, so that it stays readable even if it is removed.
    pub(super) file: Option<F>,
}

impl<F> Source<F> {
    pub(super) fn of(file: &kept::File) -> Self {
        Self { first: file.first, name: file.name.clone(), end: file.end, file: None }
    }

    /// Opens the file, which a running node may have renamed since it was listed.
    pub(super) fn open<D: Disk<File = F>>(&self, disk: &mut D, kind: Kind) -> Result<F, DiskError> {
        disk.open(&self.name).or_else(|error| kept::open(disk, kind, self.first).or(Err(error)))
    }
}

impl<F> Files<F> {
    /// Selects the newest checkpoint and the segments that are needed after it, or with `all` every file.
    pub fn of(names: &[String], all: bool) -> Self {
        let of = |wanted, from: Seq| {
            let ours = names.iter().filter_map(|name| Kind::of(name));
            let firsts = ours.filter(|(kind, first)| *kind == wanted && *first >= from);
            let mut firsts: Vec<Seq> = firsts.map(|(_, first)| first).collect();
            firsts.sort_unstable();
            firsts
        };
        let source = |kind: Kind| {
            move |first| Source { first, name: kind.name(first), end: None, file: None }
        };
        let mut checkpoints = of(Kind::Checkpoint, Seq(0));
        let mut segments = of(Kind::Segment, Seq(0));
        if !all {
            checkpoints = checkpoints.split_off(checkpoints.len().saturating_sub(1));
            let start = checkpoints.last().copied().unwrap_or(Seq(1));
            let needed = segments.partition_point(|first| *first <= start).saturating_sub(1);
            segments = segments.split_off(needed);
        }
        let checkpoints = checkpoints.into_iter().map(source(Kind::Checkpoint)).collect();
        let segments = segments.into_iter().map(source(Kind::Segment)).collect();
        Self { all, checkpoints, segments }
    }
}

#[derive(Debug, Default)]
pub struct Scan {
    pub findings: Vec<Finding>,
    pub(super) findings_more: u64,
    pub(super) cut: Option<Cut>,
    /// The first log frame that is replayed: the start of the checkpoint, or 1.
    pub(super) start: Seq,
    /// The next frame to be written.
    pub(super) next: Seq,
    /// The frame after the last one in the segments. It may be below `next`, because the segments may lack frames that
    /// the checkpoint covers.
    pub(super) end: Seq,
    /// The highest frame known to be synced.
    pub(super) mark: Seq,
    pub(super) last: Option<Seq>,
    pub(super) clean: bool,
    /// Whether a checkpoint is the one that a restore wrote.
    pub(super) restored: bool,
    pub(super) frames: u64,
    pub entries: u64,
    pub(super) bytes: u64,
}

impl Scan {
    /// Reads `files` of `owner`. Frames that the newest checkpoint covers are checked, but passed
    /// on only with `Files::all`.
    pub fn run<D: Disk>(
        disk: &mut D,
        owner: Owner,
        files: &mut Files<D::File>,
        visit: &mut Visit<'_, D>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<Self, DiskError> {
        Self::run_while(disk, owner, files, visit, progress, &|_| true)
    }

    /// Like [`Scan::run`], but asks `goes_on` before each frame, and stops if that returns false.
    pub(super) fn run_while<D: Disk>(
        disk: &mut D,
        owner: Owner,
        files: &mut Files<D::File>,
        visit: &mut Visit<'_, D>,
        progress: &mut dyn FnMut(Progress),
        goes_on: &dyn Fn(&Self) -> bool,
    ) -> Result<Self, DiskError> {
        let start = files.checkpoints.last().map_or(Seq(1), |checkpoint| checkpoint.first);
        let visit_from = if files.all { Seq(0) } else { start };
        let found = Self { start, next: start, ..Self::default() };
        let reported = Progress::default();
        let mut scanner =
            Scanner { disk, owner, visit_from, visit, progress, goes_on, reported, found };
        scanner.measure(files)?;
        for source in &mut files.checkpoints {
            scanner.checkpoint(source)?;
        }
        let firsts: Vec<Seq> = files.segments.iter().map(|source| source.first).collect();
        for (index, source) in files.segments.iter_mut().enumerate() {
            if !goes_on(&scanner.found) {
                break;
            }
            let until = firsts.get(index + 1).copied().into_iter().chain(source.end).min();
            scanner.segment(source, index == 0, until)?;
        }
        scanner.report_progress(true);
        let mut found = scanner.found;
        found.end = found.next;
        found.next = found.next.max(start);
        Ok(found)
    }

    pub(super) const fn findings_count(&self) -> u64 {
        self.findings.len() as u64 + self.findings_more
    }

    /// Returns a finding if the log ends before the frame at which it `ended` in a clean shutdown.
    pub(super) fn missing_end(&self, ended: Option<Seq>) -> Option<Finding> {
        let had = ended.filter(|had| *had > self.next.previous())?;
        let file = Kind::Segment.name(self.last.unwrap_or(self.start));
        Some(Finding { file, offset: 0, seq: Seq(0), fault: Fault::Shorter { had } })
    }

    /// Returns the first finding that a repair can't fix.
    pub(super) fn refusal(&self) -> Option<&Finding> {
        self.findings.iter().find(|finding| !finding.fault.is_damage())
    }
}

/// Returns the highest frame that this frame proves to be synced. A clean-shutdown frame has its own number as its
/// mark, but is written before it is synced, and that sync may have failed.
fn synced_up_to(head: &FrameHead) -> Seq {
    if head.is_clean_end() { head.seq.previous() } else { head.mark }
}

/// Returns what is wrong with the bad frame at the reader's position.
const fn fault_at<F>(reader: &FrameReader<F>) -> Fault {
    if reader.has_unreadable_ahead() { Fault::Unreadable } else { Fault::Bad }
}

struct Scanner<'a, 'b, D: Disk> {
    disk: &'a mut D,
    owner: Owner,
    /// The first log frame whose entries are passed on.
    visit_from: Seq,
    visit: &'a mut Visit<'b, D>,
    progress: &'a mut dyn FnMut(Progress),
    goes_on: &'a dyn Fn(&Scan) -> bool,
    reported: Progress,
    found: Scan,
}

impl<D: Disk> Scanner<'_, '_, D> {
    /// Adds up the file sizes, for progress reports. Each file is closed again at once, so that thousands of segments
    /// don't need thousands of open files.
    fn measure(&mut self, files: &Files<D::File>) -> Result<(), DiskError> {
        let sources = [(Kind::Checkpoint, &files.checkpoints), (Kind::Segment, &files.segments)];
        for (kind, sources) in sources {
            for source in sources {
                let size = match &source.file {
                    Some(file) => self.disk.size(file)?,
                    None => {
                        let file = source.open(self.disk, kind)?;
                        self.disk.size(&file)?
                    }
                };
                self.reported.bytes_total = self.reported.bytes_total.saturating_add(size);
            }
        }
        Ok(())
    }

    /// Opens a file, and returns a reader before its first frame, or at offset 0 if the header is damaged. Returns
    /// `None` if the file has another owner or format, or was renamed.
    fn begin(
        &mut self,
        kind: Kind,
        source: &mut Source<D::File>,
        next: Seq,
    ) -> Result<Option<FrameReader<D::File>>, DiskError> {
        let first = source.first;
        let file = match source.file.take() {
            Some(file) => file,
            None => source.open(self.disk, kind)?,
        };
        let size = self.disk.size(&file)?;
        let mut reader = FrameReader::new(kind, file, size, 0, next).skipping_unreadable();
        let bytes = reader.bytes(self.disk, 0, HEADER_SIZE)?;
        let Some(header) = Header::decode(kind, bytes) else {
            self.guess_seed(kind, first, &mut reader, true)?;

            // A frame in the place of the header is intact, so the caller would not notice the damage.
            if matches!(reader.step(self.disk)?, Step::Frame(_)) {
                self.find(kind, first, 0, next, Fault::Bad);
            }
            reader.go(0, next);
            return Ok(Some(reader));
        };
        if let Some(fault) = self.refusal(&header) {
            self.find(kind, first, 0, Seq(0), fault);
            return Ok(None);
        }
        self.found.restored |= header.owner == Owner::NOBODY;
        if header.first != first {
            // Either somebody renamed the file, or the header of another file was written into it, and all its own
            // frames are still there.
            self.find(kind, first, 0, next, Fault::Renamed { found: header.first });
            let own = self.guess_seed(kind, first, &mut reader, false)?;
            reader.go(HEADER_SIZE as u64, next);
            return Ok(own.then_some(reader));
        }
        reader.set_seed(header.seed());
        reader.go(HEADER_SIZE as u64, next);
        Ok(Some(reader))
    }

    /// Tries the seeds that follow from the file's name and, if `stored`, from what is left of its header. Sets the
    /// seed under which the first frame is intact, and returns whether there is one.
    fn guess_seed(
        &mut self,
        kind: Kind,
        first: Seq,
        reader: &mut FrameReader<D::File>,
        stored: bool,
    ) -> Result<bool, DiskError> {
        let bytes = reader.bytes(self.disk, 0, HEADER_SIZE)?;
        let seeds = seeds(kind, self.owner, first, if stored { bytes } else { &[] });
        let (next, mut found) = (reader.next(), false);
        for seed in seeds.iter().copied().chain(seeds.first().copied()) {
            reader.set_seed(seed);
            reader.go(HEADER_SIZE as u64, next);
            found = matches!(reader.step(self.disk)?, Step::Frame(_));
            if found {
                break;
            }
        }
        reader.go(0, next);
        Ok(found)
    }

    fn refusal(&self, header: &Header) -> Option<Fault> {
        let (found, ours) = (header.owner, self.owner);
        let known = header.kind.newest_format();
        if !(FORMAT_OLDEST..=known).contains(&header.version) {
            return Some(Fault::Format { found: header.version, known });
        }
        if found == ours || (header.kind == Kind::Checkpoint && found == Owner::NOBODY) {
            return None;
        }
        if found.cluster != ours.cluster {
            let [found, ours] = [found, ours].map(|owner| format!("{:016x}", owner.cluster));
            return Some(Fault::Cluster { found, ours });
        }
        if found.node != ours.node {
            let [found, ours] = [found, ours].map(|owner| owner.node.to_string());
            return Some(Fault::Node { found, ours });
        }
        Some(Fault::Slots { found: found.slots, ours: ours.slots })
    }

    fn checkpoint(&mut self, source: &mut Source<D::File>) -> Result<(), DiskError> {
        let (kind, first) = (Kind::Checkpoint, source.first);
        let Some(mut reader) = self.begin(kind, source, Seq(1))? else { return Ok(()) };
        let (mut entries, mut ended) = (0, false);
        loop {
            if !(self.goes_on)(&self.found) {
                return Ok(());
            }
            match reader.step(self.disk)? {
                Step::Frame(head) if head.mark == Seq(LAST) => {
                    let counts = [head.seq.0 - 1, entries].map(u64::to_le_bytes).concat();
                    ended = reader.payload() == counts && reader.at() == reader.size();
                    self.pass(&reader, &head);
                }
                Step::Frame(head) => {
                    ended = false;
                    self.pass(&reader, &head);
                    entries += self.visit_entries(kind, first, &reader, &head)?;
                }
                Step::End => break,
                Step::Bad => {
                    ended = true;
                    self.find(kind, first, reader.at(), reader.next(), fault_at(&reader));
                    if !self.resume(kind, first, &mut reader)? {
                        break;
                    }
                }
            }
        }
        if !ended {
            self.find(kind, first, reader.at(), reader.next(), Fault::Incomplete);
        }
        Ok(())
    }

    fn segment(
        &mut self,
        source: &mut Source<D::File>,
        is_first: bool,
        until: Option<Seq>,
    ) -> Result<(), DiskError> {
        let (kind, first) = (Kind::Segment, source.first);
        let expected = if is_first { self.found.start } else { self.found.next };
        // The first segment may begin before the checkpoint.
        let has_gap = if is_first { first > expected } else { first != expected };
        if has_gap {
            self.find(kind, first, 0, first, Fault::Gap { expected });
        }
        self.found.last = Some(first);
        self.found.next = first;
        self.found.mark = self.found.mark.max(first.previous());
        self.found.clean = false;
        let Some(mut reader) = self.begin(kind, source, first)? else { return Ok(()) };
        // Anything from the next segment's first frame on was truncated once. If that truncation did not persist, the
        // leftover is not damage.
        while until.is_none_or(|until| reader.next() < until) && (self.goes_on)(&self.found) {
            match reader.step(self.disk)? {
                Step::Frame(head) => {
                    self.pass(&reader, &head);
                    self.found.mark = self.found.mark.max(synced_up_to(&head));
                    self.found.next = head.seq.next();
                    self.found.clean = head.is_clean_end();
                    if head.seq >= self.visit_from {
                        self.visit_entries(kind, first, &reader, &head)?;
                    }
                }
                Step::End => return Ok(()),
                Step::Bad => {
                    self.found.clean = false;
                    let (offset, seq) = (reader.at(), reader.next());
                    if until.is_none() && !self.was_synced(&mut reader)? {
                        let bytes = reader.size().saturating_sub(offset);
                        let has_later_frames = reader.search(self.disk, seq)? == Search::Found;
                        let file = kind.name(first);
                        self.found.cut = Some(Cut { file, offset, bytes, seq, has_later_frames });
                        return Ok(());
                    }
                    if reader.has_appeared(self.disk)? {
                        continue;
                    }
                    self.find(kind, first, offset, seq, fault_at(&reader));
                    if !self.resume(kind, first, &mut reader)? {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether the bad frame at the reader's position was synced once, according to the marks of the frames before and
    /// after it.
    fn was_synced(&mut self, reader: &mut FrameReader<D::File>) -> Result<bool, DiskError> {
        let (at, seq) = (reader.at(), reader.next());
        let mut whole = seq <= self.found.mark;
        while !whole {
            // A later frame may have been written here, and the search would skip by its length.
            let misdirected = reader.misdirected(self.disk)?;
            if misdirected.is_some_and(|head| seq <= head.mark) {
                whole = true;
                break;
            }
            match reader.search(self.disk, seq)? {
                Search::Nothing => break,
                Search::Abandoned => whole = true,
                Search::Found => {
                    while let Step::Frame(head) = reader.step(self.disk)? {
                        whole |= seq <= head.mark;
                    }
                }
            }
        }
        reader.go(at, seq);
        whole |= reader.has_unreadable_ahead() && !planted(Mutant::UnreadableAsTail);
        Ok(whole && !planted(Mutant::DamageAsTail))
    }

    /// Moves the reader to the next intact frame after damage. Returns false if none is found.
    fn resume(
        &mut self,
        kind: Kind,
        first: Seq,
        reader: &mut FrameReader<D::File>,
    ) -> Result<bool, DiskError> {
        let found = reader.search_resumable(self.disk)?;
        if found == Search::Abandoned {
            self.find(kind, first, reader.at(), reader.next(), Fault::SearchAbandoned);
        }
        Ok(found == Search::Found)
    }

    fn pass(&mut self, reader: &FrameReader<D::File>, head: &FrameHead) {
        debug_assert_eq!(reader.frame().len(), head.frame_size());
        self.found.frames += 1;
        self.found.bytes = self.found.bytes.saturating_add(head.frame_size() as u64);
        self.report_progress(false);
    }

    fn report_progress(&mut self, done: bool) {
        let bytes = if done { self.reported.bytes_total } else { self.found.bytes };
        if done || bytes.saturating_sub(self.reported.bytes) >= PROGRESS_STEP {
            self.reported.bytes = bytes;
            self.reported.records = self.found.entries;
            (self.progress)(self.reported);
        }
    }

    /// Passes on the entries of the frame that was just read, and counts them.
    fn visit_entries(
        &mut self,
        kind: Kind,
        first: Seq,
        reader: &FrameReader<D::File>,
        head: &FrameHead,
    ) -> Result<u64, DiskError> {
        let mut payload = reader.payload();
        let mut shown = 0;
        loop {
            match Entry::split_first(&mut payload) {
                Ok(Some(entry)) => {
                    (self.visit)(self.disk, entry)?;
                    shown += 1;
                }
                Ok(None) => break,
                Err(error) => {
                    self.find(kind, first, reader.frame_at(), head.seq, Fault::Entry(error));
                    break;
                }
            }
        }
        self.found.entries += shown;
        Ok(shown)
    }

    fn find(&mut self, kind: Kind, first: Seq, offset: u64, seq: Seq, fault: Fault) {
        if self.found.findings.len() < FINDINGS_MAX {
            let finding = Finding { file: kind.name(first), offset, seq, fault };
            self.found.findings.push(finding);
        } else {
            self.found.findings_more += 1;
        }
    }
}
