//! Follows the positions of the uploaded entries as a reader will, to make sure that they form one Raft log.
//!
//! A new leader reads its log from some point before the end of the archive. What the archive has as committed is left
//! out. If a later commit record names an entry that does not descend from that, the logs have a gap or have diverged.
//! Commit records of later terms are left out too: the run of a leader in between would hide those entries again.

use std::collections::VecDeque;

use xxhash_rust::xxh3::xxh3_64;

use base::probe::{Mutant, planted};
use log::Entry;
use node::backup::Outline;
use raft::{Position, Term};

use crate::store::Error;

/// Only the end of an entry is checksummed. It has the time of the entry.
const CHECKED_SIZE: usize = 128;

/// A Raft entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) at: Position,
    /// Tells entries apart after all disks were set back, when positions repeat. 0 if it is not known.
    pub(crate) checksum: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Chain {
    /// The term of the run.
    term: Term,
    has_later_commit: bool,
    committed: Link,
    /// The entries after `committed`.
    open: VecDeque<Link>,
    /// The position of a backup that the log may adopt.
    backup: Option<Position>,
    /// The parts with keys so far, while a snapshot has begun and not ended.
    loading: Option<u64>,
    has_snapshot: bool,
}

impl Chain {
    pub(crate) fn new(term: Term) -> Self {
        Self::after(Link::default(), term)
    }

    pub(crate) fn after(committed: Link, term: Term) -> Self {
        Self { term, committed, ..Self::default() }
    }

    /// Whether a commit record of a later term was left out.
    pub(crate) const fn has_later_commit(&self) -> bool {
        self.has_later_commit
    }

    pub(crate) const fn committed(&self) -> Link {
        self.committed
    }

    /// Whether the entries began with a snapshot of a Raft log, rather than with a backup or with nothing.
    pub(crate) const fn has_snapshot(&self) -> bool {
        self.has_snapshot
    }

    /// Appends to `out` those entries of a frame that belong in the archive, and returns their number.
    pub(crate) fn copy(&mut self, mut frame: &[u8], out: &mut Vec<u8>) -> Result<u64, Error> {
        let mut count = 0;
        loop {
            let before = frame;
            let entry = Entry::split_first(&mut frame)
                .map_err(|error| Error::in_source(&error.to_string()))?;
            let is_wanted = match entry {
                None => return Ok(count),
                Some(Entry::Strong(part)) => self.take(part)?,
                Some(
                    Entry::Cluster { .. } | Entry::Configuration { .. } | Entry::Formed { .. },
                ) => true,
                Some(entry) => !entry.is_of_replica(),
            };
            if is_wanted {
                out.extend_from_slice(&before[..before.len() - frame.len()]);
                count += 1;
            }
        }
    }

    /// Returns whether a reader needs the part.
    fn take(&mut self, part: &[u8]) -> Result<bool, Error> {
        let incomplete = || Error::in_source("its checkpoint is incomplete");
        let diverged = || Error::in_source("its log does not continue the archive");
        match Outline::of(part).ok_or_else(|| Error::in_source("its log can't be decoded"))? {
            Outline::Adopted => self.committed.at = self.backup.take().unwrap_or(self.committed.at),
            Outline::Backup(at) => (self.backup, self.loading) = (Some(at), Some(0)),
            Outline::Begin(at) if at.term > self.term => {
                return Err(Error::in_source("its checkpoint is of a later term"));
            }
            Outline::Begin(at) => {
                (self.committed.at, self.loading, self.has_snapshot) = (at, Some(0), true)
            }
            Outline::Keys => *self.loading.as_mut().ok_or_else(incomplete)? += 1,
            Outline::End { parts } if self.loading == Some(parts) => self.loading = None,
            Outline::End { .. } => return Err(incomplete()),
            Outline::Commit(_) if self.loading.is_some() => return Err(incomplete()),
            Outline::Commit(at) if at <= self.committed.at => return Ok(false),
            Outline::Commit(at) if at.term > self.term => {
                self.has_later_commit = true;
                return Ok(false);
            }
            Outline::Commit(at) => match self.open_up_to(at) {
                Some(count) => {
                    self.committed = self.open.drain(..count).next_back().unwrap_or(self.committed)
                }
                None if planted(Mutant::UploadsAcrossGap) => {
                    *self = Self::after(Link { at, checksum: 0 }, self.term)
                }
                None => return Err(diverged()),
            },
            Outline::Entry { previous, at } => {
                let checksum = xxh3_64(&part[part.len().saturating_sub(CHECKED_SIZE)..]);
                if at == self.committed.at && ![0, checksum].contains(&self.committed.checksum) {
                    return Err(diverged());
                }
                let Some(count) = self.open_up_to(previous) else { return Ok(false) };
                self.open.truncate(count);
                self.open.push_back(Link { at, checksum });
            }
            Outline::Other => {}
        }
        Ok(true)
    }

    /// Returns the number of open entries up to `at`, if that is one of them or the last committed one.
    fn open_up_to(&self, at: Position) -> Option<usize> {
        let count = usize::try_from(at.index.0.checked_sub(self.committed.at.index.0)?).ok()?;
        let link = if count == 0 { &self.committed } else { self.open.get(count - 1)? };
        (link.at == at).then_some(count)
    }
}
