//! Finds the copies of each shard's history, for `quorate history` and `quorate backup --before`.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use base::{members::ClusterIdentity, shards::ShardId};
use client::{
    BUSY_TIMEOUT, ConnectOptions, Connection, LazyOptions, Remote, Target, Targets,
    members_by_shard,
};
use log::Disk as _;
use node::backup::Timeline;
use os::{Directory, S3Archive};
use tool::{
    Failure,
    output::{escape_controls, now_ms, warn},
};

use super::{
    archive::{Archive, Wanted},
    history_files::HistoryFiles,
};

/// The ACL rules that allow all requests for the history of a cluster.
const USER_RULES: &str = "%R~* &* alldbs +info +status +shards|json +snapshot +history";
/// Number of times that a node's files are read again, if they lack entries that the node knows to be committed.
pub(crate) const REREADS_MAX: usize = 5;
/// The pause before the files are read again. A node logs its commit index within a heartbeat.
pub(crate) const READ_PAUSE: Duration = Duration::from_millis(500);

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

/// Returns the groups in the folder `dir`, or else those of the cluster at `from`, where the first shard comes first.
/// Folders that can't be read cause a warning, which is also added to `skipped`.
pub(crate) fn find(
    dir: Option<&Path>,
    from: Option<&str>,
    login: LazyOptions<'_>,
    skipped: &mut Vec<String>,
) -> Result<Vec<Group>, Failure> {
    if let Some(dir) = dir {
        return Ok(find_in(dir, None, skipped)?.groups);
    }
    let from = Targets::parse(from.unwrap_or_default())?;
    let options = login()?.for_targets(&from)?.required(true);
    let Remote { address: target, options, mut connection, .. } =
        Remote::connect_any(&from, &options, BUSY_TIMEOUT)?;
    let shards = members_by_shard(&mut connection, &target)
        .map_err(|error| Failure::Remote(with_advice(format!("{target}: {error}"))))?;
    let group = |(shard, names): (Option<ShardId>, Vec<String>)| {
        let source = |name: &String| {
            let is_given = *name == target.to_string();
            let node = if is_given { target.clone() } else { Target::parse(name)? };
            Ok(Source::Node(Box::new((node, options.required(is_given || names.len() == 1)))))
        };
        let is_first = shard.is_none_or(|shard| shard == ShardId::FIRST);
        Ok(Group {
            shard,
            is_first,
            sources: names.iter().map(source).collect::<Result<_, Failure>>()?,
        })
    };
    shards.into_iter().filter(|(_, names)| !names.is_empty()).map(group).collect()
}

/// `dir` is the folder of one node, or an archive. `time_ms` is the time of the wanted state, which decides between a
/// restored cluster and its predecessor.
pub(super) fn find_in(
    dir: &Path,
    time_ms: Option<u64>,
    skipped: &mut Vec<String>,
) -> Result<Histories, Failure> {
    let own = Source::Folder(dir.to_owned());
    if !s3::Address::is_s3(dir) && !own.open().map_err(Failure::Refused)?.1.is_empty() {
        let groups = vec![Group { shard: None, is_first: false, sources: vec![own] }];
        return Ok(Histories { groups, replaced: Vec::new() });
    }
    let archive = Archive::open(dir)?;
    for text in archive.unreadable.iter().map(|why| format!("a copy is left out: {why}")) {
        warn(format_args!("{text}"));
        skipped.push(text);
    }
    archive.groups(Wanted { time_ms, ..Wanted::default() })
}

/// Adds to an error what to do about a node's refusal, if it has one.
pub(crate) fn with_advice(error: String) -> String {
    // A node reports only the first missing permission, so list them all.
    if error.contains("NOPERM") {
        format!("{error}\nReading the history needs these ACL rules: {USER_RULES}")
    } else if error.contains("ERR unknown command") {
        format!("{error}\nA node of an earlier release keeps no history")
    } else {
        error
    }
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
