//! Finds the files that can stand in for a damaged or missing checkpoint: an earlier checkpoint of the
//! [history](super::kept), or the beginning of the log, and the segments from there on.
//!
//! They give the same state as the checkpoint, unless that was a snapshot from a leader, whose keys are in no segment.
//! The replay then finds that the entries after it don't continue the log.

use super::{
    disk::{Disk, DiskError},
    entry::Entry,
    frame::Seq,
    header::{Kind, Owner},
    kept::{self, File},
    scan::{Fault, Files, Finding, Scan, Source},
};

#[derive(Debug)]
pub(super) struct Fallback {
    /// `None` stands for the empty directory.
    checkpoint: Option<File>,
    /// All segments after that, including the current ones.
    segments: Vec<File>,
    /// The start of the checkpoint that is replaced.
    pub(super) replaced: Seq,
}

impl Fallback {
    /// Returns the shortest history that is intact up to the newest checkpoint, if the `findings` in the current files
    /// show that this checkpoint is damaged or missing.
    pub(super) fn find<D: Disk>(
        disk: &mut D,
        owner: Owner,
        findings: &[Finding],
    ) -> Result<Option<Self>, DiskError> {
        let Some(replaced) = findings.first().and_then(lost_checkpoint) else { return Ok(None) };
        let files = kept::list(disk)?;
        let is_earlier = |file: &&File| !file.is_segment() && file.first < replaced;
        // A restored checkpoint starts at frame 1, and comes before the first segment.
        let began_empty = files.first().is_some_and(|it| it.is_segment() && it.first == Seq(1));
        let checkpoints = files.iter().rev().filter(is_earlier).cloned().map(Some);
        for checkpoint in checkpoints.chain(began_empty.then_some(None)) {
            let start = checkpoint.as_ref().map_or(Seq(1), |checkpoint| checkpoint.first);
            let is_needed = |it: &&File| it.is_segment() && it.end.is_none_or(|end| end > start);
            let segments = files.iter().filter(is_needed).cloned().collect();
            let fallback = Self { checkpoint, segments, replaced };
            let mut history = fallback.files();
            history.segments.retain(|segment| segment.first < replaced);
            let nothing = &mut |_: &mut D, _: Entry<'_>| Ok(());
            let is_intact = |scan: &Scan| scan.findings.is_empty();
            let scan =
                Scan::run_while(disk, owner, &mut history, nothing, &mut |_| {}, &is_intact)?;
            // An earlier checkpoint does not help if a segment is damaged, because it needs that segment too.
            if scan.findings.first().and_then(lost_checkpoint).is_none() {
                return Ok((is_intact(&scan) && scan.end >= replaced).then_some(fallback));
            }
        }
        Ok(None)
    }

    pub(super) fn files<F>(&self) -> Files<F> {
        let checkpoints = self.checkpoint.iter().map(Source::of).collect();
        Files { all: false, checkpoints, segments: self.segments.iter().map(Source::of).collect() }
    }

    /// Whether the directory still has the files. A disk that fills up gives up its history.
    pub(super) fn exists<D: Disk>(&self, disk: &mut D) -> Result<bool, DiskError> {
        let names = disk.names()?;
        Ok(self.checkpoint.iter().chain(&self.segments).all(|file| names.contains(&file.name)))
    }
}

/// Returns the start of the checkpoint that a finding shows to be damaged or missing.
fn lost_checkpoint(finding: &Finding) -> Option<Seq> {
    let (kind, first) = Kind::of(&finding.file)?;
    (kind == Kind::Checkpoint || finding.fault == Fault::Gap { expected: Seq(1) }).then_some(first)
}
