//! `quorate backup --from` with several shards: combines the shards' snapshots into one snapshot of the strong
//! databases.
//!
//! Each shard's snapshot comes with the shard's state (`ShardState`) at the same moment. It is used only for the slots
//! that the shard served then and that the backup still lacks. So no slot is included twice, and neither are the keys
//! that a slot move has left behind. A slot that was being moved, or has moved to a shard that was already copied, is
//! fetched in another round. Every shard has all function libraries, so they are taken from the first snapshot alone.

use std::{collections::BTreeSet, io, time::Duration};

use base::{
    members::MemberAddress,
    record::Version,
    shards::{Owners, Phase, ShardId, ShardState, SlotSet, Slots, TargetAssignment},
    slot::Slot,
};
use client::{BUSY_TIMEOUT, ConnectOptions, Connection, Retry, Target, Value};
use data::store::strong::Change;
use log::Entry;
use node::backup::{BackupReader, BackupWriter, Piece};
use tool::{
    Failure,
    output::{escape_controls, now_ms},
};

use super::sink::Sink;

/// Maximum number of attempts, if nodes fail in the middle of the copy.
const ATTEMPTS_MAX: usize = 5;
/// The pause before the next round, after a round that copied no slot.
const PAUSE: Duration = Duration::from_millis(20);
/// Added to the high half of the highest version among the shards, to get the version of the combined snapshot. That
/// version is written before the keys, and must be higher than theirs. The high half of a shard's versions rises by one
/// with an election or a slot move, and that of a new shard is ahead by less than this.
const VERSION_MARGIN: u128 = 1 << 33;

/// The shards of a running cluster.
pub(super) struct Shards<'a> {
    options: &'a ConnectOptions,
    /// The newest list of shards that any node has sent.
    assignment: TargetAssignment,
    /// Nodes that have failed. They are tried last.
    failed: BTreeSet<MemberAddress>,
}

/// Why an attempt failed.
enum AttemptError {
    /// A node's snapshot broke off or can't be used. Another attempt may succeed.
    Snapshot(String),
    Backup(Failure),
}

/// One node's snapshot of a range of slots, while it is being received.
struct Snapshot {
    connection: Connection,
    request: [String; 3],
    reader: BackupReader,
    shard_state: ShardState,
    version: Version,
}

impl<'a> Shards<'a> {
    /// Asks a node of any shard for the list of all.
    pub(super) fn find(target: &Target, options: &'a ConnectOptions) -> Result<Self, Failure> {
        let snapshot = Snapshot::open(target, options, &(0..1));
        let assignment = snapshot
            .map_err(|error| no_backup(format!("{target}: {error}")))?
            .shard_state
            .assignment;
        Ok(Self { options, assignment, failed: BTreeSet::new() })
    }

    pub(super) const fn count(&self) -> usize {
        self.assignment.shards.len()
    }

    /// Returns a member of the shard that can provide a snapshot.
    pub(super) fn member_of(&mut self, shard: ShardId) -> Result<Target, Failure> {
        let (address, _) = self.open(shard, &(0..1)).map_err(no_backup)?;
        Target::parse(&address.to_string())
    }

    /// Returns the limit for rounds that copy no slot.
    pub(super) fn retry(&self) -> Retry {
        Retry::within(self.options.timeout().unwrap_or(BUSY_TIMEOUT), PAUSE)
    }

    pub(super) fn slots(&self) -> u32 {
        self.assignment.targets.slots()
    }

    /// Returns a member of the shard that can provide a snapshot, and the owner of each slot at the levels,
    /// according to everything that the shard has committed.
    pub(super) fn owners_of_levels(&mut self, shard: ShardId) -> Result<(Target, Owners), String> {
        let (address, snapshot) = self.open(shard, &(0..1))?;
        let target = Target::parse(&address.to_string()).map_err(|error| error.to_string())?;
        Ok((target, snapshot.shard_state.holding.levels.owners))
    }

