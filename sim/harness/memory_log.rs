//! An in-memory log. It completes batches on request, and replays them to the node's next incarnation.

use std::convert::Infallible;

use base::time::Now;
use data::store::strong::{Tables, unfold};
use log::{Batch, Entry, Loss};
use node::{
    Append, CheckpointPart, Found, Node,
    backup::{BackupWriter, Replay},
    turn::{Appended, Storage},
};

/// Durable entries, and a batch that is not durable yet.
#[derive(Clone, Debug, Default, Hash)]
pub struct MemoryLog {
    durable: Vec<u8>,
    /// The offset in `durable` at which each batch starts.
    batches: Vec<usize>,
    /// The first incarnation that this log was replayed to, or 0 before that.
    directory_id: u64,
    in_progress: Option<(Batch, Vec<u8>, bool)>,
    /// Number of bytes of `durable` that survive a power failure.
    synced: usize,
    /// The length of `durable` when `mark` was last called.
    marked: usize,
    loss: Loss,
    /// Whether the log was restored from a backup.
    restored: bool,
    /// Whether the node has ever reported that its cluster has shards.
    had_shards: bool,
    /// The commands that the node has saved because it could not merge them.
    unmerged: Vec<u8>,
    /// The offset in `durable` at which the newest segment starts.
    segment: usize,
    /// The checkpoint that is being written. `saving` is set once all of it has arrived.
    image: Checkpoint,
    saving: bool,
    /// All completed checkpoints. Old ones are kept, as is the log before them, so that the disk can be rolled back to
    /// `marked`.
    checkpoints: Vec<Checkpoint>,
    /// While this is set, nothing becomes durable.
    pub stalled: bool,
    /// Whether checkpoints stay unfinished, while batches are written as usual.
    pub stalls_checkpoints: bool,
    /// If set, the disk takes parts of checkpoints only until they add up to this many bytes.
    pub checkpoint_room: Option<usize>,
}

/// The entries that replace the first `replaces` bytes of the log.
#[derive(Clone, Debug, Default, Hash)]
struct Checkpoint {
    entries: Vec<u8>,
    replaces: usize,
}

impl MemoryLog {
    /// Completes a batch or a checkpoint, and tells the node. Returns whether there was one.
    pub fn work(&mut self, node: &mut Node, now: Now) -> bool {
        if self.stalled {
            return false;
        }
        if let Some(batch) = self.finish() {
            node.handle_durable(now, batch);
            return true;
        }
        if !self.stalls_checkpoints && std::mem::take(&mut self.saving) {
            self.synced = self.synced.max(self.image.replaces);
            self.checkpoints.push(std::mem::take(&mut self.image));
            node.handle_saved(now);
            return true;
        }
        false
    }

    /// Whether a checkpoint is complete, and waits to be made durable.
    pub const fn is_saving(&self) -> bool {
        self.saving
    }

    /// Returns the bytes that a real disk would hold: the last checkpoint, the log after it, and the next checkpoint.
    pub fn files_size(&self) -> usize {
        let (last, replaced) =
            self.checkpoints.last().map_or((0, 0), |last| (last.entries.len(), last.replaces));
        last + self.durable.len() - replaced + self.image.entries.len()
    }

    pub fn finish(&mut self) -> Option<Batch> {
        let (batch, entries, sync) = self.in_progress.take()?;
        self.batches.push(self.durable.len());
        self.durable.extend(entries);
        if sync {
            self.sync();
        }
        Some(batch)
    }

    /// Simulates the end of the process. Whatever is not durable is lost.
    pub fn crash(&mut self) {
        (self.in_progress, self.saving) = (None, false);
    }

    /// Returns the commands that the node has saved because it could not merge them.
    pub fn unmerged(&self) -> &[u8] {
        &self.unmerged
    }

    /// Makes everything that is durable survive a power failure.
    pub fn sync(&mut self) {
        self.synced = self.durable.len();
    }

    /// Simulates a power failure that loses whatever was not synced, as with `--fsync everysec`.
    pub fn lose_power(&mut self) {
        self.crash();
        self.cut(self.synced);
        self.loss = self.loss.max(Loss::Tail);
    }

    /// Simulates a power failure that loses the last `count` batches.
    pub fn lose_batches(&mut self, count: usize) {
        let kept = self.batches.len().saturating_sub(count);
        self.synced = self.batches.get(kept).copied().unwrap_or(self.durable.len());
        self.lose_power();
    }

    fn cut(&mut self, size: usize) {
        self.durable.truncate(size);
        self.batches.retain(|begin| *begin < size);
        self.checkpoints.retain(|checkpoint| checkpoint.replaces <= size);
        (self.synced, self.segment) = (self.synced.min(size), self.segment.min(size));
    }

