//! Group commit: everything that changes while the disk writes one batch goes into the next.
//!
//! So at most two batches are not durable. Each has a bitmap of the hashes of its keys, and a reply that reveals such a
//! key waits for the batch. A hash collision only makes a reader wait unnecessarily.
//!
//! The streams to peers do not wait for the disk, so peers may see versions that are not durable here. No later
//! incarnation may assign those versions again, or lower ones. To ensure that, an upper bound on new versions is made
//! durable ahead of them. While there are versions above the durable bound, for example when writes resume after a
//! pause, no frame that may contain a version is sent to peers.
//!
//! Invariant: `durable < gathering.batch`, and if there is a batch between the two, the disk is writing it.

use std::hash::{Hash, Hasher};

use base::{
    buffer::free_spare,
    probe::{Hook, Mutant, claims, planted, reached},
    record::{Db, NodeId, Version},
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{Batch, Entry, PAYLOAD_SIZE_MAX, Seq};

#[derive(Clone, Debug, Hash)]
pub struct GroupCommit {
    /// The open batch, which collects new entries.
    gathering: Touched,
    /// The batch that the disk is writing, or wrote last.
    handed: Touched,
    /// The encoded entries of the open batch.
    bytes: Vec<u8>,
    durable: Batch,
    /// The latest upper bound on the versions that this node has assigned.
    bound: u64,
    /// The last bound that was handed to the disk.
    bound_handed: u64,
    /// The last durable bound, above which later incarnations will assign versions.
    bound_durable: u64,
    /// No peer may see the latest versions before this batch is durable.
    peers_wait: Batch,
    /// No peer may get any frame before this batch is durable. It is at most `peers_wait`.
    all_frames_wait: Batch,
    /// Whether the open batch must be synced, even with `--fsync everysec`.
    sync: bool,
    /// Bytes logged in this incarnation.
    logged: u64,
    /// The part of `logged` that is durable.
    stored: u64,
    /// The number of the first batch's frame in the log; 0 if the driver has no log.
    first: Seq,
}

/// The keys and databases that a batch changes.
#[derive(Clone, Debug)]
struct Touched {
    batch: Batch,
    /// A bitmap of hashes of keys.
    keys: Box<[u64]>,
    /// Indexes of the non-zero words of the bitmap. Most batches are small, and clearing every word would take longer
    /// than the rest of their processing.
    used: Vec<u32>,
    flushed: [bool; Db::COUNT],
    /// The exact set of key hashes, kept only in simulations.
    exact: claims::Touched,
}

impl Hash for Touched {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { batch, keys, used: _, flushed, exact: _ } = self;
        (batch, keys, flushed).hash(state);
    }
}

impl Touched {
    fn new(batch: Batch, bits: usize) -> Self {
        let words = bits.div_ceil(64).next_power_of_two();
        let keys = vec![0; words].into_boxed_slice();
        let exact = claims::Touched::default();
        Self { batch, keys, used: Vec::new(), flushed: [false; Db::COUNT], exact }
    }

    #[inline]
    fn mark_dirty(&mut self, hash: u64) {
        self.exact.push(hash);
        let bit = self.bit(hash);
        if let Some(word) = self.keys.get_mut(bit / 64) {
            if *word == 0 {
                self.used.push((bit / 64) as u32);
            }
            *word |= 1 << (bit % 64);
        }
    }

    #[inline]
    fn touches(&self, db: Db, hash: u64) -> bool {
        let bit = self.bit(hash);
        let key = self.keys.get(bit / 64).is_some_and(|word| word >> (bit % 64) & 1 == 1);
        key || self.flushed.get(db.index()).is_some_and(|flushed| *flushed)
    }

    const fn bit(&self, hash: u64) -> usize {
        hash as usize & (self.keys.len() * 64 - 1)
    }

    fn clear(&mut self, batch: Batch) {
        self.batch = batch;
        for used in self.used.drain(..) {
            if let Some(word) = self.keys.get_mut(used as usize) {
                *word = 0;
            }
        }
        self.flushed = [false; Db::COUNT];
        self.exact.clear();
    }
}

