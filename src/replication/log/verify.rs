//! Reads a directory that another process may be writing, for `verify` and for backups.
//!
//! All files are opened before the first byte is read, because an open file stays readable after a checkpoint has
//! removed it. If a file is gone before it could be opened, the directory is listed again. What is appended meanwhile
//! is not read.

use super::{
    disk::{Disk, DiskError},
    entry::Entry,
    fallback::Fallback,
    frame::Seq,
    header::{HEADER_SIZE, Header, Kind, Owner},
    identity::{Home, IDENTITY, Identity, Loss},
    kept,
    loss::lacks_log,
    scan::{Cut, Fault, Files, Finding, Progress, Scan},
};
use base::{
    members::{ClusterIdentity, Configuration},
    record::{Ballot, Version},
};

/// Number of attempts to open all files before one of them is removed. Checkpoints take seconds, opening takes
/// microseconds.
const TRIES: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The node that the directory belongs to. `None` if the identity file can't be read.
    pub home: Option<Home>,
    /// The owner according to the identity file, or else to the headers of the data files.
    pub owner: Option<Owner>,
    /// The last incarnation, or 0.
    pub incarnation: u64,
    pub directory_id: u64,
    /// Whether data was lost, and the node has not recovered yet.
    pub lost: bool,
    /// Where the checkpoint starts, if there is one.
    pub checkpoint: Option<Seq>,
    pub segments: u64,
    pub last: Seq,
    /// The last frame known to be synced.
    pub synced: Seq,
    /// Whether the log ends with a clean shutdown.
    pub clean: bool,
    /// Number of intact frames.
    pub frames: u64,
    /// Bytes of the intact frames.
    pub bytes: u64,
    /// Number of records that a start would replay, including tombstones; a key may have several. Records inside an
    /// [`Entry::Strong`] are not counted.
    pub records: u64,
    pub tombstones: u64,
    pub flushes: u64,
    /// Number of removals of tombstones.
    pub drops: u64,
    pub promises: u64,
    /// Number of entries that set or clear the "copied" flag of slots.
    pub copied: u64,
    pub watermark: Option<u64>,
    /// The directory ids of all members, once the cluster is bootstrapped.
    pub directory_ids: Option<Vec<u64>>,
    /// The identity of the cluster that the directory belongs to, if the cluster has one.
    pub cluster: Option<ClusterIdentity>,
    /// The lowest and the highest version of all records.
    pub versions: Option<(Version, Version)>,
    /// The torn end, which the next start will cut off.
    pub cut: Option<Cut>,
    pub findings: Vec<Finding>,
    /// Number of further findings that did not fit into `findings`.
    pub findings_more: u64,
}

impl Verified {
    fn count(&mut self, entry: &Entry<'_>) {
        match entry {
            Entry::Copied { .. } => self.copied += 1,
            Entry::Drop { .. } => self.drops += 1,
            Entry::Flush { .. } => self.flushes += 1,
            Entry::Formed { directory_ids } => {
                let ids = directory_ids.as_chunks::<8>().0.iter();
                self.directory_ids = Some(ids.map(|id| u64::from_le_bytes(*id)).collect());
            }
            // Entries about other members are of no use to readers.
            Entry::Known { .. } | Entry::PeerLog { .. } | Entry::Protocol { .. } => {}
            Entry::Cluster { identity } => self.cluster = Some(*identity),
            Entry::Configuration { configuration, .. } => {
                let formed = Configuration::decode(configuration)
                    .and_then(|configuration| configuration.identity());
                self.cluster = formed.or(self.cluster);
            }
            Entry::Watermark { hlc, incarnations } => {
                self.watermark = (!incarnations.is_empty()).then_some(*hlc)
            }
            Entry::Bound { .. }
            | Entry::Gap
            | Entry::QuorumKeys
            | Entry::Horizon { .. }
            | Entry::Strong(_) => {}
            Entry::Promise { .. } => self.promises += 1,
            Entry::Record(record) => {
                self.records += 1;
                self.tombstones += u64::from(record.value.is_none());
                let version = record.version;
                let (low, high) = self.versions.unwrap_or((version, version));
                self.versions = Some((low.min(version), high.max(version)));
            }
        }
    }
}

