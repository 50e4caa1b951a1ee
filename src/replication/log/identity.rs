//! The file `identity`: which node a data directory belongs to, and what its last incarnation knew about its log.
//!
//! ```text
//! quorate identity 11
//! cluster 6f1c0e6f2f1d3a77
//! node 0
//! slots 16384
//! incarnation 1764000000000
//! birth 1763000000000
//! lost no
//! begun 4711
//! fsync everysec
//! boot 0c3a51de-8a0b-4a5c-9f6e-5b8b5c1f2a10
//! members localhost:9000 localhost:9001 localhost:9002
//! ended 4913
//! history 1763900000000:4710 1764000000000
//! checksum 83f7c1a2b4d5e6f7
//! ```
//!
//! - `birth` is the directory id: the first incarnation of the directory. A directory that was deleted and created
//!   again has another id. Format 1 does not have the line; there the id is `incarnation`.
//! - `lost` is `yes` from a repair until the node has recovered. It is `tail` if at most what was written after the
//!   last sync is lost, or if an operator wants a disaster recovery start.
//! - `begun` is the first frame of the incarnation. A clean-shutdown frame counts only if the last incarnation wrote
//!   it.
//! - `fsync` says whether acknowledged writes were synced. `boot` is the machine's boot id when the incarnation began,
//!   or `unknown`. Files without these lines mean `fsync always`.
//! - `ended` is present after a clean shutdown: the last frame before the clean-shutdown frame.
//! - `history` lists the last incarnations, each with its last frame if another incarnation has followed. The file
//!   of an earlier release may have a line `unheard` with one such incarnation instead.
//! - `members` are the founders. Once the members have changed, a line `map` follows with the configuration in Base64.
//!   The log may have a later configuration.
//! - A line `raft no` or `shards yes` may follow the history. It gives the directory's [`Milestone`].
//! - `checksum` is the xxh3 of the lines before it.
//!
//! The file is replaced as a whole: written under another name, synced and renamed. Every start writes it, in format 11
//! or 12. So a start raises a directory of formats 1 to 10, and a crash leaves either the old file or the new one. A
//! reader ignores lines that it does not know, if they come last.
//!
//! Format 12 differs from 11 only in its number. A directory gets it with its first extended stream, that is, one with
//! producers or released entries, which releases up to 0.4.0 can't read.

use super::{
    append::Extent,
    disk::{Disk, DiskError},
    frame::Seq,
    header::{FORMAT_OLDEST, Owner},
    incarnations::Incarnations,
    scan::Fault,
};
use base::{
    members::{Configuration, MemberAddress, Members},
    record::NodeId,
};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use xxhash_rust::xxh3::xxh3_64;

pub(super) const IDENTITY: &str = "identity";
pub(super) const UNFINISHED_IDENTITY: &str = "identity.tmp";
/// The largest file that is read. A valid file is far smaller.
pub const IDENTITY_SIZE_MAX: u64 = 64 * 1024;
/// The format that is written by default. Releases from 0.2.0 on read it.
const FORMAT: u16 = 11;
/// The format of a directory that has had an extended stream.
const WITH_EXTENDED_STREAMS: u16 = 12;
/// The first format that has a directory id.
const WITH_DIRECTORY_ID: u16 = 2;
/// The only format in which the line `map` is required.
const WITH_CONFIGURATION: u16 = 3;
/// The first format of a directory with Raft records.
const WITH_RAFT: u16 = 4;
/// The format that says by its number alone that the cluster was given a shard. Later ones have a line for that.
const WITH_SHARDS: u16 = 6;

/// How far a directory has ever come. A start needs to know that when the log itself is damaged or missing.
///
/// The node reports each new milestone, and its driver records it with [`save_milestone`]. It never falls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Milestone {
    /// The node has written no Raft record and no checkpoint with Raft's state. It may have written no log at all.
    #[default]
    Opened,
    /// The node has written one of these, so the directory must have a log.
    Raft,
    /// The node's cluster was also given a shard, so the node may own only some of the slots.
    Shards,
}

/// What the identity file records of a directory's contents. Neither field ever falls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Reached {
    pub milestone: Milestone,
    pub has_extended_streams: bool,
}

impl Reached {
    /// Returns the higher value of each field.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        Self {
            milestone: self.milestone.max(other.milestone),
            has_extended_streams: self.has_extended_streams || other.has_extended_streams,
        }
    }
}

const TITLE: &str = "quorate identity";
const EVERYSEC: &str = "everysec";
const ALWAYS: &str = "always";
const NO_BOOT: &str = "unknown";

