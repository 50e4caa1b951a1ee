//! The engine's persistence: replay at startup, log writes and checkpoints.

use std::collections::VecDeque;

use super::{
    applied::Applied,
    copies::Content,
    engine::{Checkpoint, Engine},
    founding::Founding,
    pieces::Slices,
    stored::{Head, ImageReader, ImageWriter, Part, load_keys},
};
use base::{
    probe::{Flaw, Hook, flawed, reached},
    record::Version,
    rng::Rng,
    time::Instant,
};
use data::store::strong::{Change, Tables};
use log::Entry;
use raft::{Fitness, Index, Payload, Position, Record, Snapshot, Term};

/// Maximum bytes of entries in one disk write, unless a single entry is larger. The entries are copied for the write.
const WRITE_SIZE_MAX: u64 = 16 * 1024 * 1024;

/// Returns whether the record changes the shard layout. Other shards act on a layout, so it must survive a power
/// failure (S5).
#[cold]
fn changes_layout(record: &Record, cluster: u64) -> bool {
    let Record::Entry { entry, .. } = record else { return false };
    let Payload::Data(changes) = &entry.payload else { return false };
    Change::has_layout(changes.whole(), cluster)
}

/// Replay at startup.
impl Engine {
    /// Replays one part of the checkpoint or the log. Gaps occur only after a repair. A member of a larger cluster then
    /// keeps the log before the first gap, and gets the rest from a leader. A single node keeps all that it can.
    pub(crate) fn recover(&mut self, part: &[u8], tables: &mut Tables) {
        let is_alone = self.raft.map().members.len() == 1;
        match (Part::decode(part), &mut self.content) {
            (Some(Part::Raft(record)), _) => {
                self.drop_backup(tables);
                if self.raft.restore(record.clone()).is_err() && is_alone {
                    self.leap_to(record, tables);
                }
                self.apply_without_notes(tables);
                self.raft.compact(self.applied.committed().index);
            }
            (Some(Part::Numbers { all_are_strong }), _) => self.were_all_strong = all_are_strong,
            (Some(Part::Adopted), _) => self.restore_backup(tables),
            (Some(Part::Backup(version)), _) => {
                let snapshot =
                    Snapshot { last: Position::default(), map: self.raft.map().clone().into() };
                self.begin_loading(
                    Head { version, founding: Founding::default(), snapshot },
                    tables,
                );
                self.backup = Some(version);
            }
            (Some(Part::Begin(head)), _) => self.begin_loading(head, tables),
            (Some(part @ (Part::Keys(_) | Part::Piece(_))), Content::Loading { reader, .. }) => {
                _ = reader.on_keys(&part, tables)
            }
            (Some(part @ (Part::Keys(_) | Part::Piece(_))), _) if is_alone => {
                _ = load_keys(&part, &mut self.joiner, tables)
            }
            (Some(Part::End { parts }), Content::Loading { reader, .. })
                if reader.is_whole(parts) =>
            {
                self.content = Content::Whole;
            }
            _ if is_alone => {}
            (Some(Part::End { .. } | Part::Keys(_) | Part::Piece(_)) | None, _) => {
                self.content = Content::Missing
            }
        }
    }

    /// Adopts the backup in this directory, if any, as the cluster's data. Called when the cluster forms for the first
    /// time.
    pub(crate) fn adopt_backup(&mut self, tables: &Tables) {
        self.adopts |= self.backup.is_some();
        self.restore_backup(tables);
    }

    /// Discards a backup that has not been adopted, because the cluster has data of its own.
    pub(super) fn drop_backup(&mut self, tables: &mut Tables) {
        if self.backup.take().is_some() {
            tables.reset(Version::NONE);
            (self.applied, self.content) = (Applied::default(), Content::Whole);
        }
    }

