//! What the log writes to the disk: Raft's records, and checkpoints.

use std::collections::VecDeque;

use super::{applied::Applied, disk::Checkpoint, replicator::Replicator, snapshots::Content};
use crate::format::parts::{Part, SnapshotWriter};
use base::{
    probe::{Hook, Mutant, planted, reached},
    rng::Rng,
    time::Instant,
};
use data::store::strong::{Change, Tables};
use log::Entry;
use raft::{DataLoss, Fitness, Payload, Position, Record};

/// Maximum bytes of entries in one disk write, unless a single entry is larger. The entries are copied for the write.
const WRITE_SIZE_MAX: u64 = 16 * 1024 * 1024;

/// Log writes.
impl Replicator {
    /// Adopts the backup in this directory, if any, as the cluster's data. Called when the cluster is bootstrapped.
    pub fn adopt_backup(&mut self, tables: &Tables) {
        self.disk.is_adoption_unlogged |= self.disk.backup.is_some();
        self.disk.restore_backup(&mut self.log, tables);
    }

    #[inline]
    pub fn has_unwritten(&self) -> bool {
        let Self { disk, log, .. } = self;
        let is_due = || {
            log.raft.has_unwritten(disk.writes_due) || disk.were_all_strong != log.all_are_strong
        };
        // Before the engine has started, only state that must not be lost is written.
        (log.is_started() && is_due())
            || disk.is_adoption_unlogged
            || (disk.backup.is_none() && log.raft.has_unwritten(Instant::ZERO))
    }

    /// Appends Raft's unwritten records, with at most `room` bytes of entries. Only a single entry may exceed `wanted`.
    /// Returns whether the write must be synced. [`Replicator::on_written`] must be called before the next call.
    /// `cluster` is the id of the sharded cluster, if there is one.
    pub fn poll_write(
        &mut self,
        cluster: Option<u64>,
        room: usize,
        wanted: u64,
        out: &mut Vec<u8>,
    ) -> bool {
        let Self { disk, log, .. } = self;
        if std::mem::take(&mut disk.is_adoption_unlogged) {
            Entry::encode_strong(out, Part::encode_adopted);
        }
        disk.write_numbering(log.all_are_strong, out);
        let mut has_shard_state = false;
        let first = log.raft.entry(log.raft.durable().next()).map_or(0, raft::Entry::size);
        let room = (room as u64).min(first.max(wanted.min(WRITE_SIZE_MAX)));
        let must_sync = log.raft.poll_write(room, |record| {
            disk.is_writing = true;
            // A cluster without shards skips this search. Its first shard state moves no slot, and so needs no sync.
            has_shard_state |= cluster.is_some_and(|cluster| changes_shard_state(record, cluster));
            Entry::encode_strong(out, |out| Part::encode_record(record, out));
        });
        must_sync || (has_shard_state && !planted(Mutant::LayoutNotSynced))
    }

    /// Handles the completion of all writes that were handed to the disk.
    pub fn on_written(&mut self, now: Instant, rng: &mut Rng) {
        if std::mem::take(&mut self.disk.is_writing) {
            self.log.raft.on_written(now, rng);
        }
    }
}

/// Checkpoints.
impl Replicator {
    /// Whether a checkpoint may start. It must not while a snapshot is being received, since the old files are then
    /// this node's only complete data. Nor must it replace detached entries, which may be the only copies (L21), or
    /// the frames that tell a recovering member where its log ended (L22).
    #[inline]
    pub fn may_begin_checkpoint(&self) -> bool {
        let Self { disk, log, .. } = self;
        match log.content {
            Content::Loaded(_) => log.raft.durable() == log.raft.last().index,
            Content::Damaged | Content::Loading { .. } | Content::Missing => false,
            Content::Whole => {
                let is_recovering = log.raft.promise().data_loss != DataLoss::None;
                disk.backup.is_none()
                    && !disk.detached.reaches_beyond(log.raft.last())
                    && !(is_recovering && disk.detached.end.is_some())
            }
        }
    }

    pub(super) const fn can_load_snapshot(&self) -> bool {
        self.disk.checkpoint.is_none() && !self.needs_checkpoint()
    }

    /// Starts a checkpoint. It contains the committed state and the entries after it, because some of those are only in
    /// the segments that it replaces. The log must start a new segment at the same time.
    pub fn begin_checkpoint(&mut self, tables: &mut Tables) {
        let Self { disk, log, .. } = self;
        let mut records = VecDeque::from([Record::Promise(log.raft.promise())]);
        let snapshot = if let Content::Loaded(head) = &log.content {
            SnapshotWriter::new(head.clone(), log.slices_of(tables.begin_snapshot(), tables))
        } else {
            let (snapshot, mut previous) = (log.begin_snapshot(tables), log.committed());
            while let Some(entry) = log.raft.entry(previous.index.next()).cloned() {
                let position = Position { term: entry.term, index: previous.index.next() };
                records.push_back(Record::Entry { previous, entry });
                previous = position;
            }
            snapshot
        };
        disk.checkpoint = Some(Checkpoint { snapshot, records, changes: log.applied.unsaved });
    }

    /// Appends about `size` bytes of the checkpoint. Returns false if nothing was left to write.
    pub fn poll_checkpoint(&mut self, tables: &mut Tables, size: usize, out: &mut Vec<u8>) -> bool {
        if self.delays_snapshot() {
            self.progress.on_step();
        }
        let Self { disk, log, .. } = self;
        let Some(Checkpoint { snapshot, records, .. }) = &mut disk.checkpoint else { return false };
        if !snapshot.is_done() {
            Entry::encode_strong(out, |out| snapshot.write(tables, size, out));
            if snapshot.is_done() && log.all_are_strong {
                Entry::encode_strong(out, |out| Part::encode_numbers(true, out));
            }
        }
        while snapshot.is_done()
            && out.len() < size
            && let Some(record) = records.pop_front()
        {
            Entry::encode_strong(out, |out| Part::encode_record(&record, out));
        }
        !out.is_empty()
    }

    /// Ends the checkpoint. If it is saved, a snapshot that was received takes effect.
    pub fn end_checkpoint(&mut self, tables: &mut Tables, is_saved: bool) {
        let Self { disk, log, .. } = self;
        let Some(mut checkpoint) = disk.checkpoint.take() else { return };
        checkpoint.snapshot.abandon(tables);
        if !is_saved {
            return;
        }
        disk.detached.runs.clear();
        log.applied.unsaved = log.applied.unsaved.saturating_sub(checkpoint.changes);
        if let Content::Loaded(head) = &log.content {
            tracing::info!(entry = %head.snapshot.last, "this node has the leader's snapshot");
            reached(Hook::SnapshotInstalled);
            log.applied = Applied::at(head.snapshot.last, tables, head.import);
            log.applied.time_ms = head.time_ms;
            log.applied.has_standby = head.has_standby;
            log.raft.install(head.snapshot.clone());
            log.raft.restore_term_starts(head.term_starts.clone());
            log.raft.set_fitness(Fitness::Fit);
            log.content = Content::Whole;
        }
    }
}

/// Whether a record changes the shard state. Other shards act on that state, so it must survive a power failure (S5).
#[cold]
fn changes_shard_state(record: &Record, cluster: u64) -> bool {
    let Record::Entry { entry, .. } = record else { return false };
    let Payload::Data(changes) = &entry.payload else { return false };
    Change::has_shard_state(changes.whole(), cluster)
}