/// The node that a data directory belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    pub cluster: u64,
    pub node: NodeId,
    pub slots: u32,
    /// The names of all members, in the order of their ids.
    pub members: Vec<String>,
    /// The configuration. `None` as long as it is the first one, which follows from `members`.
    pub configuration: Option<Configuration>,
}

/// The circumstances of an incarnation that the next one needs in order to tell what may be lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunInfo {
    /// Whether the incarnation acknowledges writes before they are synced (`--fsync everysec`).
    pub everysec: bool,
    /// The machine's boot id, empty if unknown.
    pub boot: String,
    /// Whether an operator wants a disaster recovery start. The node does not vote until that has happened.
    pub disaster: bool,
    /// How far the log of the last incarnation went, if the machine still has that in memory that outlives the process.
    pub seen: Option<Extent>,
}

impl Home {
    pub fn of(members: &Members, slots: u32) -> Self {
        let configuration =
            Some(members.configuration().clone()).filter(|configuration| !configuration.is_first());
        Self {
            cluster: members.cluster_id(),
            node: members.me(),
            slots,
            members: members.names(),
            configuration,
        }
    }

    /// Reads which node a directory belongs to. Returns `None` if its identity file is missing or unreadable.
    pub fn read<D: Disk>(disk: &mut D) -> Option<Self> {
        Some(Identity::load(disk).ok()?.ok()?.home)
    }

    /// Whether a directory's identity file is there, but is not what was written.
    pub fn is_damaged<D: Disk>(disk: &mut D) -> bool {
        matches!(Identity::load(disk), Ok(Err(Fault::Identity)))
    }

    /// Whether a directory's identity file has a format that this release does not know.
    pub fn has_unknown_format<D: Disk>(disk: &mut D) -> bool {
        matches!(Identity::load(disk), Ok(Err(Fault::Format { .. })))
    }

    /// Whether a directory's identity file says that its cluster has ever been one of several shards.
    pub fn had_shards<D: Disk>(disk: &mut D) -> bool {
        matches!(Identity::load(disk), Ok(Ok(identity)) if identity.reached.milestone == Milestone::Shards)
    }

    /// Returns the last configuration that was recorded, or else the initial one of the founders.
    pub fn last_configuration(&self) -> Option<Configuration> {
        let founders = self.members.iter().map(|name| MemberAddress::parse(name).ok());
        self.configuration
            .clone()
            .or_else(|| founders.collect::<Option<_>>().map(Configuration::first))
    }

    /// Returns how many other nodes the cluster has. This node itself may have been removed from it.
    pub fn others(&self) -> usize {
        self.members.iter().filter(|name| *name != self.name()).count()
    }

    /// The name of the node.
    pub fn name(&self) -> &str {
        match &self.configuration {
            Some(configuration) => {
                configuration.get(self.node).map_or("removed", |member| &member.name)
            }
            None => self.members.get(self.node.index()).map_or("unknown", String::as_str),
        }
    }

    /// Returns the owner as it is written in the headers of segments and checkpoints.
    pub const fn owner(&self) -> Owner {
        Owner { cluster: self.cluster, node: self.node, slots: self.slots }
    }
}

/// How much of its node's acknowledged data a directory may have lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Loss {
    #[default]
    None,
    /// At most what was written after the last sync of an incarnation.
    Tail,
    /// Any amount of data.
    More,
}

impl Loss {
    const fn name(self) -> &'static str {
        match self {
            Self::None => "no",
            Self::Tail => "tail",
            Self::More => "yes",
        }
    }

    fn named(name: &str) -> Self {
        let named = [Self::Tail, Self::More].into_iter().find(|loss| loss.name() == name);
        named.unwrap_or_default()
    }
}

/// Copies a configuration from the log into the identity file, for the next start.
pub fn save_configuration<D: Disk>(
    disk: &mut D,
    configuration: Configuration,
) -> Result<(), DiskError> {
    Identity::change(disk, |identity| Identity {
        home: Home {
            members: configuration.names(),
            configuration: Some(configuration),
            ..identity.home
        },
        ..identity
    })
}

/// Records that nothing is lost: the node has recovered.
pub fn recovered<D: Disk>(disk: &mut D) -> Result<(), DiskError> {
    Identity::change(disk, |mut identity| {
        identity.history.settle();
        Identity { loss: Loss::None, ..identity }
    })
}