    /// Treats the backup as a log that ends at the backup's version, so that the newest of several backups wins the
    /// election.
    fn restore_backup(&mut self, tables: &Tables) {
        let Some(bits) = self.backup.take().map(Version::to_bits) else { return };
        let last = Position {
            term: Term(((bits >> 64) as u64).max(1)),
            index: Index((bits as u64).saturating_add(1)),
        };
        let _ = self
            .raft
            .restore(Record::Snapshot(Snapshot { last, map: self.raft.map().clone().into() }));
        self.applied =
            Applied::at(last, tables, Founding { next_slot: tables.slots(), version_base: 0 });
    }

    fn begin_loading(&mut self, head: Head, tables: &mut Tables) {
        let _ = self.raft.restore(Record::Snapshot(head.snapshot.clone()));
        let reader = ImageReader::begin(head, tables);
        self.applied = Applied::at(reader.head.snapshot.last, tables, reader.head.founding);
        if self.raft.map().members.len() > 1 {
            self.content = Content::Loading { from: (self.me, 0), size: 0, reader };
        }
    }

    /// Continues the replay after a gap in the log, as if the missing entries had no changes.
    fn leap_to(&mut self, record: Record, tables: &mut Tables) {
        if let Record::Entry { previous: last, .. } = record {
            let _ = self.raft.restore(Record::Commit(self.raft.last()));
            self.apply_without_notes(tables);
            let _ = self
                .raft
                .restore(Record::Snapshot(Snapshot { last, map: self.raft.map().clone().into() }));
            self.applied = Applied::at(last, tables, self.applied.founding);
            let _ = self.raft.restore(record);
        }
    }

    fn apply_without_notes(&mut self, tables: &mut Tables) {
        if self.content.is_whole() {
            let outcome = self.applied.follow(&self.raft, tables, |_, _, _| {});
            self.on_applied(outcome);
        }
    }
}

/// The log and checkpoints.
impl Engine {
    pub(crate) fn has_unwritten(&self) -> bool {
        self.is_started()
            && (self.raft.has_unwritten(self.writes_due)
                || self.were_all_strong != self.all_are_strong)
            || self.must_write()
    }

    /// Whether the log contains entries that releases before protocol 19 can't read.
    pub(crate) const fn has_logged_pieces(&self) -> bool {
        self.raft.has_had_pieces()
    }

    /// Whether there is state that must not be lost. Before the engine has started, only such state is written.
    fn must_write(&self) -> bool {
        self.adopts || (self.backup.is_none() && self.raft.has_unwritten(Instant::ZERO))
    }

    /// Appends the unwritten log records to `out`, with at most `room` bytes of entries. Returns whether the write must
    /// be synced. [`Engine::on_written`] must be called before the next call.
    pub(crate) fn write(&mut self, room: usize, out: &mut Vec<u8>) -> bool {
        if std::mem::take(&mut self.adopts) {
            Entry::encode_strong(out, Part::encode_adopted);
        }
        self.write_numbering(out);
        // A cluster without shards skips the search for layout changes. Its first layout moves no slot, so that one
        // needs no sync.
        let cluster = self.committed_layout().map(|layout| layout.plan.cluster);
        let mut has_layout = false;
        let first = self.raft.entry(self.raft.durable().next()).map_or(0, raft::Entry::size);
        let room = (room as u64).min(first.max(WRITE_SIZE_MAX));
        let must_sync = self.raft.poll_write(room, |record| {
            self.is_writing = true;
            has_layout |= cluster.is_some_and(|cluster| changes_layout(record, cluster));
            Entry::encode_strong(out, |out| Part::encode_record(record, out));
        });
        must_sync || (has_layout && !flawed(Flaw::LayoutNotSynced))
    }

    /// Appends the entry that says whether the numbers 1 and 2 name strong databases, if that has changed.
    pub(crate) fn write_numbering(&mut self, out: &mut Vec<u8>) {
        if std::mem::replace(&mut self.were_all_strong, self.all_are_strong) != self.all_are_strong
        {
            Entry::encode_strong(out, |out| Part::encode_numbers(self.all_are_strong, out));
        }
    }

