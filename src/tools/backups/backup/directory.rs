//! Reads a data directory to its end, for `quorate backup DIR` and `quorate verify DIR`.

use std::path::Path;

use data::store::strong::Change;
use log::{Entry, Home, Verified};
use node::backup::{MalformedPart, Replay};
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
    let mut directory = Directory::open_read_only(path).map_err(Failure::refused)?;
    let (mut strong, mut malformed) =
        (Replay::new(is_alone(Home::read(&mut directory).as_ref())), None);
    let mut take = |entry: Entry<'_>| match entry {
        Entry::Strong(_) if malformed.is_some() => {}
        Entry::Strong(part) => {
            malformed = strong.take(part, &mut |change| visit(Item::Change(change))).err();
        }
        _ => {
            strong.skip(entry);
            visit(Item::Entry(entry));
        }
    };
    let mut progress = Progress::new("reading");
    let mut show = |read: log::Progress| progress.bytes(read.bytes, read.bytes_total);
    let verified = log::verify(&mut directory, &mut take, &mut show)?;
    let is_there =
        verified.checkpoint.is_some() || verified.segments > 0 || verified.home.is_some();
    let read = DirectoryScan { verified, strong, malformed };
    if is_there || read.faults() > 0 {
        return Ok(read);
    }
    let shown = path.display();
    Err(Failure::Refused(format!(
        "{shown} is not a quorate data directory: it has no identity, checkpoint or log"
    )))
}