    /// Writes one snapshot with all slots. If an attempt fails, the next one supersedes what it wrote.
    pub(super) fn copy_strong(&mut self, sink: &mut Sink<'_>) -> Result<(), Failure> {
        let mut reasons = Vec::new();
        while reasons.len() < ATTEMPTS_MAX {
            match self.attempt(sink) {
                Ok(()) => return Ok(()),
                Err(AttemptError::Snapshot(why)) => reasons.push(why),
                Err(AttemptError::Backup(failure)) => return Err(failure),
            }
        }
        Err(no_backup(format!(
            "the copy was interrupted {ATTEMPTS_MAX} times ({})",
            reasons.join("; ")
        )))
    }

    fn attempt(&mut self, sink: &mut Sink<'_>) -> Result<(), AttemptError> {
        let version = self.version().map_err(|why| AttemptError::Backup(no_backup(why)))?;
        let mut writer = BackupWriter::begin(version, |part| write(sink, part))?;
        let (mut missing, mut retry) = (SlotSet::of(0..self.slots()), self.retry());
        let all = missing.len();
        sink.copied = 0;
        while !missing.is_empty() {
            let (mut last, mut reasons, before) = (None, Vec::new(), missing.len());
            while let Some((shard, slots)) = self.shard_after(last).zip(span(&missing)) {
                last = Some(shard);
                let opened = self.open(shard, &slots).map_err(|why| reasons.push(why));
                let Ok((address, mut snapshot)) = opened else { continue };
                let taken = snapshot.shard_state.served().among(&missing);
                if snapshot.version > version {
                    return Err(AttemptError::Snapshot(format!(
                        "the version of shard {shard} has passed that of the backup"
                    )));
                } else if !taken.is_empty() {
                    let is_first = missing.len() == all;
                    snapshot.copy(&taken, is_first, &mut writer, sink)?.map_err(|error| {
                        self.failed.insert(address.clone());
                        AttemptError::Snapshot(format!("{address}: {error}"))
                    })?;
                    missing = missing.without(&taken);
                    retry.on_progress();
                }
            }
            if retry.is_over() {
                reasons.insert(0, format!("no shard serves {} of the slots", missing.len()));
                return Err(AttemptError::Backup(no_backup(reasons.join("; "))));
            } else if missing.len() == before {
                retry.pause();
            }
        }
        writer.finish(|part| write(sink, part))
    }

    /// Returns a version higher than those of all shards.
    fn version(&mut self) -> Result<Version, String> {
        let (mut last, mut highest) = (None, Version::NONE);
        while let Some(shard) = self.shard_after(last) {
            last = Some(shard);
            match self.open(shard, &(0..1)) {
                Ok((_, snapshot)) => highest = highest.max(snapshot.version),
                // Fail early, before the other shards are copied. A leaving shard may have no slots left.
                Err(why)
                    if self.assignment.those(Phase::Active).any(|active| active.id == shard) =>
                {
                    return Err(why);
                }
                Err(_) => {}
            }
        }
        Ok(version_above(highest))
    }

    /// Returns the shard after `last`, or the first one for `None`, skipping joining shards. The list of shards may
    /// change between two calls.
    pub(super) fn shard_after(&self, last: Option<ShardId>) -> Option<ShardId> {
        let listed = self.assignment.shards.iter().filter(|shard| shard.phase != Phase::Joining);
        listed.map(|shard| shard.id).find(|id| Some(*id) > last)
    }

    /// Starts a snapshot of `slots` at the first member of the shard that provides one.
    fn open(&mut self, shard: ShardId, slots: &Slots) -> Result<(MemberAddress, Snapshot), String> {
        let mut members = self.assignment.get(shard).map_or_else(Vec::new, |of| of.members.clone());
        members.sort_by_key(|address| self.failed.contains(address));
        let mut reasons = Vec::new();
        let count = members.len();
        for (at, address) in members.into_iter().enumerate() {
            let target = Target::parse(&address.to_string()).map_err(|error| error.to_string())?;
            match Snapshot::open(&target, &self.options.required(at + 1 == count), slots) {
                Ok(snapshot)
                    if (snapshot.shard_state.assignment.cluster, snapshot.shard_state.me)
                        == (self.assignment.cluster, shard) =>
                {
                    if snapshot.shard_state.assignment.number > self.assignment.number {
                        self.assignment.clone_from(&snapshot.shard_state.assignment);
                    }
                    return Ok((address, snapshot));
                }
                Ok(_) => reasons.push(format!("{address} is not a member of that shard")),
                Err(error) => reasons.push(format!("{address}: {error}")),
            }
            self.failed.insert(address);
        }
        Err(format!("no node of shard {shard} provides a snapshot ({})", reasons.join("; ")))
    }
}