impl GroupCommit {
    /// `bits` is the size of each batch's bitmap.
    pub fn new(bits: usize) -> Self {
        Self {
            gathering: Touched::new(Batch(1), bits),
            handed: Touched::new(Batch(0), bits),
            bytes: Vec::new(),
            durable: Batch(0),
            bound: 0,
            bound_handed: 0,
            bound_durable: 0,
            peers_wait: Batch(0),
            all_frames_wait: Batch(0),
            sync: false,
            logged: 0,
            stored: 0,
            first: Seq(0),
        }
    }

    /// Each batch becomes a frame of the log; `first` is the number of the first one.
    pub const fn begin_at(&mut self, first: Seq) {
        self.first = first;
    }

    /// The last durable frame of the log; 0 if there is no log.
    pub const fn position(&self) -> Seq {
        Seq(if self.first.0 == 0 { 0 } else { self.first.0 - 1 + self.durable.0 })
    }

    /// Replays a bound from the log.
    pub fn recover_bound(&mut self, hlc: u64) {
        self.bound = self.bound.max(hlc);
        (self.bound_handed, self.bound_durable) = (self.bound, self.bound);
    }
    #[inline]
    pub fn log_record(&mut self, db: Db, key: &[u8], encoded: &[u8]) {
        self.gathering.mark_dirty(hash(db, key));
        Entry::encode_record(encoded, &mut self.bytes);
    }
    pub fn log_flush(&mut self, db: Db, version: Version) {
        if let Some(flushed) = self.gathering.flushed.get_mut(db.index()) {
            *flushed = true;
        }
        Entry::Flush { db, version }.encode(&mut self.bytes);
    }
    /// Logs that a member may have lost what it acknowledged before `incarnation`.
    pub fn log_known(&mut self, member: NodeId, incarnation: u64) {
        Entry::Known { member, incarnation }.encode(&mut self.bytes);
    }

    /// Logs the GC watermark, and the encoded incarnations of the members that it covers.
    pub fn log_watermark(&mut self, hlc: u64, incarnations: &[u8]) {
        Entry::Watermark { hlc, incarnations }.encode(&mut self.bytes);
    }

    /// Adds an entry that must be synced before any further frame is sent to peers.
    pub fn log_before_talking(&mut self, entry: &Entry<'_>) {
        (self.sync, self.peers_wait) = (true, self.gathering.batch);
        self.all_frames_wait = self.gathering.batch;
        entry.encode(&mut self.bytes);
    }

    /// Lets `write` append entries to the open batch. `write` is given the maximum number of bytes to add, and returns
    /// whether the entries must be synced.
    pub fn log_with(&mut self, write: impl FnOnce(usize, &mut Vec<u8>) -> bool) {
        // Leave room for the entries' headers.
        let room = (PAYLOAD_SIZE_MAX / 16 * 15).saturating_sub(self.bytes.len());
        self.sync |= write(room, &mut self.bytes);
    }

    /// Adds encoded entries that don't mark any key as changed.
    pub fn log_entries(&mut self, entries: &[u8]) {
        self.bytes.extend_from_slice(entries);
    }
    pub fn log_removal(&mut self, db: Db, key: &[u8], version: Version) {
        self.gathering.mark_dirty(hash(db, key));
        Entry::Drop { db, key, version }.encode(&mut self.bytes);
    }
    pub fn log_formed(&mut self, directory_ids: &[u8]) {
        self.sync = true;
        Entry::Formed { directory_ids }.encode(&mut self.bytes);
    }

    /// Called when a version was assigned at `hlc`. Keeps the bound at least half of `reach` above it.
    #[inline]
    pub fn bound(&mut self, hlc: u64, reach: u64) {
        if hlc.saturating_add(reach / 2) > self.bound && !planted(Mutant::BoundNotAhead) {
            self.log_bound(hlc.saturating_add(reach));
        }
        if hlc > self.bound_durable {
            let covering = if hlc > self.bound_handed && self.has_gathered_bound() {
                &self.gathering
            } else {
                &self.handed
            };
            self.peers_wait = self.peers_wait.max(covering.batch);
        }
    }

    /// Raises the bound of the open batch, if that has one, after `reach` has grown.
    pub fn extend_bound(&mut self, hlc: u64, reach: u64) {
        if self.has_gathered_bound() {
            self.log_bound(self.bound.max(hlc.saturating_add(reach)));
        }
    }

    const fn has_gathered_bound(&self) -> bool {
        self.bound > self.bound_handed
    }

