//! A log in memory. It completes batches when it is told to, and replays them to the node's next
//! incarnation.

use base::time::Now;
use log::{Batch, Entry, Loss};
use node::{
    Append, Found, ImagePart, Node,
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
    saving: bool,
    /// Nothing becomes durable.
    pub stalled: bool,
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
        self.synced = self.synced.min(size);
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

    /// What a backup has of everything that is durable.
    pub fn backup(&self) -> Vec<u8> {
        let (mut rest, mut backup) = (&self.durable[..], Vec::new());
        while let Some(entry) = Entry::split_first(&mut rest).expect("entries were logged") {
            if !entry.is_of_replica() {
                entry.encode(&mut backup);
            }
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
        let mut rest = &self.durable[..];
        while let Some(entry) = Entry::split_first(&mut rest).expect("entries were logged") {
            node.recover(entry);
        }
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
        self.at_work = Some((append.batch, std::mem::take(append.entries), append.sync));
        Appended::UnderWay
    }

    fn has_image_room(&self) -> bool {
        !self.saving
    }

    fn write_image(&mut self, part: ImagePart<'_>) {
        self.saving |= part == ImagePart::End;
    }

    fn set_recovered(&mut self) {
        self.loss = Loss::None;
    }
}
