//! Reads a data directory to its end, for `quorate backup DIR` and `quorate verify DIR`.

use std::{cell::Cell, path::Path};

use base::record::Version;
use data::store::strong::Change;
use log::{Entry, Home, Verified};
use node::backup::{MalformedPart, Replay, Stamp};
use os::Directory;
use tool::{Failure, Progress};

use super::shard_part::ShardPart;

/// An item that is read from a data directory.
#[derive(Clone, Copy)]
pub(super) enum Item<'a> {
    /// A committed change to the strong databases, or a key from their snapshot.
    Change(Change<'a>),
    Entry(Entry<'a>),
}

/// The result of reading a data directory to its end.
pub(super) struct DirectoryScan {
    pub(super) verified: Verified,
    pub(super) strong: Replay,
    /// What is wrong with the data of the strong databases, although its checksums are right.
    pub(super) malformed: Option<MalformedPart>,
    /// Whether the files have a repair's mark of a gap.
    pub(super) is_repaired: bool,
}

impl DirectoryScan {
    /// Returns the number of faults found, including those that did not fit in the list of findings.
    pub(super) fn faults(&self) -> u64 {
        let Verified { findings, findings_more, .. } = &self.verified;
        findings.len() as u64 + findings_more + u64::from(self.malformed.is_some())
    }

    /// Whether a repair has dropped data that the node has not recovered yet.
    pub(super) const fn has_lost(&self) -> bool {
        self.verified.lost || self.strong.has_gap()
    }

    /// Whether what was read may lack writes that came before others.
    pub(super) fn has_holes(&self) -> bool {
        self.faults() > 0 || self.strong.has_gap()
    }

    /// Returns the part of the cluster that the directory covers, or `None` if its node does not belong to one of
    /// several shards.
    pub(super) fn part(&self) -> Option<ShardPart<'_>> {
        self.strong.sharded().map(ShardPart)
    }

    /// Whether the directory's node has no peers.
    pub(super) fn is_alone(&self) -> bool {
        is_alone(self.verified.home.as_ref())
    }
}

fn is_alone(home: Option<&Home>) -> bool {
    home.is_none_or(|home| home.others() == 0)
}

/// Reads a data directory, even one that a node is using, and passes each item to `visit`. Refuses a directory without
/// data, because a wrong path is more likely than an empty node.
pub(super) fn read_directory(
    path: &Path,
    visit: &mut dyn FnMut(Item<'_>),
) -> Result<DirectoryScan, Failure> {
    let read = Reader { path, damaged: None }.read(visit)?;
    let is_there = |read: &DirectoryScan| {
        let Verified { checkpoint, segments, home, .. } = &read.verified;
        checkpoint.is_some() || *segments > 0 || home.is_some() || read.faults() > 0
    };
    read.filter(is_there).ok_or_else(|| {
        let shown = path.display();
        Failure::Refused(format!(
            "{shown} is not a quorate data directory: it has no identity, checkpoint or log"
        ))
    })
}

/// Reads the current files of a directory, or its history in place of a damaged checkpoint. Each method returns `None`
/// if that history does not lead to the checkpoint's state.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub(super) path: &'a Path,
    /// The reading that has found the checkpoint damaged, if the history is wanted.
    pub(super) damaged: Option<&'a DirectoryScan>,
}

impl Reader<'_> {
    /// Passes on what a start of the node would apply.
    pub(super) fn read(
        self,
        visit: &mut dyn FnMut(Item<'_>),
    ) -> Result<Option<DirectoryScan>, Failure> {
        let mut directory = Directory::open_read_only(self.path).map_err(Failure::refused)?;
        let mut strong = Replay::new(is_alone(Home::read(&mut directory).as_ref()));
        let (mut malformed, mut is_repaired, mut newest) = (None, false, Stamp::default());
        let verified = self.scan(&mut |entry| match entry {
            Entry::Strong(_) if malformed.is_some() => {}
            Entry::Strong(part) => {
                if self.damaged.is_some() {
                    newest.advance(part);
                }
                malformed = strong.take(part, &mut |change| visit(Item::Change(change))).err();
            }
            _ => {
                is_repaired |= entry == Entry::Gap;
                strong.skip(entry);
                visit(Item::Entry(entry));
            }
        })?;
        let Some(verified) = verified else { return Ok(None) };
        if let Some(damaged) = self.damaged {
            // No segment has the keys of a snapshot from a leader, so the history may end before the checkpoint.
            let wanted = damaged.strong.stamp().position();
            let applied = strong.commit_up_to(wanted, &mut |change| visit(Item::Change(change)));
            malformed = malformed.or_else(|| applied.err());
            let reached = strong.stamp().position();
            if reached < wanted || (verified.findings.is_empty() && reached < newest.position()) {
                return Ok(None);
            }
        }
        Ok(Some(DirectoryScan { verified, strong, malformed, is_repaired }))
    }

    /// Passes on everything that is intact, also after damage. Sets `gap` to the last version before the first gap.
    pub(super) fn read_accepting_loss(
        self,
        gap: &Cell<Option<Version>>,
        visit: &mut dyn FnMut(Item<'_>),
    ) -> Result<Option<DirectoryScan>, Failure> {
        let (mut strong, mut malformed) = (Replay::accepting_loss(), None);
        let mut take = |strong: &mut Replay, part: &[u8], visit: &mut dyn FnMut(Item<'_>)| {
            if let Err(error) = strong.take(part, &mut |change| visit(Item::Change(change))) {
                malformed = Some(error);
            }
            gap.set(gap.get().or_else(|| strong.version_after_gap()));
        };
        let verified = self.scan(&mut |entry| match entry {
            Entry::Strong(part) => take(&mut strong, part, visit),
            _ => {
                strong.skip(entry);
                visit(Item::Entry(entry));
            }
        })?;
        let Some(verified) = verified else { return Ok(None) };
        let has_more = strong.skip_gaps(&mut |change| visit(Item::Change(change)));
        if has_more != Ok(false) {
            let again = self.scan(&mut |entry| {
                if let Entry::Strong(part) = entry {
                    take(&mut strong, part, visit);
                }
            })?;
            if again.is_none() {
                return Ok(None);
            }
        }
        // The record of their commit may be lost too.
        let is_damaged = strong.has_gap() || !verified.findings.is_empty();
        let rest = is_damaged.then(|| strong.commit_all(&mut |change| visit(Item::Change(change))));
        let malformed = malformed.or_else(|| has_more.err()).or_else(|| rest?.err());
        Ok(Some(DirectoryScan { verified, strong, malformed, is_repaired: false }))
    }

    fn scan(self, visit: &mut dyn FnMut(Entry<'_>)) -> Result<Option<Verified>, Failure> {
        let directory = &mut Directory::open_read_only(self.path).map_err(Failure::refused)?;
        let mut progress = Progress::new("reading");
        let show = &mut |read: log::Progress| progress.bytes(read.bytes, read.bytes_total);
        Ok(match self.damaged {
            Some(damaged) => log::verify_history(directory, &damaged.verified, visit, show)?,
            None => Some(log::verify(directory, visit, show)?),
        })
    }
}
