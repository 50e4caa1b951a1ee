//! One copy of a history, in a folder, in S3 or at a running node, and the group of all copies of one shard.

use std::{
    io,
    path::{Path, PathBuf},
};

use base::{members::ClusterIdentity, shards::ShardId};
use client::{BUSY_TIMEOUT, ConnectOptions, Connection, Target};
use log::Disk as _;
use node::backup::Timeline;
use os::{Directory, S3Archive};
use tool::{
    Failure,
    output::{escape_controls, now_ms},
};

use super::history_files::HistoryFiles;

#[derive(Default)]
pub(crate) struct Histories {
    pub(crate) groups: Vec<Group>,
    /// For a whole archive, the clusters that a restore of these histories replaces.
    pub(crate) replaced: Vec<ClusterIdentity>,
}

/// The members of one shard, or of a cluster without shards. Each has a copy of the same log.
pub(crate) struct Group {
    /// `None` without shards, and for folders, whose shard only their log can tell.
    pub(crate) shard: Option<ShardId>,
    /// Whether this is the first or only shard of a whole cluster, as opposed to one folder that was named.
    pub(crate) is_first: bool,
    /// Never empty.
    pub(crate) sources: Vec<Source>,
}

/// One node's copy of a history.
#[derive(Clone)]
pub(crate) enum Source {
    Folder(PathBuf),
    Node(Box<(Target, ConnectOptions)>),
    S3(Box<S3Archive>),
}

/// Evidence that a copy lacks nothing: once it reaches `position`, it has all that was committed before `time_ms`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proof {
    pub(crate) time_ms: u64,
    pub(crate) position: u64,
}

impl Group {
    /// Returns a name that tells the group from others.
    pub(crate) fn name(&self) -> String {
        self.shard.map_or_else(|| self.sources[0].name(), |shard| format!("shard {shard}"))
    }
}

impl Source {
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Folder(path) => escape_controls(path.display()),
            Self::Node(node) => escape_controls(&node.0),
            Self::S3(archive) => archive.address().to_string(),
        }
    }

    /// Whether this is a node that is reached with a login or with TLS.
    pub(crate) fn is_protected(&self) -> bool {
        matches!(self, Self::Node(node) if node.1.is_protected())
    }

    /// Whether this is a folder that its node has given up, because it was set back to older data.
    pub(super) fn is_set_aside(&self) -> bool {
        let Self::Folder(path) = self else { return false };
        path.extension().is_some_and(|end| end.as_encoded_bytes().starts_with(b"until-"))
    }

    /// Returns how far an archive in S3 is complete.
    pub(super) fn uploaded(&self) -> Option<Proof> {
        let Self::S3(archive) = self else { return None };
        let (time_ms, position) = archive.complete_until();
        Some(Proof { time_ms, position })
    }

    /// Fails if S3 has failed a read. Whatever seemed to be wrong with the copy may then be due to that.
    pub(super) fn check_store(&self) -> Result<(), Failure> {
        let Self::S3(archive) = self else { return Ok(()) };
        let Some(why) = archive.outage() else { return Ok(()) };
        Err(Failure::Remote(format!("can't read the archive: {why}")))
    }

    pub(super) fn files(&self) -> Result<HistoryFiles, String> {
        Ok(match self {
            Self::Folder(path) => {
                HistoryFiles::Folder(Directory::open_read_only(path).map_err(escape_controls)?)
            }
            Self::S3(archive) => {
                HistoryFiles::S3(Box::new(archive.open().map_err(escape_controls)?))
            }
            Self::Node(node) => HistoryFiles::Node(Box::new(
                Connection::connect(&node.0, &node.1, BUSY_TIMEOUT).map_err(escape_controls)?,
            )),
        })
    }

    /// Lists the files as they are now.
    pub(crate) fn open(&self) -> Result<(HistoryFiles, Timeline), String> {
        let mut files = self.files()?;
        let timeline = Timeline::open(&mut files).map_err(escape_controls)?;
        Ok((files, timeline))
    }

    /// Tries to prove that this copy lacks nothing up to now. The proof holds for files that are listed afterwards.
    pub(crate) fn prove(&self) -> Result<Proof, String> {
        let time_ms = now_ms();
        let position = match self {
            Self::Folder(path) if is_archive(path) => {
                return Err("an archive may lack the last writes".to_owned());
            }
            Self::Folder(_) if self.open()?.1.is_only_copy() => 0,
            Self::Folder(_) => return Err("other members may have later writes".to_owned()),
            Self::S3(_) => return Ok(self.uploaded().expect("it is in S3")),
            Self::Node(node) => commit_index(&node.0, &node.1).map_err(escape_controls)?,
        };
        Ok(Proof { time_ms, position })
    }
}

/// Whether a folder is one node's archive. One that can't be listed may be.
fn is_archive(path: &Path) -> bool {
    let names = Directory::open_read_only(path).and_then(|mut directory| directory.names());
    names.ok().is_none_or(|names| log::archive::is_archive(&names))
}

/// Returns a position that no acknowledged write is after.
fn commit_index(target: &Target, options: &ConnectOptions) -> io::Result<u64> {
    let mut connection = Connection::connect(target, options, BUSY_TIMEOUT)?;
    // A snapshot begins only when the node has all acknowledged writes. It ends with the connection.
    connection.call_checked(&["SNAPSHOT", "0", "0"])?;
    let info = connection.call_checked(&["INFO", "strong"])?;
    let index = info.info_field("commit_index").and_then(|index| index.parse().ok());
    index.ok_or_else(|| io::Error::other("INFO has no field commit_index"))
}