/// Records how far the directory has come. Writes nothing if it has been that far before.
pub fn save_milestone<D: Disk>(disk: &mut D, reached: Reached) -> Result<(), DiskError> {
    if Identity::load(disk)?.is_ok_and(|old| old.reached.join(reached) == old.reached) {
        return Ok(());
    }
    Identity::change(disk, |old| Identity { reached: old.reached.join(reached), ..old })
}

/// Records that the node continues under a higher incarnation number: see [`Incarnations::renumber`].
pub fn renumbered<D: Disk>(disk: &mut D, incarnation: u64) -> Result<(), DiskError> {
    Identity::change(disk, |mut identity| {
        identity.history.renumber(incarnation);
        identity
    })
}

fn has_unfinished<D: Disk>(disk: &mut D) -> Result<bool, DiskError> {
    Ok(disk.names()?.iter().any(|name| name == UNFINISHED_IDENTITY))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) home: Home,
    pub(super) incarnation: u64,
    pub(super) directory_id: u64,
    pub(super) loss: Loss,
    pub(super) begun: Seq,
    pub(super) run_info: RunInfo,
    /// After a clean shutdown: the last frame before the clean-shutdown frame.
    pub(super) ended: Option<Seq>,
    pub(super) history: Incarnations,
    pub(super) reached: Reached,
}

impl Identity {
    /// Rewrites the file.
    pub(super) fn change<D: Disk>(
        disk: &mut D,
        change: impl FnOnce(Self) -> Self,
    ) -> Result<(), DiskError> {
        match Self::load(disk)? {
            Ok(identity) => change(identity).store(disk),
            Err(fault) => Err(DiskError {
                action: "read",
                file: IDENTITY.to_owned(),
                reason: fault.to_string(),
                full: false,
            }),
        }
    }

    /// Reads the file, which must exist.
    pub(super) fn load<D: Disk>(disk: &mut D) -> Result<Result<Self, Fault>, DiskError> {
        let file = disk.open(IDENTITY)?;
        let size = disk.size(&file)?;
        if size > IDENTITY_SIZE_MAX {
            return Ok(Err(Fault::Identity));
        }
        let mut bytes = vec![0; size as usize];
        let filled = match disk.read(&file, 0, &mut bytes) {
            Err(error) if error.action == DiskError::UNREADABLE => return Ok(Err(Fault::Identity)),
            filled => filled?,
        };
        bytes.truncate(filled);
        let text = std::str::from_utf8(&bytes).ok();
        Ok(text.and_then(checked).map_or(Err(Fault::Identity), Self::parse))
    }

    /// Replaces the file durably.
    pub(super) fn store<D: Disk>(&self, disk: &mut D) -> Result<(), DiskError> {
        if has_unfinished(disk)? {
            disk.remove(UNFINISHED_IDENTITY)?;
        }
        self.write_unfinished(disk)?;
        if let Err(error) = disk.rename(UNFINISHED_IDENTITY, IDENTITY) {
            if has_unfinished(disk)? {
                return Err(error);
            }
            // Somebody has deleted the files of the directory, so the node may have the only copy of its data.
            self.write_unfinished(disk)?;
            disk.rename(UNFINISHED_IDENTITY, IDENTITY)?;
        }
        disk.sync_names()
    }

    fn write_unfinished<D: Disk>(&self, disk: &mut D) -> Result<(), DiskError> {
        let file = disk.create(UNFINISHED_IDENTITY)?;
        disk.write(&file, 0, self.text().as_bytes())?;
        disk.sync(&file)
    }

    /// Returns why the node `home` must not use this directory, or `None` if it may.
    pub(super) fn refusal(&self, home: &Home) -> Option<Fault> {
        let name = |of: &Home| format!("{} ({})", of.node, of.name());
        let own = &self.home;
        if own.cluster != home.cluster {
            let (found, ours) = (own.members.join(" "), home.members.join(" "));
            let found = format!("{:016x} ({found})", own.cluster);
            return Some(Fault::Cluster { found, ours: format!("{:016x} ({ours})", home.cluster) });
        }
        if own.node != home.node {
            let (found, ours) = (name(own), name(home));
            return Some(Fault::Node { found, ours });
        }
        let (found, ours) = (own.slots, home.slots);
        (found != ours).then_some(Fault::Slots { found, ours })
    }

