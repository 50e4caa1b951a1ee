//! A disk that fills up. The driver says how full it is.
//!
//! A disk that takes nothing is only a slow one, so nothing acknowledged depends on what is decided here.
//! But if the other members go on writing, memory would fill with what the log can't take. So the node
//! disconnects from them, as in a partition, until there is room.

use crate::{
    node::{LinkId, Node},
    record::Db,
    time::{Instant, Millis, Now},
};

/// Writes that were under way when the disk stalled have arrived after this.
const SETTLING: Millis = Millis(1000);
/// More bytes for the log after that show that others go on writing.
const GROWTH_MAX: usize = 64 * 1024;
/// After a checkpoint that found no room.
const SAVE_PAUSE: Millis = Millis(10_000);
/// Bytes of a checkpoint besides its records, at most.
const CHECKPOINT_MIN: u64 = 64 * 1024;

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
}

impl Disk {
    pub(crate) const fn is_stalled(&self) -> bool {
        self.stalled.is_some()
    }
}

impl Node {
    pub(crate) fn on_space(&mut self, now: Now, space: Space) {
        let (gathered, is_log_full) = (self.replica.group_commit.gathered(), self.is_log_full());
        let disk = &mut self.capacity.disk;
        disk.space = space;
        if space.fullness == Fullness::Stalled {
            let (since, before) = disk.stalled.get_or_insert((now.mono, gathered));
            if now.mono < *since + SETTLING {
                *before = gathered;
            }
            disk.is_cut_off |= is_log_full || gathered > *before + GROWTH_MAX;
        } else {
            (disk.stalled, disk.is_cut_off) = (None, false);
        }
        if disk.is_cut_off {
            let dialed = self.peers.iter().filter_map(|peer| peer.link());
            let links: Vec<LinkId> = dialed.chain(self.accepted.iter().copied()).collect();
            links.into_iter().for_each(|link| self.close(now, link));
        }
        self.plan_checkpoint(now);
    }

    /// The disk had no room for a checkpoint, and has removed what there was of it.
    pub fn handle_not_saved(&mut self, now: Now) {
        self.capacity.disk.save_at = Some(now.mono + SAVE_PAUSE);
        self.checkpoint.on_failed();
    }

    /// Bytes that a checkpoint would take, with some to spare.
    pub(crate) fn checkpoint_estimate(&self) -> u64 {
        let records: u64 = Db::STORED.into_iter().map(|db| self.replica.store.bytes(db)).sum();
        records + records / 8 + CHECKPOINT_MIN
    }

    /// Allows a checkpoint only if it fits, and begins one early if that frees much of a scarce disk.
    fn plan_checkpoint(&mut self, now: Now) {
        let (size, checkpoint) = (self.checkpoint_estimate(), &mut self.checkpoint);
        let Disk { space, save_at, .. } = &mut self.capacity.disk;
        if !checkpoint.is_idle() {
            return;
        }
        let free = space.bytes.map_or(u64::MAX, |(free, _)| free);
        checkpoint.has_no_room = size > free || save_at.is_some_and(|at| now.mono < at);
        let files =
            checkpoint.last_size() + checkpoint.log_size(self.replica.group_commit.logged());
        // Soon it would not fit any more.
        let is_last_chance = free < 2 * size && files > size + size / 4;
        let pays = is_last_chance || files > free.max(2 * size);
        if !checkpoint.has_no_room && (save_at.take().is_some() || pays) {
            checkpoint.want();
        }
    }
}