    /// Returns the entries of the newest checkpoint, and of the log after it.
    fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let (image, replaced) =
            self.checkpoints.last().map_or((&[][..], 0), |last| (&last.entries, last.replaces));
        [image, &self.durable[replaced..]].into_iter().flat_map(|mut rest| {
            std::iter::from_fn(move || Entry::split_first(&mut rest).expect("entries were logged"))
        })
    }

    /// Returns the size in bytes of the longest entry that a start would replay.
    pub fn longest_entry(&self) -> usize {
        let size = |entry: Entry<'_>| {
            let mut bytes = Vec::new();
            entry.encode(&mut bytes);
            bytes.len()
        };
        self.entries().map(size).max().unwrap_or(0)
    }

    /// Records that the disk was damaged, so that anything may be missing.
    pub fn damage(&mut self) {
        self.loss = Loss::More;
    }

    /// Replaces a part of the strong databases in the newest checkpoint by a gap, as the repair of a disk without
    /// history does.
    pub fn damage_checkpoint(&mut self, part: usize) {
        let checkpoint = self.checkpoints.last_mut().expect("there is a checkpoint");
        let (old, mut parts) = (std::mem::take(&mut checkpoint.entries), 0);
        let mut rest = &old[..];
        while let Some(entry) = Entry::split_first(&mut rest).expect("entries were logged") {
            let is_strong = matches!(entry, Entry::Strong(_));
            let kept = if is_strong && parts == part { Entry::Gap } else { entry };
            kept.encode(&mut checkpoint.entries);
            parts += usize::from(is_strong);
        }
        assert!(part < parts, "the checkpoint has {parts} parts");
        self.damage();
    }

    /// Remembers the current end of the durable data, for `lose` and `roll_back`.
    pub const fn mark(&mut self) {
        self.marked = self.durable.len();
    }

    /// Discards everything after the position saved by `mark`. The next incarnation is told of the loss.
    pub fn lose(&mut self) {
        self.cut(self.marked);
        self.loss = Loss::More;
    }

    /// Like `lose`, but the next incarnation is not told, as if an older copy of the disk had been put back.
    pub fn roll_back(&mut self) {
        self.cut(self.marked);
    }

    /// Returns a backup of everything that is durable, for a cluster of several nodes.
    pub fn backup(&self, slots: u32) -> Vec<u8> {
        let mut backup = Vec::new();
        let (mut replay, mut tables) = (Replay::new(false), Tables::new(slots, 0));
        for entry in self.entries() {
            if let Entry::Strong(part) = entry {
                replay
                    .take(part, &mut |change| tables.apply_at(change, None))
                    .expect("parts were logged");
            } else if !entry.is_of_replica() {
                entry.encode(&mut backup);
            }
        }
        if let Some(version) = replay.version(slots) {
            let mut write = |part: &[u8]| {
                Entry::Strong(part).encode(&mut backup);
                Ok::<_, Infallible>(())
            };
            let Ok(mut image) = BackupWriter::begin(version, &mut write);
            for (db, record) in tables.keys.records() {
                unfold(&tables.keys, db, record, |change| {
                    let Ok(()) = image.push(change, &mut write);
                });
            }
            let Ok(()) = image.finish(write);
        }
        backup
    }

    /// Adds a durable entry that no node has written.
    pub fn add(&mut self, entry: &Entry<'_>) {
        entry.encode(&mut self.durable);
        self.sync();
    }

    /// Replaces everything by a backup.
    pub fn restore(&mut self, backup: Vec<u8>) {
        let synced = backup.len();
        *self = Self { durable: backup, synced, restored: true, ..Self::default() };
    }

    /// Loses everything.
    pub fn wipe(&mut self) {
        *self = Self::default();
    }

    /// Replays everything to a node, and starts an incarnation. `disaster` is whether an operator has requested a
    /// disaster recovery start.
    pub fn recover(&mut self, node: &mut Node, now: Now, incarnation: u64, disaster: bool) {
        self.entries().for_each(|entry| node.recover(entry));
        if self.directory_id == 0 {
            self.directory_id = incarnation;
        }
        if disaster {
            self.loss = self.loss.max(Loss::Tail);
        }
        let Self { directory_id, loss, restored, had_shards, .. } = *self;
        node.recovered(
            now,
            Found {
                incarnation,
                directory_id,
                loss,
                restored,
                had_shards,
                disaster,
                ..Found::default()
            },
        );
    }
}

impl Storage for MemoryLog {
    fn save_milestone(&mut self, reached: log::Reached) {
        self.had_shards |= reached.milestone == log::Milestone::Shards;
    }

    fn is_idle(&self) -> bool {
        self.in_progress.is_none()
    }

    fn append(&mut self, append: Append<'_>) -> Appended {
        assert!(self.in_progress.is_none(), "one batch at a time");
        if append.rotate {
            self.segment = self.durable.len();
        }
        self.in_progress = Some((append.batch, std::mem::take(append.entries), append.sync));
        Appended::UnderWay
    }

    fn save_unmerged(&mut self, commands: &[u8]) {
        self.unmerged.extend_from_slice(commands);
    }

    fn has_checkpoint_room(&self) -> bool {
        !self.saving && self.checkpoint_room != Some(0)
    }

    fn write_checkpoint(&mut self, part: CheckpointPart<'_>) {
        match part {
            CheckpointPart::Begin { .. } => {
                self.image = Checkpoint { entries: Vec::new(), replaces: self.segment }
            }
            CheckpointPart::Entries(entries) => {
                self.image.entries.extend(entries);
                self.checkpoint_room =
                    self.checkpoint_room.map(|room| room.saturating_sub(entries.len()));
            }
            CheckpointPart::End => self.saving = true,
        }
    }

    fn set_recovered(&mut self) {
        self.loss = Loss::None;
    }
}
