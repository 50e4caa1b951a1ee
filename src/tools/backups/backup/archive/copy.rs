//! One copy of a log in an archive. Its cluster and its end are found without reading the keys in between.
//!
//! Errors are texts that begin with the name of the copy.

use std::{
    cell::{Cell, OnceCell},
    fmt::Display,
    ops::ControlFlow,
};

use base::{
    members::ClusterIdentity,
    record::{Db, Record, Version},
    shards::{Catalog, is_user},
};
use data::{acl::FileHistory, store::strong::Change};
use log::{Entry, Fault, Finding, Home, Listing, Origin, ReadError, Seq, header::Kind};
use node::{
    backup::{HistoryError, Point, Replay, Stamp},
    lineage,
};
use tool::{Progress, output::escape_controls};

use crate::{
    backup::{directory::Item, history_files::HistoryFiles, source::Source},
    points,
};

pub(super) struct LogCopy {
    pub(super) source: Source,
    pub(super) home: Home,
    pub(super) identity: ClusterIdentity,
    /// As of the newest checkpoint.
    pub(super) parents: Parents,
    pub(super) may_have_shards: bool,
    end: OnceCell<Result<Stamp, String>>,
}

/// The record of [`lineage`].
#[derive(Clone, Debug, Default)]
pub(super) struct Parents {
    pub(super) clusters: Vec<ClusterIdentity>,
    pub(super) version: Version,
}

/// A replay, as far as it got.
pub(super) struct Replayed {
    pub(super) strong: Replay,
    pub(super) error: Option<String>,
}

impl Parents {
    pub(super) fn take(&mut self, entry: Entry<'_>) {
        if let Entry::Record(Record { db: Db::USERS, key: lineage::KEY, version, value, .. }) =
            entry
            && version > self.version
        {
            *self = Self { clusters: value.and_then(lineage::decode).unwrap_or_default(), version };
        }
    }
}

impl LogCopy {
    /// Returns `None` if the copy ends before its cluster has formed.
    pub(super) fn open(source: Source) -> Result<Option<Self>, String> {
        let (mut files, listing) = list(&source)?;
        if listing.is_empty() {
            return Ok(None);
        }
        let home = listing.home().cloned();
        let home = home.ok_or_else(|| named(&source, "its identity file is missing or damaged"))?;
        let (mut parents, mut found) = (Parents::default(), Err(no_origin(&source, &listing)));
        for origin in listing.origins().into_iter().rev() {
            found = identify(&mut files, &listing, origin, &mut parents)
                .map_err(|e| describe(&source, e));
            if found.is_ok() {
                break;
            }
        }
        let identity = match &source {
            Source::S3(archive) => Some(archive.identity()),
            Source::Folder(_) | Source::Node(_) => {
                found?.or_else(|| home.configuration.as_ref()?.identity())
            }
        };
        // A restored checkpoint can reach the archive before its node has recorded the shards in the identity file.
        let is_restored = listing.origins().last() == Some(&Origin::Checkpoint(Seq(1)));
        let (may_have_shards, end) = (listing.has_had_shards() || is_restored, OnceCell::new());
        Ok(identity.map(|identity| Self { source, home, identity, parents, may_have_shards, end }))
    }

    /// Returns the last position that is marked as committed, with the time of the last entry.
    pub(super) fn end(&self) -> Result<Stamp, String> {
        self.end.get_or_init(|| self.find_end()).clone()
    }

