//! Opens a data directory: replays its files, and returns an appender that continues the log.
//!
//! ```text
//!   identity   of this node: begin an incarnation   of another node: refuse
//!   scan       checkpoint, then log, in order       damage: refuse, or repair
//!   end        truncate the torn end; rewrite the frames not known to be synced, and sync them
//! ```
//!
//! Opening can be interrupted at any point, and the next attempt starts over.

use std::{cell::Cell, collections::BTreeSet, fmt};

use super::{
    append::Appender,
    archive::is_archive,
    checkpoint::CheckpointWriter,
    damaged::repair_time,
    disk::{Disk, DiskError},
    entry::Entry,
    fallback::Fallback,
    frame::Seq,
    frame_reader::{FrameReader, Step},
    header::{HEADER_SIZE, Header, Kind, Owner, UNFINISHED},
    identity::{Home, IDENTITY, Identity, Loss, Milestone, Reached, RunInfo, UNFINISHED_IDENTITY},
    incarnations::{Incarnations, incarnation_after},
    kept,
    scan::{Cut, Fault, Files, Finding, Progress, Scan},
    sources::Sources,
};

/// The number of repairs whose damaged files are kept.
const REPAIRS_KEPT: usize = 3;

/// What to do on damage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Refuse to open a damaged directory.
    Normal,
    /// Set damaged files aside and continue with what is intact.
    Repair {
        /// Damaged files are renamed to `<name>.damaged-<suffix>`.
        suffix: String,
    },
}

#[derive(Debug)]
pub struct Opened<D: Disk> {
    /// The new incarnation, which is higher than all earlier ones.
    pub incarnation: u64,
    /// The first incarnation of the directory, or this one if that is unknown.
    pub directory_id: u64,
    pub appender: Appender<D>,
    /// The next frame to be written.
    pub next: Seq,
    pub report: Report,
}

/// What `open` found in the directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Whether the directory had no data and no identity file.
    pub fresh: bool,
    /// Whether the checkpoint is still the one that a restore wrote.
    pub restored: bool,
    /// How much acknowledged data the node may have lost, as found in this start or an earlier one since
    /// [`super::recovered`].
    pub loss: Loss,
    /// How much this start found missing from the end of the last incarnation's log. `--repair` sees only what is in
    /// the files, so it can't find that data.
    pub lacks: Loss,
    /// Whether the only reason for `loss` is that the last incarnation was killed, and left no record of its log's
    /// length. The node recovers as after a power failure, but has no sign of a loss to report.
    pub was_killed: bool,
    /// The directory's incarnations, including the new one.
    pub history: Incarnations,
    /// Whether the last incarnation ended with a clean shutdown.
    pub clean: bool,
    /// Where the checkpoint starts, if there is one.
    pub checkpoint: Option<Seq>,
    pub segments: u64,
    pub frames: u64,
    pub records: u64,
    pub bytes: u64,
    /// The torn end of the log, which was cut off.
    pub cut: Option<Cut>,
    /// Bytes that were written again because they were not known to be synced.
    pub rewritten: u64,
    pub salvaged: Option<Salvaged>,
    /// How far the directory has come, according to its identity file.
    pub milestone: Milestone,
}

impl Report {
    pub fn lost(&self) -> bool {
        self.loss != Loss::None
    }

    /// Describes the first damage that this start has found, if any.
    pub fn damage(&self) -> Option<String> {
        let finding = self.salvaged.as_ref().and_then(|salvaged| salvaged.findings.first());
        let is_short =
            || (self.lacks == Loss::More).then(|| "the end of the log is missing".into());
        finding.map(Finding::to_string).or_else(is_short)
    }
}

/// What a repair did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Salvaged {
    pub findings: Vec<Finding>,
    /// Number of further findings that did not fit into `findings`.
    pub findings_more: u64,
    /// The damaged files, by their new names.
    pub aside: Vec<String>,
    /// Number of intact entries that were kept.
    pub records: u64,
    /// Bytes of the new checkpoint that holds the intact entries.
    pub bytes: u64,
}