    /// Raises the bound above a clock reading that this node wants to promise for the GC watermark. Frames to peers
    /// need not wait for this.
    pub fn renew_bound(&mut self, hlc: u64, reach: u64) {
        if hlc > self.bound {
            self.log_bound(hlc.saturating_add(reach));
        }
    }

    /// Forces a sync of everything logged so far, even with `--fsync everysec`. The last bound is logged again so that
    /// there is a batch to sync.
    pub fn force_sync(&mut self) {
        self.sync = true;
        Entry::Bound { hlc: self.bound }.encode(&mut self.bytes);
    }

    /// Returns the last durable bound. Later incarnations will assign versions above it.
    pub const fn durable_bound(&self) -> u64 {
        self.bound_durable
    }

    fn log_bound(&mut self, bound: u64) {
        self.bound = bound;
        self.sync = true;
        Entry::Bound { hlc: bound }.encode(&mut self.bytes);
    }

    /// Returns the batch that must be durable before the state of a key may be revealed, if any.
    #[inline]
    pub fn wait_for_key(&self, db: Db, key: &[u8]) -> Option<Batch> {
        if self.is_idle() {
            return None;
        }
        let hash = hash(db, key);
        let batch = if self.gathering.touches(db, hash) {
            self.gathering.batch
        } else if self.is_at_work() && self.handed.touches(db, hash) {
            self.handed.batch
        } else {
            return None;
        };
        reached(Hook::ReadHeld);
        (!planted(Mutant::ReadBeforeSync)).then_some(batch)
    }

    /// Whether the last change of a key is not durable yet. Works only in simulations.
    pub fn has_under_way(&self, db: Db, key: &[u8]) -> bool {
        let hash = hash(db, key);
        self.gathering.exact.has(hash) || (self.is_at_work() && self.handed.exact.has(hash))
    }

    /// The last batch that is not durable, if there is one.
    #[inline]
    pub fn wait_for_all(&self) -> Option<Batch> {
        let gathering = (!self.bytes.is_empty()).then_some(self.gathering.batch);
        let batch = gathering.or_else(|| self.is_at_work().then_some(self.handed.batch));
        batch.filter(|_| !planted(Mutant::AckBeforeSync))
    }

    /// Whether nothing may be sent to peers now.
    pub fn holds_all_frames(&self) -> bool {
        self.all_frames_wait > self.durable
    }

    /// Whether no version may be sent to peers now.
    pub fn holds_peers(&self) -> bool {
        self.peers_wait > self.durable
    }
    pub fn is_durable(&self, batch: Batch) -> bool {
        batch <= self.durable
    }

    /// Whether everything is durable.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.bytes.is_empty() && !self.is_at_work()
    }

    /// Returns the batch that the disk is writing, if any.
    #[inline]
    pub fn under_way(&self) -> Option<Batch> {
        self.is_at_work().then_some(self.handed.batch)
    }

    /// Whether the disk is writing a batch.
    #[inline]
    fn is_at_work(&self) -> bool {
        self.durable < self.handed.batch
    }

    /// Whether the open batch must be synced, even with `--fsync everysec`.
    pub const fn must_sync(&self) -> bool {
        self.sync
    }

    /// Returns the size of the open batch in bytes.
    pub const fn gathered(&self) -> usize {
        self.bytes.len()
    }

    /// Frees the capacity that the open batch has from an earlier one.
    pub fn free_spare(&mut self) {
        free_spare(&mut self.bytes);
    }

    /// Bytes logged in this incarnation.
    pub const fn logged(&self) -> u64 {
        self.logged
    }

    /// Returns the part of [`GroupCommit::logged`] that is durable.
    pub const fn stored(&self) -> u64 {
        self.stored
    }

    /// Returns the latest bound, whether or not it is durable.
    pub const fn latest_bound(&self) -> u64 {
        self.bound
    }

    /// Returns the number of the open batch.
    pub const fn gathering(&self) -> Batch {
        self.gathering.batch
    }

    /// Closes the open batch for the disk to write. Returns its number, its entries, and whether they must be synced.
    /// The caller must clear the entries.
    #[inline]
    pub fn take(&mut self) -> (Batch, &mut Vec<u8>, bool) {
        debug_assert!(!self.is_at_work(), "one batch at a time");
        std::mem::swap(&mut self.gathering, &mut self.handed);
        self.gathering.clear(Batch(self.handed.batch.0 + 1));
        self.bound_handed = self.bound;
        self.logged += self.bytes.len() as u64;
        (self.handed.batch, &mut self.bytes, std::mem::take(&mut self.sync))
    }

    /// Records that all batches up to `batch` are durable.
    #[inline]
    pub fn on_durable(&mut self, batch: Batch) {
        debug_assert!(batch <= self.handed.batch, "durable before it was handed over");
        self.durable = self.durable.max(batch);
        if batch == self.handed.batch {
            (self.stored, self.bound_durable) = (self.logged, self.bound_handed);
        }
    }
}