impl Snapshot {
    fn open(target: &Target, options: &ConnectOptions, slots: &Slots) -> io::Result<Self> {
        let mut connection = Connection::connect(target, options, BUSY_TIMEOUT)?;
        let request = ["SNAPSHOT".to_owned(), slots.start.to_string(), (slots.end - 1).to_string()];
        let shard_state = ShardState::decode(&next_part(&mut connection, &request)?);
        let shard_state =
            shard_state.ok_or_else(|| io::Error::other("it is not a member of a shard"))?;
        let (mut reader, first) = (BackupReader::default(), next_part(&mut connection, &request)?);
        let Piece::Begin(version) = reader.take(&first).map_err(io::Error::other)? else {
            return Err(unexpected_reply());
        };
        Ok(Self { connection, request, reader, shard_state, version })
    }

    /// Copies the snapshot's keys in `slots` to the backup, and its libraries if `with_libraries` is set. The inner
    /// error is a failure of the node, the outer one a failure to write the backup.
    fn copy(
        &mut self,
        slots: &SlotSet,
        with_libraries: bool,
        writer: &mut BackupWriter,
        sink: &mut Sink<'_>,
    ) -> Result<io::Result<()>, AttemptError> {
        let all = self.shard_state.holding.owners.slots();
        let is_taken = |change: &Change<'_>| match change {
            Change::Library { .. } => with_libraries,
            _ => change.key().is_some_and(|(_, key)| slots.contains(Slot::of(key, all).0)),
        };
        loop {
            let part = match next_part(&mut self.connection, &self.request) {
                Ok(part) => part,
                Err(error) => return Ok(Err(error)),
            };
            let keys = match self.reader.take(&part) {
                Ok(Piece::Keys(keys)) => keys,
                Ok(Piece::End) => return Ok(Ok(())),
                Ok(Piece::AllAreStrong(_) | Piece::Begin(_)) => return Ok(Err(unexpected_reply())),
                Err(error) => return Ok(Err(io::Error::other(error))),
            };
            for change in keys.changes().filter(is_taken) {
                writer.push(change, |part| write(sink, part))?;
                sink.copied += u64::from(matches!(change, Change::Put { .. }));
            }
            sink.show_progress();
        }
    }
}

/// Returns the version for a snapshot that combines shards. Its low half is the current time, so that two backups have
/// different versions whichever shard was written to between them.
pub(super) fn version_above(highest: Version) -> Version {
    let high = ((highest.to_bits() >> 64) + VERSION_MARGIN).min(u64::MAX.into());
    Version::from_bits(high << 64 | u128::from(now_ms()))
}

fn next_part(connection: &mut Connection, request: &[String]) -> io::Result<Vec<u8>> {
    match connection.call_checked(request)? {
        Value::Bulk(part) => Ok(part),
        _ => Err(unexpected_reply()),
    }
}

fn unexpected_reply() -> io::Error {
    io::Error::other("unexpected reply to SNAPSHOT")
}

fn write(sink: &mut Sink<'_>, part: &[u8]) -> Result<(), AttemptError> {
    (sink.visit)(Entry::Strong(part)).map_err(AttemptError::Backup)
}

/// Returns the range from the first of these slots to the last.
fn span(slots: &SlotSet) -> Option<Slots> {
    Some(slots.ranges().first()?.start..slots.ranges().last()?.end)
}

pub(super) fn no_backup(why: String) -> Failure {
    Failure::Remote(format!("no backup was written: {}", escape_controls(why)))
}