/// Why a directory can't be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The directory is an archive, whose log may lack votes and acknowledged writes.
    Archive,
    /// Data is damaged. A repair helps.
    Damage(Vec<Finding>),
    Disk(DiskError),
    /// A disaster recovery start is wanted, but there is no data.
    Empty,
    /// The files belong to another node, or have another format. A repair does not help.
    Refused(Finding),
    /// The caller of [`open_while`] has stopped the replay.
    Stopped,
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Archive => write!(
                f,
                "it is an archive, on which no node can run; use `quorate restore ARCHIVE --data DIR`"
            ),
            Self::Damage(findings) => {
                for finding in findings.iter().take(3) {
                    writeln!(f, "{finding}")?;
                }
                if findings.len() > 3 {
                    writeln!(f, "and {} more", findings.len() - 3)?;
                }
                write!(
                    f,
                    "this node has no peers to recover from. Restore a backup into another directory, or start \
                     with --repair to go on with what is intact. Keep the directory: it may hold the only \
                     copy of some writes"
                )
            }
            Self::Disk(error) => error.fmt(f),
            Self::Empty => write!(
                f,
                "--cold-start needs data, and this directory is empty; is it the right one? If the \
                 data of this node is gone for good, start it without --cold-start"
            ),
            Self::Refused(finding) => match finding.fault {
                Fault::Cluster { .. } | Fault::Node { .. } | Fault::Slots { .. } => write!(
                    f,
                    "{finding}; choose another directory with --data, or start the node that this \
                     one belongs to"
                ),
                _ => finding.fmt(f),
            },
            Self::Stopped => write!(f, "its replay was stopped"),
        }
    }
}

impl std::error::Error for OpenError {}

impl From<DiskError> for OpenError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