#[inline]
fn hash(db: Db, key: &[u8]) -> u64 {
    xxh3_64(key).wrapping_add(u64::from(db.number()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::record::NodeId;

    fn hand_over(group_commit: &mut GroupCommit) -> Batch {
        let (batch, bytes, _) = group_commit.take();
        bytes.clear();
        batch
    }

    #[test]
    fn a_key_waits_for_the_last_batch_that_touches_it() {
        let mut group_commit = GroupCommit::new(1 << 16);
        assert_eq!(group_commit.wait_for_key(Db::STRONG, b"a"), None);
        group_commit.log_record(Db::STRONG, b"a", b"encoded");
        assert_eq!(group_commit.wait_for_key(Db::STRONG, b"a"), Some(Batch(1)));
        assert_eq!(group_commit.wait_for_key(Db::STRONG, b"b"), None);
        assert_eq!(group_commit.wait_for_key(Db::QUORUM, b"a"), None);
        assert_eq!(hand_over(&mut group_commit), Batch(1));
        assert_eq!(group_commit.wait_for_key(Db::STRONG, b"a"), Some(Batch(1)));
        group_commit.log_record(Db::STRONG, b"b", b"encoded");
        assert_eq!(group_commit.wait_for_key(Db::STRONG, b"b"), Some(Batch(2)));
        assert_eq!(group_commit.wait_for_all(), Some(Batch(2)));
        group_commit.on_durable(Batch(1));
        assert_eq!(group_commit.wait_for_key(Db::STRONG, b"a"), None);
        hand_over(&mut group_commit);
        group_commit.on_durable(Batch(2));
        assert!(group_commit.is_idle() && group_commit.wait_for_all().is_none());
    }

    #[test]
    fn a_flush_touches_every_key_of_its_database() {
        let mut group_commit = GroupCommit::new(1 << 16);
        group_commit.log_flush(Db::QUORUM, Version::at(1, NodeId(0), 1));
        assert_eq!(group_commit.wait_for_key(Db::QUORUM, b"any"), Some(Batch(1)));
        assert_eq!(group_commit.wait_for_key(Db::STRONG, b"any"), None);
        hand_over(&mut group_commit);
        assert_eq!(group_commit.wait_for_key(Db::QUORUM, b"any"), Some(Batch(1)));
    }

    #[test]
    fn peers_wait_for_the_bound_of_new_versions() {
        let mut group_commit = GroupCommit::new(1 << 16);
        group_commit.bound(100, 10);
        assert!(group_commit.holds_peers());
        assert!(hand_over(&mut group_commit) == Batch(1) && group_commit.holds_peers());
        group_commit.on_durable(Batch(1));
        assert!(!group_commit.holds_peers());
        group_commit.bound(104, 10);
        assert!(group_commit.is_idle(), "the bound is still far enough ahead");
        group_commit.bound(107, 10);
        assert!(
            !group_commit.is_idle() && !group_commit.holds_peers(),
            "renewed before it is reached"
        );
        group_commit.bound(111, 10);
        assert!(group_commit.holds_peers(), "above what is durable");
    }

    #[test]
    fn a_bound_counts_although_a_later_one_is_not_durable() {
        let mut group_commit = GroupCommit::new(1 << 16);
        group_commit.bound(100, 10);
        let first = hand_over(&mut group_commit);
        group_commit.bound(107, 10);
        group_commit.on_durable(first);
        assert_eq!((group_commit.durable_bound(), group_commit.holds_peers()), (110, false));
        let second = hand_over(&mut group_commit);
        group_commit.bound(118, 10);
        group_commit.on_durable(second);
        assert_eq!((group_commit.durable_bound(), group_commit.holds_peers()), (117, true));
    }
}
