//! Reads the archive of a whole cluster, in a directory or in S3 (`docs/reference/archive.md`).
//!
//! | module | what it owns |
//! |---|---|
//! | `copy` | one node's folder, or one history in S3 |
//! | `cluster` | the copies of one cluster or shard, and which of them is read |
//! | `choice` | which of several clusters is meant |
//! | `plan` | the point at which each shard is taken |
//! | `merged`, `checkpoint` | the recovered data as the entries of a backup, and as a data directory |
//! | `retention` | the repetition of a reading during which old files were removed |
//! | `verify` | the check of all files |
//! | `empty_node` | what a starting node does about its archive |
//! | `owners` | whether a node may write there |
//!
//! Nothing here writes to an archive.

mod checkpoint;
mod choice;
mod cluster;
mod copy;
mod empty_node;
mod merged;
mod owners;
mod plan;
mod retention;
mod verify;

use std::{collections::BTreeMap, fs, io::ErrorKind, path::Path, time::Duration};

use base::shards::ShardId;
use log::{Disk as _, Home, header::Kind};
use os::{Directory, S3Archive};
use tool::{Failure, files::S3Object, output::escape_controls};

use super::{Accounts, directory::Item, source::Source};
pub(crate) use choice::Wanted;
use cluster::Cluster;
use copy::LogCopy;
pub use empty_node::{Founder, NodeArchive};
pub(crate) use plan::Plan;
pub(crate) use retention::read_despite_retention;

/// The pause before a node tries an archive again that it could not list.
const ARCHIVE_PAUSE: Duration = Duration::from_secs(2);

pub(crate) struct Archive {
    /// The name to show in messages.
    pub(crate) name: String,
    /// The oldest first. Each shard counts as a cluster.
    clusters: Vec<Cluster>,
    /// What is wrong with each copy whose cluster is unknown.
    pub(super) unreadable: Vec<String>,
    /// The folders of nodes that end before their cluster has formed.
    unformed: Vec<String>,
}

impl Archive {
    /// Whether an argument names a directory, or an S3 address that is not that of a backup file.
    pub(crate) fn may_be_at(path: &Path) -> Result<bool, Failure> {
        if s3::Address::parse(path).is_ok_and(|address| S3Archive::contains(&address)) {
            return Ok(true);
        }
        match S3Object::at(path)? {
            Some(object) => Ok(!object.exists()?),
            None => Ok(path.is_dir()),
        }
    }

    /// Whether an argument names an archive in S3, or a directory whose subfolders are the archives of nodes.
    pub(crate) fn has_root_at(path: &Path) -> Result<bool, Failure> {
        if s3::Address::is_s3(path) {
            return Self::may_be_at(path);
        }
        let mut folders = fs::read_dir(path).into_iter().flatten().flatten();
        Ok(!has_log(path)
            && folders.any(|folder| log::archive::is_archive(&names_in(&folder.path()))))
    }

    /// Lists the copies, and reads the beginning of each. `path` may also be a single copy.
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let (mut copies, mut unreadable) =
            (BTreeMap::<(u64, u64), Vec<LogCopy>>::new(), Vec::new());
        let mut unformed = Vec::new();
        for source in list(path)? {
            match LogCopy::open(source.clone()) {
                Ok(Some(copy)) => copies
                    .entry((copy.identity.to_bits(), copy.home.cluster))
                    .or_default()
                    .push(copy),
                Ok(None)
                    if source.files().is_ok_and(|mut files| Home::read(&mut files).is_some()) =>
                {
                    unformed.push(source.name())
                }
                Ok(None) => {}
                Err(why) => unreadable.push(why),
            }
            source.check_store()?;
        }
        let identities = Vec::from_iter(copies.keys().map(|(identity, _)| *identity));
        let is_shared =
            |identity| identities.iter().filter(|other| **other == identity).count() > 1;
        let clusters = copies
            .into_iter()
            .map(|((identity, _), all)| Cluster::new(all, is_shared(identity)))
            .collect();
        Ok(Self { name: escape_controls(path.display()), clusters, unreadable, unformed })
    }

    /// Returns the shard whose folder was named, if that is one of several.
    pub(crate) fn named_shard(&self) -> Option<ShardId> {
        let named =
            self.clusters.iter().find(|cluster| cluster.copies[0].source.name() == self.name)?;
        named.shard_state().filter(|state| state.is_sharded()).map(|state| state.me)
    }

    /// Fails if S3 has failed a read. That failure takes the place of any other, which may be due to it.
    pub(crate) fn check_store(&self) -> Result<(), Failure> {
        let mut copies = self.clusters.iter().flat_map(|cluster| &cluster.copies);
        copies.try_for_each(|copy| copy.source.check_store())
    }

    /// Fails if a copy can't be read, since it may have the newest data.
    fn check_readable(&self) -> Result<(), Failure> {
        if self.unreadable.is_empty() {
            return Ok(());
        }
        Err(Failure::Refused(format!(
            "{}\nThat may be the newest data. To do without it, move it out of the archive",
            self.unreadable.join("\n")
        )))
    }
}

/// Returns the users and settings at the end of one copy.
pub(super) fn newest_accounts(source: &Source) -> Result<Accounts, Failure> {
    let copy = LogCopy::open(source.clone()).map_err(Failure::Refused)?;
    let copy =
        copy.ok_or_else(|| Failure::Refused(format!("{} belongs to no cluster", source.name())))?;
    let mut accounts = Accounts::default();
    let replayed = copy.replay(&mut |item| {
        if let Item::Entry(entry) = item {
            accounts.take(entry);
        }
    });
    match replayed.error {
        Some(why) => Err(Failure::Refused(why)),
        None => Ok(accounts.of_replay(&replayed.strong)),
    }
}

fn list(path: &Path) -> Result<Vec<Source>, Failure> {
    if let Some(object) = S3Object::at(path)? {
        let found = S3Archive::find(&object.address).map_err(|error| match error.kind() {
            ErrorKind::InvalidData => Failure::refused(error),
            _ => Failure::Remote(format!("can't read the archive: {error}")),
        })?;
        return Ok(found.into_iter().map(|archive| Source::S3(Box::new(archive))).collect());
    }
    if has_log(path) {
        return Ok(vec![Source::Folder(path.to_owned())]);
    }
    let failed =
        |e| Failure::Refused(format!("can't read {}: {e}", escape_controls(path.display())));
    let entries = fs::read_dir(path).map_err(failed)?.map(|entry| Ok(entry?.path()));
    let mut folders = entries.collect::<Result<Vec<_>, _>>().map_err(failed)?;
    folders.retain(|folder| folder.is_dir() && !folder.ends_with("lost+found"));
    folders.sort();
    Ok(folders.into_iter().map(Source::Folder).collect())
}

fn names_in(folder: &Path) -> Vec<String> {
    Directory::open_read_only(folder).and_then(|mut folder| folder.names()).unwrap_or_default()
}

fn has_log(folder: &Path) -> bool {
    names_in(folder).iter().any(|name| Kind::of(name).is_some())
}
