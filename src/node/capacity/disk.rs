//! A disk that fills up. The driver says how full it is.
//!
//! A disk that takes nothing is only a slow one, so nothing acknowledged depends on what is decided here.
//! But if the other members go on writing, memory would fill with what the log can't take. So the node
//! disconnects from them, as in a partition, until there is room.
//!
//! Only a checkpoint gives back the space of deleted keys, and it is written beside the files that it
//! replaces. So the data may grow only as far as one still fits.

use crate::replica::{Replica, checkpoint::Checkpoint};
use base::{
    record::Db,
    time::{Instant, Millis, Now},
};
use data::store::Store;
use log::ENTRY_HEAD_SIZE;

/// Writes that were under way when the disk stalled have arrived after this.
const SETTLING: Millis = Millis(1000);
/// More bytes for the log after that show that others go on writing.
const GROWTH_MAX: usize = 64 * 1024;
/// After a checkpoint that found no room.
const SAVE_PAUSE: Millis = Millis(10_000);
/// Bytes of a checkpoint besides its records, at most.
const CHECKPOINT_MIN: u64 = 64 * 1024;
/// More bytes than clients can write between two looks at the disk.
const AMPLE: u64 = 1 << 30;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fullness {
    #[default]
    Fine,
    Low,
    /// What is left is kept for elections, deletions and the writes of other members.
    Full,
    /// A write to the log waits for room.
    Stalled,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Space {
    pub fullness: Fullness,
    /// Free bytes, and all. None if the system does not tell.
    pub bytes: Option<(u64, u64)>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) space: Space,
    /// Since when, and the bytes that waited for the log after [`SETTLING`].
    stalled: Option<(Instant, usize)>,
    /// The node has no links to other members.
    pub(crate) is_cut_off: bool,
    /// A checkpoint has failed, and is tried again then.
    save_at: Option<Instant>,
    /// Free bytes at the last look without a checkpoint under way, and the bytes logged by then.
    seen: Option<(u64, u64)>,
    /// Bytes logged so far. Between looks it is kept up only while the disk is tight.
    logged: u64,
    /// It is full, or may be before the next look.
    pub(super) is_tight: bool,
}

impl Disk {
    pub(crate) const fn is_stalled(&self) -> bool {
        self.stalled.is_some()
    }

    /// Whether writes that add data will be refused after a tenth more.
    pub(crate) fn is_low(&self, store: &Store) -> bool {
        // It takes its size of the log, and more than that of a checkpoint.
        self.space.fullness >= Fullness::Low
            || self.free() < room_kept(store) + records_size(store) / 4
    }

    /// Whether writes that add data are refused.
    pub(crate) fn is_full(&self, store: &Store) -> bool {
        self.space.fullness >= Fullness::Full || self.free() < room_kept(store)
    }

    /// The driver has looked at the disk, for which so many bytes wait. [`Disk::measure`] must follow.
    pub(crate) fn on_space(&mut self, now: Now, space: Space, waiting: usize, is_log_full: bool) {
        self.space = space;
        if space.fullness == Fullness::Stalled {
            let (since, before) = self.stalled.get_or_insert((now.mono, waiting));
            if now.mono < *since + SETTLING {
                *before = waiting;
            }
            self.is_cut_off |= is_log_full || waiting > *before + GROWTH_MAX;
        } else {
            (self.stalled, self.is_cut_off) = (None, false);
        }
    }

    /// Compares the free space with what the data need.
    pub(crate) fn measure(&mut self, now: Now, replica: &Replica, checkpoint: &mut Checkpoint) {
        self.logged = replica.group_commit.logged();
        if checkpoint.is_idle() {
            self.seen = self.space.bytes.map(|(free, _)| (free, self.logged));
        }
        self.is_tight = self.space.fullness >= Fullness::Full
            || self.free() < room_kept(&replica.store) + AMPLE;
        self.plan_checkpoint(now, replica, checkpoint);
        checkpoint.follow_size(entries_size(&replica.store));
    }

    /// At the end of a turn: counts what the log takes of a tight disk. Overwrites fill it too.
    #[inline]
    pub(crate) fn watch(&mut self, now: Now, replica: &Replica, checkpoint: &mut Checkpoint) {
        if self.is_tight {
            self.logged = replica.group_commit.logged();
            self.plan_checkpoint(now, replica, checkpoint);
        }
    }

    pub(crate) fn on_not_saved(&mut self, now: Now) {
        self.save_at = Some(now.mono + SAVE_PAUSE);
    }

    /// Free bytes, as if no checkpoint were under way.
    fn free(&self) -> u64 {
        self.seen.map_or(u64::MAX, |(free, logged)| free.saturating_sub(self.logged - logged))
    }

    /// Allows a checkpoint only if it fits, and begins one early if that frees much of a scarce disk.
    fn plan_checkpoint(&mut self, now: Now, replica: &Replica, checkpoint: &mut Checkpoint) {
        let store = &replica.store;
        if !checkpoint.is_idle() {
            return;
        }
        let (size, entries) = (checkpoint_estimate(store), entries_size(store));
        let (free, save_at) = (self.free(), &mut self.save_at);
        checkpoint.has_no_room = size > free || save_at.is_some_and(|at| now.mono < at);
        let files = checkpoint.last_size() + checkpoint.log_size(replica.group_commit.logged());
        // Soon it would not fit any more.
        let is_last_chance = free < 2 * size && files > size + size / 4;
        // Writes are refused, and the files have much that is deleted.
        let is_needed = free < room_kept(store) && files > entries + entries / 32 + CHECKPOINT_MIN;
        let pays = is_last_chance || is_needed || files > free.max(2 * size);
        if !checkpoint.has_no_room && (save_at.take().is_some() || pays) {
            checkpoint.want();
        }
    }
}

/// Bytes that a checkpoint would take, with some to spare.
pub(crate) fn checkpoint_estimate(store: &Store) -> u64 {
    let records = records_size(store);
    records + records / 8 + CHECKPOINT_MIN
}

/// Room for a checkpoint, and an eighth more for deletions and the writes of other members.
fn room_kept(store: &Store) -> u64 {
    checkpoint_estimate(store) / 8 * 9
}

/// Bytes of all records as entries of a file.
pub(crate) fn entries_size(store: &Store) -> u64 {
    let count: u64 = Db::STORED.into_iter().map(|db| store.live(db) + store.tombstones(db)).sum();
    records_size(store) + count * ENTRY_HEAD_SIZE as u64
}

fn records_size(store: &Store) -> u64 {
    Db::STORED.into_iter().map(|db| store.bytes(db)).sum()
}
