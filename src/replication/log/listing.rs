//! Reads the log from any checkpoint that a directory has kept, while a node may be using the directory.
//!
//! Unlike [`super::verify()`], this opens one file at a time, because a history may have thousands. So a file may have
//! been renamed or removed when its turn comes. Reading ends at the first damage or gap.

use std::{cell::Cell, ops::ControlFlow};

use super::{
    disk::{Disk, DiskError},
    entry::Entry,
    frame::Seq,
    header::{HEADER_SIZE, Header, Kind, Owner},
    identity::{Home, IDENTITY, Identity, Loss, Milestone},
    kept::{self, File},
    scan::{Fault, Files, Finding, Progress, Scan, Source},
};

/// The checkpoints and segments of a directory, old and live, as they were at one moment.
#[derive(Debug)]
pub struct Listing {
    /// `None` if the identity file is missing or damaged.
    identity: Option<Identity>,
    owner: Owner,
    files: Vec<File>,
}

/// Where reading can begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The first frame that the directory has ever had.
    Beginning,
    /// The checkpoint of everything before this frame.
    Checkpoint(Seq),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    Disk(DiskError),
    /// There is damage or a gap. The number is the frame of the log that reading had got to.
    Found(Finding, Seq),
    /// The file of this name was removed after the directory was listed.
    Gone(String),
}

impl Origin {
    /// Returns the first frame of the log that is read.
    pub const fn first(self) -> Seq {
        match self {
            Self::Beginning => Seq(1),
            Self::Checkpoint(first) => first,
        }
    }
}

impl Listing {
    pub fn new<D: Disk>(disk: &mut D) -> Result<Self, DiskError> {
        // The identity comes first, so that the files reach at least as far as it says.
        let is_identified = disk.names()?.iter().any(|name| name == IDENTITY);
        let identity = if is_identified { Identity::load(disk)?.ok() } else { None };
        let files = kept::list(disk)?;
        let owner = match &identity {
            Some(identity) => identity.home.owner(),
            None => newest_owner(disk, &files)?,
        };
        Ok(Self { identity, owner, files })
    }

    pub const fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub fn home(&self) -> Option<&Home> {
        self.identity.as_ref().map(|identity| &identity.home)
    }

    pub const fn owner(&self) -> Owner {
        self.owner
    }

    /// Whether the node has lost data, and has not recovered yet.
    pub fn has_lost(&self) -> bool {
        self.identity.as_ref().is_some_and(|identity| identity.loss != Loss::None)
    }

    /// Whether the node's cluster was ever given a shard.
    pub fn has_had_shards(&self) -> bool {
        self.identity
            .as_ref()
            .is_some_and(|identity| identity.reached.milestone == Milestone::Shards)
    }

    /// Returns the first frame of each segment, the oldest first.
    pub fn segments(&self) -> Vec<Seq> {
        self.files.iter().filter(|file| file.is_segment()).map(|file| file.first).collect()
    }

    /// Passes on the entries of the segment that begins with the frame `first`.
    pub fn read_segment<D: Disk>(
        &self,
        disk: &mut D,
        first: Seq,
        visit: &mut dyn FnMut(Entry<'_>),
    ) -> Result<(), ReadError> {
        let segments = self.files.iter().filter(|file| file.is_segment() && file.first == first);
        let mut files =
            Files { all: false, checkpoints: vec![], segments: segments.map(Source::of).collect() };
        let mut visit = |_: &mut D, entry: Entry<'_>| {
            visit(entry);
            Ok(())
        };
        let mut scan = Scan::run(disk, self.owner, &mut files, &mut visit, &mut |_| {});
        if let Ok(scan) = &mut scan {
            scan.findings.retain(|finding| finding.fault != Fault::Gap { expected: Seq(1) });
        }
        self.judge(disk, &files, scan).map(drop)
    }

    /// Returns where reading can begin, the oldest first.
    pub fn origins(&self) -> Vec<Origin> {
        let is_first = |file: &File| (file.kind, file.first) == (Kind::Segment, Seq(1));
        let beginning = self.files.first().is_some_and(is_first).then_some(Origin::Beginning);
        let checkpoints = self.files.iter().filter(|file| file.kind == Kind::Checkpoint);
        beginning
            .into_iter()
            .chain(checkpoints.map(|file| Origin::Checkpoint(file.first)))
            .collect()
    }

    /// Passes on the entries in the first frame of the checkpoint, if `origin` is one.
    pub fn read_first_frame<D: Disk>(
        &self,
        disk: &mut D,
        origin: Origin,
        visit: &mut dyn FnMut(Entry<'_>),
    ) -> Result<(), ReadError> {
        let mut files =
            Files { all: false, checkpoints: self.checkpoint(origin), segments: vec![] };
        let mut visit = |_: &mut D, entry: Entry<'_>| {
            visit(entry);
            Ok(())
        };
        let goes_on = |scan: &Scan| scan.frames == 0 && scan.findings.is_empty();
        let scan = Scan::run_while(disk, self.owner, &mut files, &mut visit, &mut |_| {}, &goes_on);
        self.judge(disk, &files, scan).map(drop)
    }

