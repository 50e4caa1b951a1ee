//! A log in memory. It completes batches when it is told to, and replays them to the node's next
//! incarnation.

use std::convert::Infallible;

use base::time::Now;
use data::store::strong::Tables;
use log::{Batch, Entry, Loss};
use node::{
    Append, Found, ImagePart, Node,
    backup::{BackupWriter, Replay},
    turn::{Appended, Storage},
};

/// Durable entries, and a batch that is not durable yet.
#[derive(Clone, Debug, Default, Hash)]
pub struct MemoryLog {
    durable: Vec<u8>,
    /// Where in it each batch begins.
    batches: Vec<usize>,
    /// The first incarnation that it was replayed to; 0 before that.
    directory_id: u64,
    at_work: Option<(Batch, Vec<u8>, bool)>,
    /// How much of `durable` survives a power failure.
    synced: usize,
    /// How much was durable when the mark was set.
    marked: usize,
    loss: Loss,
    /// It began with a backup.
    restored: bool,
    /// Where the newest segment begins.
    segment: usize,
    /// The checkpoint that is being written, and whether it is whole.
    image: Checkpoint,
    saving: bool,
    /// Old ones stay, as does the log before them, for a disk that goes back to its mark.
    checkpoints: Vec<Checkpoint>,
    /// Nothing becomes durable.
    pub stalled: bool,
}

/// Entries that stand for so many bytes of the log.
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
        if std::mem::take(&mut self.saving) {
            self.synced = self.synced.max(self.image.replaces);
            self.checkpoints.push(std::mem::take(&mut self.image));
            node.handle_saved(now);
            return true;
        }
        false
    }

    pub fn finish(&mut self) -> Option<Batch> {
        let (batch, entries, sync) = self.at_work.take()?;
        self.batches.push(self.durable.len());
        self.durable.extend(entries);
        if sync {
            self.sync();
        }
        Some(batch)
    }

    /// The process ends. What is not durable is lost.
    pub fn crash(&mut self) {
        (self.at_work, self.saving) = (None, false);
    }

    /// Everything that is durable survives a power failure from now on.
    pub fn sync(&mut self) {
        self.synced = self.durable.len();
    }

    /// The power fails, and takes what was not synced, as with `--fsync everysec`.
    pub fn lose_power(&mut self) {
        self.crash();
        self.cut(self.synced);
        self.loss = self.loss.max(Loss::Tail);
    }

    /// The power fails, and takes the last so many batches.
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

    /// Those of the newest checkpoint, and of the log after it.
    fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let (image, replaced) =
            self.checkpoints.last().map_or((&[][..], 0), |last| (&last.entries, last.replaces));
        [image, &self.durable[replaced..]].into_iter().flat_map(|mut rest| {
            std::iter::from_fn(move || Entry::split_first(&mut rest).expect("entries were logged"))
        })
    }

    /// The disk was damaged, and anything may be missing.
    pub fn damage(&mut self) {
        self.loss = Loss::More;
    }

    /// Sets a mark at the end of what is durable.
    pub const fn mark(&mut self) {
        self.marked = self.durable.len();
    }

    /// Loses everything after the mark. The next incarnation is told.
    pub fn lose(&mut self) {
        self.cut(self.marked);
        self.loss = Loss::More;
    }

    /// The same, as with a copy of the disk from that time: nothing tells the next incarnation.
    pub fn set_back(&mut self) {
        self.cut(self.marked);
    }

    /// What a backup has of everything that is durable, for a cluster of several nodes.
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
            for (db, record) in tables.records() {
                tables.unfold(db, record, |change| {
                    let Ok(()) = image.push(change, &mut write);
                });
            }
            let Ok(()) = image.finish(write);
        }
        backup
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

    /// Replays everything to a node, and begins an incarnation. `disaster` says that an operator
    /// wants a disaster recovery start.
    pub fn recover(&mut self, node: &mut Node, now: Now, incarnation: u64, disaster: bool) {
        self.entries().for_each(|entry| node.recover(entry));
        if self.directory_id == 0 {
            self.directory_id = incarnation;
        }
        if disaster {
            self.loss = self.loss.max(Loss::Tail);
        }
        let (directory_id, loss, restored) = (self.directory_id, self.loss, self.restored);
        node.recovered(
            now,
            Found { incarnation, directory_id, loss, restored, disaster, ..Found::default() },
        );
    }
}

impl Storage for MemoryLog {
    fn is_idle(&self) -> bool {
        self.at_work.is_none()
    }

    fn append(&mut self, append: Append<'_>) -> Appended {
        assert!(self.at_work.is_none(), "one batch at a time");
        if append.rotate {
            self.segment = self.durable.len();
        }
        self.at_work = Some((append.batch, std::mem::take(append.entries), append.sync));
        Appended::UnderWay
    }

    fn has_image_room(&self) -> bool {
        !self.saving
    }

    fn write_image(&mut self, part: ImagePart<'_>) {
        match part {
            ImagePart::Begin { .. } => {
                self.image = Checkpoint { entries: Vec::new(), replaces: self.segment }
            }
            ImagePart::Entries(entries) => self.image.entries.extend(entries),
            ImagePart::End => self.saving = true,
        }
    }

    fn set_recovered(&mut self) {
        self.loss = Loss::None;
    }
}