    /// Makes every new commit index due for writing at once. Called when this node is stopping.
    pub(crate) const fn write_all(&mut self) {
        self.writes_due = Instant::FAR;
    }

    /// Handles the completion of all writes that were handed to the disk.
    pub(crate) fn on_written(&mut self, now: Instant, rng: &mut Rng) {
        if std::mem::take(&mut self.is_writing) {
            self.raft.on_written(now, rng);
        }
    }

    /// Handles a chunk of the log that was read from disk for a follower.
    pub(crate) fn on_log_read(&mut self, chunk: &log::Chunk) {
        self.follow_role();
        self.log_reader.on_read(&mut self.raft, chunk);
        self.work.is_left = true;
    }

    /// Whether a received snapshot only needs a checkpoint to take effect.
    pub(crate) const fn needs_checkpoint(&self) -> bool {
        matches!(self.content, Content::Loaded(_))
    }

    /// Whether a checkpoint may start. It must not while a snapshot is being received, since the old files are then
    /// this node's only complete data.
    pub(crate) fn may_begin_checkpoint(&self) -> bool {
        match self.content {
            Content::Loaded(_) => self.raft.durable() == self.raft.last().index,
            Content::Loading { .. } | Content::Missing => false,
            Content::Whole => self.backup.is_none(),
        }
    }

    pub(super) const fn is_saving(&self) -> bool {
        self.checkpoint.is_some()
    }

    /// Starts a checkpoint, together with a new log segment. The checkpoint contains the committed state and the
    /// entries after it, because some of those are only in the segments that it replaces.
    pub(crate) fn begin_checkpoint(&mut self, tables: &mut Tables) {
        let mut records = VecDeque::from([Record::Promise(self.raft.promise())]);
        let image = if let Content::Loaded(head) = &self.content {
            let image = tables.begin_image();
            ImageWriter::new(head.clone(), Slices::new(image, self.limits.whole_value_max, tables))
        } else {
            let (image, mut previous) = (self.begin_image(tables), self.applied.committed());
            while let Some(entry) = self.raft.entry(previous.index.next()).cloned() {
                let position = Position { term: entry.term, index: previous.index.next() };
                records.push_back(Record::Entry {
                    previous: std::mem::replace(&mut previous, position),
                    entry,
                });
            }
            image
        };
        self.checkpoint = Some(Checkpoint { image, records, changes: self.applied.unsaved });
    }

    /// Appends about `size` bytes of the checkpoint. Returns false if nothing was left to write.
    pub(crate) fn write_checkpoint(
        &mut self,
        tables: &mut Tables,
        size: usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let Some(Checkpoint { image, records, .. }) = &mut self.checkpoint else { return false };
        if !image.is_done() {
            Entry::encode_strong(out, |out| image.write(tables, size, out));
            if image.is_done() && self.all_are_strong {
                Entry::encode_strong(out, |out| Part::encode_numbers(true, out));
            }
        }
        while image.is_done()
            && out.len() < size
            && let Some(record) = records.pop_front()
        {
            Entry::encode_strong(out, |out| Part::encode_record(&record, out));
        }
        !out.is_empty()
    }

    /// Ends the checkpoint. `is_saved` is true if it is durable, and false if it has failed.
    pub(crate) fn end_checkpoint(&mut self, tables: &mut Tables, is_saved: bool) {
        let Some(mut checkpoint) = self.checkpoint.take() else { return };
        checkpoint.image.abandon(tables);
        if is_saved {
            self.applied.unsaved = self.applied.unsaved.saturating_sub(checkpoint.changes);
        }
        if let Content::Loaded(head) = &self.content
            && is_saved
        {
            tracing::info!(entry = %head.snapshot.last, "this node has the leader's snapshot");
            reached(Hook::SnapshotInstalled);
            self.applied = Applied::at(head.snapshot.last, tables, head.founding);
            self.raft.install(head.snapshot.clone());
            self.raft.set_fitness(Fitness::Fit);
            self.content = Content::Whole;
        }
    }
}