    pub(super) fn text(&self) -> String {
        let Home { cluster, node, slots, members, configuration } = &self.home;
        let configuration = configuration.as_ref().map(|configuration| {
            format!("map {}\n", BASE64_STANDARD.encode(configuration.encode()))
        });
        let configuration = configuration.unwrap_or_default();
        let (incarnation, directory_id) = (self.incarnation, self.directory_id);
        let members = members.join(" ");
        let lost = self.loss.name();
        let fsync = if self.run_info.everysec { EVERYSEC } else { ALWAYS };
        let boot = if self.run_info.boot.is_empty() { NO_BOOT } else { &self.run_info.boot };
        let ended = self.ended.map(|last| format!("ended {last}\n")).unwrap_or_default();
        let format = if self.reached.has_extended_streams { WITH_EXTENDED_STREAMS } else { FORMAT };
        let milestone = match self.reached.milestone {
            Milestone::Opened => "raft no\n",
            Milestone::Raft => "",
            Milestone::Shards => "shards yes\n",
        };
        let text = format!(
            "{TITLE} {format}\ncluster {cluster:016x}\nnode {}\nslots {slots}\n\
             incarnation {incarnation}\nbirth {directory_id}\nlost {lost}\nbegun {}\nfsync {fsync}\n\
             boot {boot}\nmembers {members}\n{configuration}{ended}history {}\n{milestone}",
            node.0, self.begun, self.history
        );
        let checksum = xxh3_64(text.as_bytes());
        format!("{text}checksum {checksum:016x}\n")
    }

    fn parse(text: &str) -> Result<Self, Fault> {
        let mut lines = text.lines().peekable();
        let mut value = |name: &str| {
            let named = |line: &&str| line.strip_prefix(name).is_some_and(|l| l.starts_with(' '));
            lines.next_if(named)?.strip_prefix(name)?.strip_prefix(' ')
        };
        let title = value(TITLE).and_then(|format| format.parse::<u16>().ok());
        let format = match title {
            Some(format) if (FORMAT_OLDEST..=WITH_EXTENDED_STREAMS).contains(&format) => format,
            Some(found) => return Err(Fault::Format { found, known: WITH_EXTENDED_STREAMS }),
            None => return Err(Fault::Identity),
        };
        let mut read = || {
            let cluster = u64::from_str_radix(value("cluster")?, 16).ok()?;
            let node = NodeId(value("node")?.parse().ok()?);
            let slots = value("slots")?.parse().ok()?;
            let incarnation = value("incarnation")?.parse().ok()?;
            let directory_id = if format < WITH_DIRECTORY_ID {
                incarnation
            } else {
                value("birth")?.parse().ok()?
            };
            let loss = Loss::named(value("lost")?);
            let begun = Seq(value("begun")?.parse().ok()?);
            let everysec = value("fsync").is_some_and(|fsync| fsync == EVERYSEC);
            let boot = value("boot").filter(|boot| *boot != NO_BOOT).unwrap_or_default();
            let run_info = RunInfo { everysec, boot: boot.to_owned(), ..RunInfo::default() };
            let members = value("members")?.split_whitespace().map(str::to_owned).collect();
            let configuration = match value("map") {
                Some(configuration) => {
                    Some(Configuration::decode(&BASE64_STANDARD.decode(configuration).ok()?)?)
                }
                None if format == WITH_CONFIGURATION => return None,
                None => None,
            };
            let home = Home { cluster, node, slots, members, configuration };
            let ended = value("ended").and_then(|last| last.parse().ok()).map(Seq);
            let unheard = value("unheard").and_then(|unheard| unheard.split_once(' '));
            let unheard = unheard
                .and_then(|(earlier, last)| Some((earlier.parse().ok()?, Seq(last.parse().ok()?))));
            let history = match value("history") {
                Some(history) => Incarnations::parse(history)?,
                None => Incarnations::of_earlier_release(unheard, incarnation),
            };
            let milestone = if format < WITH_RAFT || value("raft").is_some() {
                Milestone::Opened
            } else if format == WITH_SHARDS || value("shards").is_some() {
                Milestone::Shards
            } else {
                Milestone::Raft
            };
            Some(Self {
                home,
                incarnation,
                directory_id,
                loss,
                begun,
                run_info,
                ended,
                history,
                reached: Reached {
                    milestone,
                    has_extended_streams: format == WITH_EXTENDED_STREAMS,
                },
            })
        };
        read().ok_or(Fault::Identity)
    }
}

/// Whether these are the bytes of an identity file that some node has written, of whatever format.
pub fn is_intact_identity(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).ok().and_then(checked).is_some()
}

/// Returns the text before the checksum line, if the checksum is right.
fn checked(text: &str) -> Option<&str> {
    let end = text.rfind("checksum ")?;
    let (text, line) = text.split_at_checked(end)?;
    (line == format!("checksum {:016x}\n", xxh3_64(text.as_bytes()))).then_some(text)
}