/// Opens a directory, and calls `replay` with each entry in order. If opening fails, the caller must discard what was
/// replayed.
///
/// `run_info` is what this incarnation is to record about itself. The directory counts as having lost data if the last
/// incarnation may have acknowledged more than the directory contains.
pub fn open<D: Disk>(
    disk: &mut D,
    who: (&Home, &RunInfo),
    wall_ms: u64,
    mode: &Mode,
    replay: &mut dyn FnMut(Entry<'_>),
    progress: &mut dyn FnMut(Progress),
) -> Result<Opened<D>, OpenError> {
    open_while(disk, who, wall_ms, mode, replay, progress, &|| true)
}

/// Like [`open`], but asks `goes_on` before each frame and at the end. If that returns false, no file has changed,
/// except by a repair.
pub fn open_while<D: Disk>(
    disk: &mut D,
    (home, run_info): (&Home, &RunInfo),
    wall_ms: u64,
    mode: &Mode,
    replay: &mut dyn FnMut(Entry<'_>),
    progress: &mut dyn FnMut(Progress),
    goes_on: &dyn Fn() -> bool,
) -> Result<Opened<D>, OpenError> {
    let names = disk.names()?;
    let found = identify(disk, home, &names)?;
    if run_info.disaster && matches!(found, Found::Fresh) {
        return Err(OpenError::Empty);
    }
    if let (Found::Broken(finding), Mode::Normal) = (&found, mode) {
        return Err(OpenError::Damage(vec![finding.clone()]));
    }
    let mut identity = next_incarnation(&found, home, run_info, wall_ms);
    let Identity { incarnation, directory_id, begun, .. } = identity;
    let salvaged = match mode {
        Mode::Normal => None,
        Mode::Repair { suffix } => repair(disk, &found, &mut identity, suffix)?,
    };
    let mut files = Files::of(&disk.names()?, false);
    let segments = files.segments.len() as u64;
    let checkpoint = files.checkpoints.last().map(|checkpoint| checkpoint.first);
    let scan = replay_intact(disk, home.owner(), &mut files, replay, progress, goes_on)?;
    if *mode == Mode::Normal {
        remove_unfinished(disk, &names)?;
    }
    if let (Found::Mine(last), Mode::Normal, false) = (&found, mode, run_info.disaster)
        && let Some(shorter) = scan.missing_end(last.ended)
    {
        return Err(OpenError::Damage(vec![shorter]));
    }
    let clean = scan.clean && scan.end > begun;
    let lacks = found.loss(scan.next.previous(), clean, run_info);
    identity.loss = identity.loss.max(lacks);
    identity.begun = scan.next;
    identity.history.begin(incarnation, scan.next.previous());
    identity.store(disk)?;
    let rewritten = make_durable(disk, home.owner(), &scan)?;
    kept::set_aside_unrelated(disk, scan.start, incarnation)?;
    kept::retire(disk)?;
    disk.sync_names()?;
    let report = Report {
        fresh: matches!(found, Found::Fresh),
        restored: scan.restored,
        loss: identity.loss,
        milestone: identity.reached.milestone,
        lacks,
        was_killed: identity.loss == Loss::Tail && found.lacks_only_memory(run_info),
        history: identity.history,
        clean,
        checkpoint,
        segments,
        frames: scan.frames,
        records: scan.entries,
        bytes: scan.bytes,
        cut: scan.cut.filter(|cut| cut.bytes > 0),
        rewritten,
        salvaged,
    };
    let appender = Appender::new(home.owner(), (directory_id, incarnation), scan.next.previous());
    Ok(Opened { incarnation, directory_id, appender, next: scan.next, report })
}

/// Removes the files that a crash has left half written.
fn remove_unfinished<D: Disk>(disk: &mut D, names: &[String]) -> Result<(), DiskError> {
    let is_unfinished = |name: &&String| [UNFINISHED, UNFINISHED_IDENTITY].contains(&&name[..]);
    names.iter().filter(is_unfinished).try_for_each(|name| disk.remove(name))
}

/// Replays the files. Fails if they are damaged, or `goes_on` returns false.
fn replay_intact<D: Disk>(
    disk: &mut D,
    owner: Owner,
    files: &mut Files<D::File>,
    replay: &mut dyn FnMut(Entry<'_>),
    progress: &mut dyn FnMut(Progress),
    goes_on: &dyn Fn() -> bool,
) -> Result<Scan, OpenError> {
    let mut visit = |_: &mut D, entry: Entry<'_>| -> Result<(), DiskError> {
        replay(entry);
        Ok(())
    };
    let scan = Scan::run_while(disk, owner, files, &mut visit, progress, &|_| goes_on())?;
    if !goes_on() {
        return Err(OpenError::Stopped);
    }
    if let Some(refusal) = scan.refusal() {
        return Err(OpenError::Refused(refusal.clone()));
    }
    if !scan.findings.is_empty() {
        return Err(OpenError::Damage(scan.findings));
    }
    Ok(scan)
}

/// Which node the directory belongs to.
enum Found {
    /// The owner is unknown, because the identity file is damaged or missing.
    Broken(Finding),
    Fresh,
    Mine(Identity),
    /// The directory holds a restored backup, which this node adopts.
    Restored,
}

impl Found {
    /// See [`Identity::lacks_only_memory`].
    fn lacks_only_memory(&self, next: &RunInfo) -> bool {
        !next.disaster && matches!(self, Self::Mine(last) if last.lacks_only_memory(next))
    }

    /// See [`Identity::loss_of`].
    fn loss(&self, end: Seq, clean: bool, next: &RunInfo) -> Loss {
        match self {
            Self::Mine(last) => last.loss_of(end, clean, next),
            Self::Broken(_) | Self::Fresh | Self::Restored => Loss::None,
        }
    }
}

fn next_incarnation(found: &Found, home: &Home, run_info: &RunInfo, wall_ms: u64) -> Identity {
    let (incarnation, directory_id, loss, begun) = match found {
        Found::Mine(last) => {
            let incarnation =
                incarnation_after(last.incarnation.max(last.history.newest()), wall_ms);
            let loss = last.loss.max(if run_info.disaster { Loss::Tail } else { Loss::None });
            (incarnation, last.directory_id, loss, last.begun)
        }
        // A damaged directory may have forgotten its votes, so it gets a new id.
        Found::Broken(_) | Found::Fresh | Found::Restored => {
            let incarnation = wall_ms.max(1);
            let broken = matches!(found, Found::Broken(_));
            let loss = if broken { Loss::More } else { Loss::None };
            (incarnation, incarnation, loss, Seq(u64::MAX))
        }
    };
    let (mut home, run_info, mut history) =
        (home.clone(), run_info.clone(), Incarnations::default());
    if let Found::Mine(last) = found {
        home.configuration = home.configuration.or_else(|| last.home.configuration.clone());
        history.clone_from(&last.history);
    }
    let reached = if let Found::Mine(last) = &found { last.reached } else { Reached::default() };
    Identity {
        home,
        incarnation,
        directory_id,
        loss,
        begun,
        run_info,
        ended: None,
        history,
        reached,
    }
}

fn identify<D: Disk>(disk: &mut D, home: &Home, names: &[String]) -> Result<Found, OpenError> {
    let finding = |fault| Finding { file: IDENTITY.to_owned(), offset: 0, seq: Seq(0), fault };
    let refuse = |fault: Fault| {
        let finding = finding(fault);
        if finding.fault.is_damage() {
            Ok(Found::Broken(finding))
        } else {
            Err(OpenError::Refused(finding))
        }
    };
    if is_archive(names) {
        return Err(OpenError::Archive);
    }
    if names.iter().any(|name| name == IDENTITY) {
        return match Identity::load(disk)? {
            Ok(identity) => match identity.refusal(home) {
                Some(fault) => refuse(fault),
                None => Ok(Found::Mine(identity)),
            },
            Err(fault) => refuse(fault),
        };
    }
    let files = Files::<D::File>::of(names, true);
    if files.checkpoints.is_empty() && files.segments.is_empty() {
        return Ok(Found::Fresh);
    }
    let mut restored = files.segments.is_empty();
    for source in &files.checkpoints {
        let header = Header::read(disk, Kind::Checkpoint, source.first)?;
        restored &= header.is_some_and(|header| header.owner == Owner::NOBODY);
    }
    if restored { Ok(Found::Restored) } else { refuse(Fault::NoIdentity) }
}

/// Truncates the torn end, and makes what was replayed durable. Returns the number of bytes rewritten.
fn make_durable<D: Disk>(disk: &mut D, owner: Owner, scan: &Scan) -> Result<u64, DiskError> {
    let Some(last) = scan.last else { return Ok(0) };
    let name = Kind::Segment.name(last);
    if scan.end <= last {
        // The last segment has no frame. Remove it, so that the next segment can use its name.
        disk.remove(&name)?;
        return Ok(0);
    }
    let file = disk.open(&name)?;
    if let Some(cut) = &scan.cut {
        disk.truncate(&file, cut.offset)?;
        disk.sync(&file)?;
    }
    if scan.mark >= scan.end.previous() {
        return Ok(0);
    }
    rewrite(disk, owner, last, file, scan.mark)
}

/// Writes all frames above `mark`, the highest frame known to be synced, again in place, and syncs them.
///
/// If a sync of the last incarnation failed, the system may return data from its cache that the disk does not have. A
/// sync now would succeed without writing that data, because the failure was reported once and the pages count as
/// clean. This incarnation will acknowledge what it has replayed, so that must be durable.
fn rewrite<D: Disk>(
    disk: &mut D,
    owner: Owner,
    first: Seq,
    file: D::File,
    mark: Seq,
) -> Result<u64, DiskError> {
    let size = disk.size(&file)?;
    let mut reader = FrameReader::new(Kind::Segment, file, size, 0, first).skipping_unreadable();
    // An older release may have written the segment, with another header and so under another seed.
    let header = Header::decode(Kind::Segment, reader.bytes(disk, 0, HEADER_SIZE)?);
    let header = header.unwrap_or_else(|| Header::new(Kind::Segment, owner, first));
    reader.set_seed(header.seed());
    reader.go(HEADER_SIZE as u64, first);
    let mut rewritten = 0;
    if mark < first {
        disk.write(reader.file(), 0, &header.encode())?;
        rewritten += HEADER_SIZE as u64;
    }
    while let Step::Frame(head) = reader.step(disk)? {
        if head.seq > mark {
            disk.write(reader.file(), reader.frame_at(), reader.frame())?;
            rewritten += reader.frame().len() as u64;
        }
    }
    disk.sync(reader.file())?;
    Ok(rewritten)
}

/// Copies everything intact into a new checkpoint, and sets damaged files aside. Does nothing if there is no damage.
///
/// The repair first records durably that data was lost. If it is interrupted, it leaves either the damage or a
/// checkpoint that has everything, and a second repair completes it.
fn repair<D: Disk>(
    disk: &mut D,
    found: &Found,
    identity: &mut Identity,
    suffix: &str,
) -> Result<Option<Salvaged>, OpenError> {
    let owner = identity.home.owner();
    let names = disk.names()?;
    remove_unfinished(disk, &names)?;
    let mut files = Files::of(&names, false);
    let nothing = &mut |_: &mut D, _: Entry<'_>| Ok(());
    let scan = Scan::run(disk, owner, &mut files, nothing, &mut |_| {})?;
    if let Some(refusal) = scan.refusal() {
        return Err(OpenError::Refused(refusal.clone()));
    }
    let mut findings = scan.findings;
    if findings.is_empty() {
        if let Found::Broken(finding) = found {
            let aside = set_aside(disk, std::slice::from_ref(finding), suffix)?;
            let findings = vec![finding.clone()];
            return Ok(Some(Salvaged { findings, aside, ..Salvaged::default() }));
        }
        return Ok(None);
    }
    identity.loss = Loss::More;
    identity.store(disk)?;
    let (records, bytes, next) = salvage_most(disk, &identity.home, &findings)?;
    if let Found::Broken(finding) = found {
        findings.insert(0, finding.clone());
    }
    let aside = set_aside(disk, &findings, suffix)?;
    for name in disk.names()? {
        let ours = Kind::of(&name).is_some();
        if ours && name != Kind::Checkpoint.name(next) {
            disk.remove(&name)?;
        }
    }
    disk.sync_names()?;
    let findings_more = scan.findings_more;
    Ok(Some(Salvaged { findings, findings_more, aside, records, bytes }))
}

/// Calls [`salvage`] with the history in place of a damaged checkpoint, if that is intact and the disk has room for its
/// copy, and otherwise with the current files.
fn salvage_most<D: Disk>(
    disk: &mut D,
    home: &Home,
    findings: &[Finding],
) -> Result<(u64, u64, Seq), DiskError> {
    let owner = home.owner();
    if let Some(fallback) = Fallback::find(disk, owner, findings)? {
        let replaced = Some(fallback.replaced);
        match salvage(disk, owner, &mut fallback.files(), replaced, Sources::default()) {
            Err(error) if error.full || !fallback.exists(disk)? => {}
            salvaged => return salvaged,
        }
    }
    // The newest checkpoint may have lost entries that an older one still has.
    let all = findings.iter().any(|finding| finding.file.starts_with("checkpoint"));
    let mut files = Files::of(&disk.names()?, all);
    match salvage(disk, owner, &mut files, None, Sources::default()) {
        Err(error) if error.full && home.others() > 0 => {
            let sources = Sources::if_each_fits(disk, &files).ok_or(error)?;
            salvage(disk, owner, &mut files, None, sources)
        }
        salvaged => salvaged,
    }
}

/// Writes the new checkpoint, with an [`Entry::Gap`] wherever something is missing. Returns its number of other
/// entries, its size in bytes and its start. `replaced` is the start of a checkpoint that the files stand in for.
fn salvage<D: Disk>(
    disk: &mut D,
    owner: Owner,
    files: &mut Files<D::File>,
    replaced: Option<Seq>,
    mut sources: Sources,
) -> Result<(u64, u64, Seq), DiskError> {
    // The header contains the start, which is known only after a scan. So everything is read twice.
    let nothing = &mut |_: &mut D, _: Entry<'_>| Ok(());
    let next = Scan::run(disk, owner, files, nothing, &mut |_| {})?.next;
    // A damaged checkpoint must not be overwritten.
    let newest = files.checkpoints.last().map_or(Seq(0), |checkpoint| checkpoint.first);
    let next = next.max(replaced.unwrap_or(newest).next());
    let mut writer = CheckpointWriter::begin(disk, owner, next)?;
    if replaced.is_some() {
        // A damaged log without any mark counts as one that may have lost its end (L22).
        writer.push(disk, Entry::Gap)?;
    }
    let (found, segment, mut marked) = (Cell::new(0), Cell::new(None), 0);
    let count_findings = |scan: &Scan| {
        found.set(scan.findings_count());
        segment.set(scan.last);
        true
    };
    let mut copy = |disk: &mut D, entry: Entry<'_>| {
        if std::mem::replace(&mut marked, found.get()) < found.get() {
            writer.push(disk, Entry::Gap)?;
        }
        sources.remove_before(segment.get(), disk, &mut writer)?;
        writer.push(disk, entry)
    };
    let scan = Scan::run_while(disk, owner, files, &mut copy, &mut |_| {}, &count_findings)?;
    if marked < scan.findings_count() {
        writer.push(disk, Entry::Gap)?;
    }
    Ok((scan.entries, writer.complete(disk)?.bytes, next))
}

fn set_aside<D: Disk>(
    disk: &mut D,
    findings: &[Finding],
    suffix: &str,
) -> Result<Vec<String>, DiskError> {
    let names = disk.names()?;
    let mut aside = Vec::new();
    for finding in findings {
        // If something else is only missing, the file that the finding names is intact.
        let damaged = !matches!(finding.fault, Fault::Gap { .. } | Fault::NoIdentity);
        let name = &finding.file;
        let to = format!("{name}.damaged-{suffix}");
        if damaged && names.contains(name) && !aside.contains(&to) {
            disk.rename(name, &to)?;
            aside.push(to);
        }
    }
    remove_earlier_aside(disk, suffix)?;
    disk.sync_names()?;
    Ok(aside)
}

/// Removes the files of earlier repairs beyond [`REPAIRS_KEPT`]. Those repairs have copied what was intact in them.
fn remove_earlier_aside<D: Disk>(disk: &mut D, suffix: &str) -> Result<(), DiskError> {
    let time_of = |name: &str| repair_time(name).filter(|time| time.to_string() != suffix);
    let names = disk.names()?;
    let times = BTreeSet::from_iter(names.iter().filter_map(|name| time_of(name)));
    let Some(&newest_removed) = times.iter().nth_back(REPAIRS_KEPT - 1) else { return Ok(()) };
    for name in &names {
        if time_of(name).is_some_and(|time| time <= newest_removed) {
            disk.remove(name)?;
        }
    }
    Ok(())
}
