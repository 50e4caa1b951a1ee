//! What the disk has of the Raft log, and its replay at startup.

use std::collections::VecDeque;

use super::{
    applied::{Applied, forget_positions},
    detached::Detached,
    raft_log::RaftLog,
    snapshots::Content,
};
use crate::{
    format::{
        parts::{Head, Part, SnapshotReader, SnapshotWriter, load_keys, position_of_backup},
        pieces::Joiner,
    },
    upgrade::Import,
};
use base::{record::Version, time::Instant};
use data::store::strong::Tables;
use log::Entry;
use raft::{DataLoss, Index, Position, Record, Snapshot};

#[derive(Clone, Debug, Default, Hash)]
pub struct Disk {
    /// The version of the backup in the tables, as long as the cluster has not adopted that backup.
    pub(super) backup: Option<Version>,
    /// Whether the cluster has adopted the backup, but that is not logged yet.
    pub(super) is_adoption_unlogged: bool,
    /// Reassembles the large changes of a checkpoint that is loaded without a [`SnapshotReader`].
    joiner: Joiner,
    pub detached: Detached,
    /// Whether the replay has passed the end of the snapshot.
    is_past_snapshot: bool,
    /// Whether changes are missing before the entries that are being replayed, and the leader that made them had those.
    lacks_changes: bool,
    /// Whether databases 1 and 2 are strong according to the log.
    pub were_all_strong: bool,
    /// Whether Raft records were handed to the disk and are not durable yet.
    pub(super) is_writing: bool,
    /// Writes that are due by this time go to the disk. It is the time of the last turn, or `Instant::FAR` at shutdown.
    pub(crate) writes_due: Instant,
    pub(super) checkpoint: Option<Checkpoint>,
}

/// The data that remains to be written to a checkpoint in progress.
#[derive(Clone, Debug, Hash)]
pub(super) struct Checkpoint {
    pub(super) snapshot: SnapshotWriter,
    pub(super) records: VecDeque<Record>,
    /// Number of changes in this checkpoint that are not in the previous one.
    pub(super) changes: u64,
}

/// The replay at startup, and what the node sets.
impl Disk {
    /// Replays one part of the checkpoint or the log. Gaps occur only after a repair. A member of a larger cluster then
    /// applies the log before the first gap, and notes which entries follow. A single node applies all that it can. So
    /// does a member whose snapshot is damaged, but it needs an operator's consent to use the result (L29).
    pub fn recover(&mut self, part: &[u8], log: &mut RaftLog, tables: &mut Tables) {
        let is_alone = log.raft.configuration().members.len() == 1;
        let part = Part::decode(part);
        if let Some(time_ms) = part.as_ref().and_then(Part::time_ms) {
            log.applied.time_ms = Some(time_ms);
            log.applied.has_standby = part.as_ref().is_some_and(Part::has_standby);
            log.raft
                .restore_term_starts(part.as_ref().and_then(Part::term_starts).unwrap_or_default());
        }
        self.lacks_changes &= !starts_anew(part.as_ref(), log);
        self.is_past_snapshot |= matches!(part, Some(Part::End { .. } | Part::Raft(_)));
        match (part, &mut log.content) {
            (Some(Part::Raft(record)), _) => {
                self.drop_backup(log, tables);
                log.content.end_damaged_snapshot();
                let fits = log.raft.restore(record.clone()).is_ok();
                self.detached.replay(&record, is_alone || (fits && log.is_whole()));
                if !fits && (is_alone || matches!(log.content, Content::Damaged)) {
                    self.lacks_changes |= skip_gap(record, log, tables);
                }
                if is_alone && self.lacks_changes {
                    log.applied.follows_loss_up_to = log.raft.last().index;
                    forget_positions(tables);
                }
                log.replay(tables);
                log.raft.compact(log.committed().index);
            }
            (Some(Part::Numbers { all_are_strong }), _) => self.were_all_strong = all_are_strong,
            (Some(Part::Adopted), _) => self.restore_backup(log, tables),
            (Some(Part::Backup(version)), _) => {
                let snapshot = snapshot_at(Position::default(), log);
                begin_loading(Head::new(version, Import::default(), snapshot), log, tables);
                self.backup = Some(version);
            }
            (Some(Part::Begin(head)), _) => begin_loading(head, log, tables),
            (Some(part @ (Part::Keys(_) | Part::Piece(_))), Content::Loading { reader, .. }) => {
                reader.on_keys(&part, tables);
            }
            (Some(part @ (Part::Keys(_) | Part::Piece(_))), _) if is_alone => {
                load_keys(&part, &mut self.joiner, tables);
            }
            (Some(Part::End { parts }), Content::Loading { reader, .. })
                if reader.is_whole(parts) =>
            {
                log.content = Content::Whole;
            }
            _ if is_alone => {}
            (None, _) | (_, Content::Missing) => log.content = Content::Missing,
            (Some(part @ (Part::End { .. } | Part::Keys(_) | Part::Piece(_))), _) => {
                load_keys(&part, &mut self.joiner, tables);
                log.content = Content::Damaged;
            }
        }
    }