    fn find_end(&self) -> Result<Stamp, String> {
        let ((mut files, listing), mut end) = (list(&self.source)?, Stamp::default());
        let failed = |error| describe(&self.source, error);
        let advance = |end: &mut Stamp, entry: Entry<'_>| {
            if let Entry::Strong(part) = entry {
                end.advance(part);
            }
        };
        let origin = listing.origins().pop().unwrap_or(Origin::Beginning);
        for first in listing.segments().into_iter().rev() {
            listing
                .read_segment(&mut files, first, &mut |entry| advance(&mut end, entry))
                .map_err(failed)?;
            if end.index > 0 && end.time_ms.is_some() {
                return Ok(end);
            } else if first <= origin.first() {
                break;
            }
        }
        listing
            .read_first_frame(&mut files, origin, &mut |entry| advance(&mut end, entry))
            .map_err(failed)?;
        Ok(end)
    }

    /// Whether the history still goes back to an empty directory.
    pub(super) fn begins_empty(&self) -> bool {
        list(&self.source).is_ok_and(|(_, it)| it.origins().first() == Some(&Origin::Beginning))
    }

    /// Whether the whole history is readable, and has no key, library or user.
    pub(super) fn is_blank(&self) -> bool {
        let Ok((mut files, listing)) = list(&self.source) else { return false };
        listing.origins().into_iter().all(|origin| {
            let (mut strong, mut has_data) = (Replay::new(false), false);
            let mut look = |_, entry: Entry<'_>| {
                match entry {
                    Entry::Record(record) => has_data |= record.db != Db::USERS,
                    Entry::Strong(part) => {
                        let taken = strong.take(part, &mut |change| has_data |= is_data(change));
                        has_data |= taken.is_err() || has_changed_users(&strong.users().catalog);
                    }
                    _ => {}
                }
                if has_data { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            };
            let read = listing.read(&mut files, origin, &mut look, &mut |_| {});
            read.is_ok() && !has_data && !strong.is_stuck()
        })
    }

    /// Replays the newest checkpoint and all of the log after it, as a restart would.
    pub(super) fn replay(&self, visit: &mut dyn FnMut(Item<'_>)) -> Replayed {
        let mut strong = Replay::new(false);
        let error = self.replay_into(&mut strong, visit).err();
        Replayed { strong, error }
    }

    fn replay_into(
        &self,
        strong: &mut Replay,
        visit: &mut dyn FnMut(Item<'_>),
    ) -> Result<(), String> {
        let ((mut files, listing), mut taken) = (list(&self.source)?, Ok(()));
        let origin = listing.origins().pop().ok_or_else(|| no_origin(&self.source, &listing))?;
        // A checkpoint gets its name only after its first segment.
        if listing.segments().last() < Some(&origin.first()) {
            let name = Kind::Segment.name(origin.first());
            return Err(named(&self.source, format_args!("{name} is missing")));
        }
        let mut take = |_, entry: Entry<'_>| {
            match entry {
                Entry::Strong(part) => {
                    taken = strong.take(part, &mut |change| visit(Item::Change(change)))
                }
                _ => visit(Item::Entry(entry)),
            }
            if taken.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let mut progress = Progress::new("reading");
        let mut show = |read: log::Progress| progress.bytes(read.bytes, read.bytes_total);
        listing
            .read(&mut files, origin, &mut take, &mut show)
            .map_err(|e| describe(&self.source, e))?;
        taken.map_err(|malformed| named(&self.source, malformed))?;
        if self.source.uploaded().is_some_and(|proof| strong.commit_index() < proof.position) {
            return Err(named(&self.source, "its log ends earlier than its manifest says"));
        }
        if strong.has_gap() || strong.version(self.home.slots).is_none() {
            return Err(named(&self.source, "it has no complete snapshot"));
        }
        Ok(())
    }

    /// Replays the strong databases up to a point.
    pub(super) fn replay_before(
        &self,
        point: Point,
        visit: &mut dyn FnMut(Item<'_>),
    ) -> Result<Replay, String> {
        let (mut files, timeline) = self.source.open().map_err(|why| named(&self.source, why))?;
        let mut progress = Progress::new("reading");
        let mut show = |read: log::Progress| progress.bytes(read.bytes, read.bytes_total);
        let complete_ms = self.source.uploaded().map_or(0, |proof| proof.time_ms);
        match timeline.recover(
            &mut files,
            point,
            complete_ms,
            &mut |change| visit(Item::Change(change)),
            &mut show,
        ) {
            Ok(recovered) => Ok(recovered.strong),
            Err(HistoryError::Outside(spans)) => Err(named(
                &self.source,
                format_args!("its history reaches {}", points::describe_spans(&spans)),
            )),
            Err(error) => Err(named(&self.source, error)),
        }
    }
}

/// Reads from `origin` until the identity of the cluster, which comes first except in older checkpoints.
fn identify(
    files: &mut HistoryFiles,
    listing: &Listing,
    mut origin: Origin,
    parents: &mut Parents,
) -> Result<Option<ClusterIdentity>, ReadError> {
    let found = Cell::new(None);
    let mut look = |_, entry: Entry<'_>| {
        parents.take(entry);
        let Entry::Cluster { identity } = entry else { return ControlFlow::Continue(()) };
        found.set(Some(identity));
        ControlFlow::Break(())
    };
    // A restored checkpoint is older than its cluster, whose identity is then in the log.
    if origin == Origin::Checkpoint(Seq(1)) {
        listing.read_first_frame(files, origin, &mut |entry| _ = look(Seq(1), entry))?;
        origin = Origin::Beginning;
    }
    if found.get().is_none() {
        listing.read(files, origin, &mut look, &mut |_| {})?;
    }
    Ok(found.get())
}

fn is_data(change: Change<'_>) -> bool {
    change.key().is_some() || matches!(change, Change::Library { bytes: [_, ..], .. })
}

pub(super) fn list(source: &Source) -> Result<(HistoryFiles, Listing), String> {
    let mut files = source.files().map_err(|why| named(source, why))?;
    let listing = Listing::new(&mut files).map_err(|error| named(source, error))?;
    Ok((files, listing))
}

pub(super) fn describe(source: &Source, error: ReadError) -> String {
    match error {
        ReadError::Disk(error) => named(source, error),
        ReadError::Found(Finding { fault: Fault::Gap { expected }, .. }, _) => {
            let name = Kind::Segment.name(expected);
            named(source, format_args!("{name} is missing, or the segment before it is cut off"))
        }
        ReadError::Found(finding, _) => named(source, finding),
        ReadError::Gone(file) => named(source, HistoryError::GivenUp(file)),
    }
}

fn no_origin(source: &Source, listing: &Listing) -> String {
    let first = listing.segments().first().copied().unwrap_or_default();
    named(source, format_args!("{} is missing", Kind::Checkpoint.name(first)))
}

pub(super) fn named(source: &Source, why: impl Display) -> String {
    format!("{}: {}", source.name(), escape_controls(why))
}

/// Whether a log has other users than those of the ACL file with which its cluster was founded, which have no stamp.
fn has_changed_users(users: &Catalog) -> bool {
    let is_changed = |name: &[u8]| is_user(name) && users.version(name).tag() > 0;
    users.number > 0
        && (users.value(FileHistory::KEY).is_none()
            || users.entries.keys().any(|name| is_changed(name)))
}