/// Reads a directory without changing it, passes each entry that a start would replay to `visit`, and reports
/// everything that is wrong. `progress` is called with how much has been read.
pub fn verify<D: Disk>(
    disk: &mut D,
    visit: &mut dyn FnMut(Entry<'_>),
    progress: &mut dyn FnMut(Progress),
) -> Result<Verified, DiskError> {
    verify_files(disk, &open_all, visit, progress)
}

/// Like [`verify`], but reads the history in place of the checkpoint that `damaged`, an earlier result, has found
/// damaged or missing. Returns `None` if there is no such checkpoint, or the history is not intact either.
pub fn verify_history<D: Disk>(
    disk: &mut D,
    damaged: &Verified,
    visit: &mut dyn FnMut(Entry<'_>),
    progress: &mut dyn FnMut(Progress),
) -> Result<Option<Verified>, DiskError> {
    let owner = damaged.owner.unwrap_or(Owner::NOBODY);
    let of_data = damaged.findings.iter().filter(|finding| finding.file != IDENTITY);
    let fallback = Fallback::find(disk, owner, &Vec::from_iter(of_data.cloned()))?;
    fallback.map(|it| verify_files(disk, &|_| Ok(it.files()), visit, progress)).transpose()
}

/// Selects the files to read, after the identity was read.
type Select<'a, D> = dyn Fn(&mut D) -> Result<Files<<D as Disk>::File>, DiskError> + 'a;

fn verify_files<D: Disk>(
    disk: &mut D,
    select: &Select<'_, D>,
    visit: &mut dyn FnMut(Entry<'_>),
    progress: &mut dyn FnMut(Progress),
) -> Result<Verified, DiskError> {
    let mut verified = Verified::default();
    let (mut findings, mut had) = (Vec::new(), None);
    let identified = disk.names()?.iter().any(|name| name == IDENTITY);
    if identified {
        match Identity::load(disk)? {
            Ok(Identity { home, incarnation, directory_id, loss, ended, .. }) => {
                had = ended;
                (verified.incarnation, verified.directory_id) = (incarnation, directory_id);
                verified.lost = loss != Loss::None;
                verified.home = Some(home);
            }
            Err(fault) => {
                let file = IDENTITY.to_owned();
                findings.push(Finding { file, offset: 0, seq: Seq(0), fault });
            }
        }
    }
    let mut files = select(disk)?;
    verified.checkpoint = files.checkpoints.last().map(|checkpoint| checkpoint.first);
    verified.segments = files.segments.len() as u64;
    let owner = match &verified.home {
        Some(home) => home.owner(),
        None => any_owner(disk, &files)?,
    };
    verified.owner = Some(owner);
    let any = verified.checkpoint.is_some() || verified.segments > 0;
    if any && !identified && (owner != Owner::NOBODY || verified.segments > 0) {
        let (file, fault) = (IDENTITY.to_owned(), Fault::NoIdentity);
        findings.push(Finding { file, offset: 0, seq: Seq(0), fault });
    }
    let mut visit_entries = |_: &mut D, entry: Entry<'_>| -> Result<(), DiskError> {
        verified.count(&entry);
        visit(entry);
        Ok(())
    };
    let scan = Scan::run(disk, owner, &mut files, &mut visit_entries, progress)?;
    let (last, missing_end) = (scan.next.previous(), scan.missing_end(had));
    findings.extend(scan.findings);
    if let Some(finding) = missing_end {
        findings.push(finding);
    } else if verified.segments == 0 && lacks_log(disk) {
        let (file, fault) = (IDENTITY.to_owned(), Fault::NoLog);
        findings.push(Finding { file, offset: 0, seq: Seq(0), fault });
    }
    verified.findings = findings;
    verified.findings_more = scan.findings_more;
    verified.last = last;
    verified.synced = scan.mark;
    verified.clean = scan.clean;
    verified.frames = scan.frames;
    verified.bytes = scan.bytes;
    verified.cut = scan.cut.filter(|cut| cut.bytes > 0);
    Ok(verified)
}

fn open_all<D: Disk>(disk: &mut D) -> Result<Files<D::File>, DiskError> {
    let mut tries = 1;
    loop {
        let names = kept::stable_names(disk)?;
        let mut files = Files::of(&names, false);
        let Err((name, error)) = open_each(disk, &mut files) else { return Ok(files) };
        let vanished = !disk.names()?.contains(&name);
        if !vanished || tries == TRIES {
            return Err(error);
        }
        tries += 1;
    }
}

/// Opens all files. Stops at the first that can't be opened, and returns its name and the error.
fn open_each<D: Disk>(disk: &mut D, files: &mut Files<D::File>) -> Result<(), (String, DiskError)> {
    let checkpoints = files.checkpoints.iter_mut().map(|source| (Kind::Checkpoint, source));
    let segments = files.segments.iter_mut().map(|source| (Kind::Segment, source));
    for (kind, source) in checkpoints.chain(segments) {
        let name = kind.name(source.first);
        source.file = Some(disk.open(&name).map_err(|error| (name, error))?);
    }
    Ok(())
}

/// Returns the node that has written a directory, according to the headers of its files. Returns `None` if it is empty,
/// unreadable, or a restored backup.
pub fn owner_of_files<D: Disk>(disk: &mut D) -> Option<Owner> {
    let files = Files::of(&disk.names().ok()?, false);
    any_owner(disk, &files).ok().filter(|owner| *owner != Owner::NOBODY)
}

/// Returns what a lost identity file said, according to the log. Returns `None` unless the members have changed,
/// because only then does the log list them.
pub fn home_of_files<D: Disk>(disk: &mut D) -> Option<Home> {
    let Owner { cluster, node, slots } = owner_of_files(disk)?;
    let mut newest: Option<Configuration> = None;
    let mut visit = |entry: Entry<'_>| {
        if let Entry::Configuration { ballot, configuration } = entry
            && ballot == Ballot::NONE
            && let Some(found) = Configuration::decode(configuration)
            && found.cluster == cluster
            && newest.as_ref().is_none_or(|newest| newest.epoch < found.epoch)
        {
            newest = Some(found);
        }
    };
    verify(disk, &mut visit, &mut |_| {}).ok()?;
    let members = newest.as_ref()?.names();
    Some(Home { cluster, node, slots, members, configuration: newest })
}

/// Returns the owner according to the file headers, for a directory without a readable identity file.
fn any_owner<D: Disk>(disk: &mut D, files: &Files<D::File>) -> Result<Owner, DiskError> {
    let segments = files.segments.iter().map(|source| (Kind::Segment, source));
    let checkpoints = files.checkpoints.iter().map(|source| (Kind::Checkpoint, source));
    for (kind, source) in segments.chain(checkpoints) {
        let (file, mut bytes) = (source.open(disk, kind)?, [0; HEADER_SIZE]);
        let size = disk.read(&file, 0, &mut bytes)?;
        if let Some(header) = Header::decode(kind, bytes.get(..size).unwrap_or_default()) {
            return Ok(header.owner);
        }
    }
    Ok(Owner::NOBODY)
}