    /// Replays the mark of frames that a repair has left out.
    pub fn on_gap(&mut self) {
        self.lacks_changes |= !self.is_past_snapshot;
        self.detached.on_gap();
    }

    /// Discards a backup that has not been adopted, because the cluster has data of its own.
    pub(crate) fn drop_backup(&mut self, log: &mut RaftLog, tables: &mut Tables) {
        if self.backup.take().is_some() {
            tables.reset(Version::NONE);
            log.applied = Applied::default();
            log.content = Content::Whole;
        }
    }

    /// Treats the backup as a log that ends at the backup's version, so that the newest of several backups wins the
    /// election.
    pub(super) fn restore_backup(&mut self, log: &mut RaftLog, tables: &Tables) {
        let Some(last) = self.backup.take().map(position_of_backup) else { return };
        let _ = log.raft.restore(Record::Snapshot(snapshot_at(last, log)));
        let import = Import { next_slot: tables.keys.slots(), version_base: 0 };
        log.applied = Applied::at(last, tables, import);
    }

    /// Appends the record that says whether the numbers 1 and 2 name strong databases, if that has changed.
    pub fn write_numbering(&mut self, all_are_strong: bool, out: &mut Vec<u8>) {
        if std::mem::replace(&mut self.were_all_strong, all_are_strong) != all_are_strong {
            Entry::encode_strong(out, |out| Part::encode_numbers(all_are_strong, out));
        }
    }

    /// Makes every new commit index due for writing at once. Called when this node is stopping.
    pub const fn write_all(&mut self) {
        self.writes_due = Instant::FAR;
    }
}

/// Turns the tables into a snapshot if this member was elected to go on from its damaged checkpoint (L29).
#[cold]
pub(crate) fn maybe_salvage(log: &mut RaftLog, tables: &mut Tables) {
    let Some(snapshot) = log.raft.poll_salvage() else { return };
    tracing::warn!(
        "no member has an intact checkpoint, so the cluster goes on from what is intact on this node: keys may be \
         missing or outdated"
    );
    log.replay(tables);
    if matches!(log.content, Content::Damaged) {
        // A version identifies the contents of the tables (I1), so the loss counts as a change.
        tables.skip(log.import().or_base_of(tables.version()).floor(snapshot.last.term));
        forget_positions(tables);
        let head = Head::new(tables.version(), log.import(), snapshot);
        let Applied { time_ms, has_standby, .. } = log.applied;
        log.content = Content::Loaded(Head { time_ms, has_standby, ..head });
    }
}

/// Describes a snapshot that ends at entry `last`, under the current configuration.
fn snapshot_at(last: Position, log: &RaftLog) -> Snapshot {
    Snapshot { last, configuration: log.raft.configuration().clone().into() }
}

/// Starts loading the snapshot of a checkpoint or a backup.
fn begin_loading(head: Head, log: &mut RaftLog, tables: &mut Tables) {
    let _ = log.raft.restore(Record::Snapshot(head.snapshot.clone()));
    let reader = SnapshotReader::begin(head, tables);
    log.applied = Applied::at(reader.head.snapshot.last, tables, reader.head.import);
    if log.raft.configuration().members.len() > 1 {
        log.content = Content::Loading { from: (log.me, 0), size: 0, reader };
    }
}

/// Whether the changes after `part` need none that was lost before it. That holds for a new snapshot, for the first
/// entry of the log, and for the record with which a single node accepts its loss: it makes its later changes to what
/// is left.
fn starts_anew(part: Option<&Part<'_>>, log: &RaftLog) -> bool {
    match part {
        Some(Part::Raft(Record::Entry { previous, .. })) => {
            previous.index.max(log.raft.commit()) == Index(0)
        }
        Some(Part::Raft(Record::Promise(promise))) => promise.data_loss == DataLoss::Accepted,
        part => matches!(part, Some(Part::Begin(_) | Part::Backup(_))),
    }
}

/// Continues the replay with `record` after a gap in the log, as if the missing entries had no changes. Returns false
/// if the record is no entry.
fn skip_gap(record: Record, log: &mut RaftLog, tables: &mut Tables) -> bool {
    let Record::Entry { previous: last, .. } = record else { return false };
    let _ = log.raft.restore(Record::Commit(log.raft.last()));
    log.replay(tables);
    let _ = log.raft.restore(Record::Snapshot(snapshot_at(last, log)));
    log.applied = Applied::at(last, tables, log.import());
    let _ = log.raft.restore(record);
    true
}