    /// Passes on the entries of the checkpoint and of the log after it, until `visit` breaks. Each comes with its frame
    /// of the log; those of the checkpoint come with the first frame after it.
    pub fn read<D: Disk>(
        &self,
        disk: &mut D,
        origin: Origin,
        visit: &mut dyn FnMut(Seq, Entry<'_>) -> ControlFlow<()>,
        progress: &mut dyn FnMut(Progress),
    ) -> Result<(), ReadError> {
        let segments = Vec::from_iter(self.files.iter().filter(|file| file.kind == Kind::Segment));
        let passed =
            segments.partition_point(|file| file.first <= origin.first()).saturating_sub(1);
        let segments = segments.into_iter().skip(passed);
        // An old segment may end before the checkpoint, if the frames in between were lost.
        let segments = segments.filter(|file| file.end.is_none_or(|end| end > origin.first()));
        let (checkpoints, segments) = (self.checkpoint(origin), segments.map(Source::of).collect());
        let mut files = Files { all: false, checkpoints, segments };
        let (frame, is_stopped) = (Cell::new(origin.first()), Cell::new(false));
        let mut visit = |_: &mut D, entry: Entry<'_>| {
            is_stopped.set(is_stopped.get() || visit(frame.get(), entry).is_break());
            Ok(())
        };
        let goes_on = |scan: &Scan| {
            frame.set(scan.next);
            !is_stopped.get() && scan.findings.is_empty()
        };
        let scan = Scan::run_while(disk, self.owner, &mut files, &mut visit, progress, &goes_on);
        if is_stopped.get() {
            return Ok(());
        }
        let next = self.judge(disk, &files, scan)?;
        match self.identity.as_ref().and_then(|identity| identity.ended) {
            Some(had) if had >= next => {
                let file = self.files.last().map_or(IDENTITY, |file| &file.name).to_owned();
                let fault = Fault::Shorter { had };
                Err(ReadError::Found(Finding { file, offset: 0, seq: Seq(0), fault }, next))
            }
            _ => Ok(()),
        }
    }

    fn checkpoint<F>(&self, origin: Origin) -> Vec<Source<F>> {
        let is_wanted = |file: &&File| {
            file.kind == Kind::Checkpoint && Origin::Checkpoint(file.first) == origin
        };
        self.files.iter().filter(is_wanted).take(1).map(Source::of).collect()
    }

    /// Returns the frame after the last one that a scan has read, or what has gone wrong in it.
    fn judge<D: Disk>(
        &self,
        disk: &mut D,
        files: &Files<D::File>,
        scan: Result<Scan, DiskError>,
    ) -> Result<Seq, ReadError> {
        let scan = scan.map_err(|error| match gone(disk, files) {
            Some(name) => ReadError::Gone(name),
            None => ReadError::Disk(error),
        })?;
        let Some(mut finding) = scan.findings.into_iter().next() else { return Ok(scan.next) };
        // A scan knows each file by the name that it had while it was live.
        let named = self.files.iter().find(|file| file.kind.name(file.first) == finding.file);
        finding.file = named.map_or(finding.file, |file| file.name.clone());
        Err(ReadError::Found(finding, scan.next))
    }
}

/// Returns the name of the first of `files` that the directory no longer has.
fn gone<D: Disk>(disk: &mut D, files: &Files<D::File>) -> Option<String> {
    let left = kept::list(disk).ok()?;
    let checkpoints = files.checkpoints.iter().map(|source| (Kind::Checkpoint, source));
    let mut all = checkpoints.chain(files.segments.iter().map(|source| (Kind::Segment, source)));
    all.find(|(kind, source)| !left.iter().any(|it| (it.kind, it.first) == (*kind, source.first)))
        .map(|(_, source)| source.name.clone())
}

/// Returns the owner according to the newest intact file header, for a directory without a readable identity file.
fn newest_owner<D: Disk>(disk: &mut D, files: &[File]) -> Result<Owner, DiskError> {
    for file in files.iter().rev() {
        let (opened, mut bytes) = (kept::open(disk, file.kind, file.first)?, [0; HEADER_SIZE]);
        let size = disk.read(&opened, 0, &mut bytes)?;
        if let Some(header) = Header::decode(file.kind, bytes.get(..size).unwrap_or_default()) {
            return Ok(header.owner);
        }
    }
    Ok(Owner::NOBODY)
}
