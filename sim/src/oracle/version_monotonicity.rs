//! Checks version monotonicity: a version identifies one value, and while a node runs, its version of a key never
//! decreases, unless a flush removed the record. A node may remove a tombstone that its GC watermark covers; after that
//! no older record of the key may come back, not even after a restart. Durable GC watermarks and flush versions never
//! decrease.
//!
//! A node that may have lost data has no watermark and uses those of other nodes. Its own watermark may then start
//! lower than before, and whatever it removed in the meantime must have been covered by the watermark of some node. Its
//! new writes may get versions below a tombstone that it has forgotten, and may take that tombstone's place.
//!
//! A horizon allows removals just as a watermark does. A node that is behind a horizon may also go back in the quorum
//! database, from a version below the horizon that no majority had.
//!
//! During the run the oracle inspects a replica (a *look*) when its digests have changed, but not after every turn.

use std::collections::BTreeMap;

use base::record::{Db, Version};
use data::store::Store;
use xxhash_rust::xxh3::xxh3_64;

use super::{DbKey, Failure, Kind};

/// Used in place of the value's hash for an expired record, of which only the version is left.
const OVER: u64 = 2;
pub(super) const ORACLE: &str = "growth";
/// Digests are compared only in one turn in this many, because that costs more than most turns.
const TURNS: u32 = 4;
/// A replica is inspected at one in this many changes of its digests.
const EVERY: u32 = 2;

#[derive(Debug)]
pub struct VersionMonotonicity {
    nodes: Vec<Seen>,
    /// For each key and version: the hash of its value, and the number of the look that first saw it.
    bodies: BTreeMap<(DbKey, u128), (u64, u64)>,
    /// Number of looks so far, over all nodes.
    looks: u64,
    /// The durable GC watermark of each node.
    watermarks: Vec<u64>,
    /// The durable flush versions of each node.
    flushed: Vec<[u128; Db::COUNT]>,
    /// The highest watermark that any node has had.
    watermark: u64,
    /// Whether each node currently has no watermark. `borrowed` has, for each node, the highest watermark of any node
    /// at the time when it last got its own back.
    bare: Vec<bool>,
    borrowed: Vec<u64>,
    /// The number of looks when each node was last known to lack data.
    lost_at: Vec<u64>,
    removed: Vec<BTreeMap<DbKey, Gone>>,
    /// The removals of each node that its log may not have yet; `removed` has the durable ones. The next incarnation
    /// may have such a record again, but nothing older.
    removing: Vec<BTreeMap<DbKey, Gone>>,
    /// The database, key and version of the tombstones whose removal the last look found.
    removed_now: Vec<(Db, Vec<u8>, u128)>,
    failure: Option<Failure>,
}

/// What was seen of a node in its current incarnation.
#[derive(Clone, Debug, Default)]
struct Seen {
    digests: [u128; Db::COUNT],
    turns: u32,
    changes: u32,
    looks: u32,
    /// Whether the node had no watermark at some time since the last look.
    bare: bool,
    /// The highest horizon that the node knows. `behind` is the highest one that it was behind since the last look.
    horizon: u64,
    behind: u64,
    /// The digests at the last look. `held` has the records at that time.
    looked: [u128; Db::COUNT],
    held: [BTreeMap<Vec<u8>, Held>; Db::COUNT],
}

/// A record that a node has removed permanently.
#[derive(Clone, Copy, Debug)]
struct Gone {
    version: u128,
    /// Nothing below this version may come back.
    below: u128,
    /// The number of the look that found the removal.
    look: u64,
}

/// A record as of the last look that saw it. `body` is the hash of its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Held {
    version: u128,
    body: u64,
    look: u32,
}

impl VersionMonotonicity {
    pub fn new(nodes: usize) -> Self {
        Self {
            nodes: vec![Seen::default(); nodes],
            bodies: BTreeMap::new(),
            looks: 0,
            watermarks: vec![0; nodes],
            flushed: vec![[0; Db::COUNT]; nodes],
            watermark: 0,
            bare: vec![false; nodes],
            borrowed: vec![0; nodes],
            lost_at: vec![0; nodes],
            removed: vec![BTreeMap::new(); nodes],
            removing: vec![BTreeMap::new(); nodes],
            removed_now: Vec::new(),
            failure: None,
        }
    }

    /// Forgets the current incarnation of a node that has stopped. Records whose removal was not durable may come back,
    /// but nothing older.
    pub fn forget(&mut self, node: usize) {
        self.nodes[node] = Seen::default();
        for (name, gone) in std::mem::take(&mut self.removing[node]) {
            self.removed[node].insert(name, Gone { below: gone.version, ..gone });
        }
    }

    /// Notes the GC watermark of a node, and whether its log is durable. A node without a watermark
    /// may have lost data.
    pub fn note_watermark(&mut self, node: usize, watermark: Option<u64>, durable: bool) {
        if durable && !self.removing[node].is_empty() {
            let mut logged = std::mem::take(&mut self.removing[node]);
            self.removed[node].append(&mut logged);
        }
        let Some(watermark) = watermark else {
            (self.nodes[node].bare, self.bare[node]) = (true, true);
            return self.note_loss(node);
        };
        self.watermark = self.watermark.max(watermark);
        if std::mem::take(&mut self.bare[node]) {
            self.borrowed[node] = self.watermark;
        }
        let before = self.watermarks[node];
        if watermark < before {
            let detail =
                format!("the GC watermark of n{node} went down from {before:x} to {watermark:x}");
            self.failure.get_or_insert_with(|| Failure::new(Kind::Safety, ORACLE, &detail));
        } else if durable {
            self.watermarks[node] = watermark;
        }
    }

    /// Notes the highest horizon that a node knows, and whether the node has yet to catch up with it.
    pub fn note_horizon(&mut self, node: usize, (horizon, is_behind): (u64, bool)) {
        let seen = &mut self.nodes[node];
        seen.horizon = seen.horizon.max(horizon);
        if is_behind {
            seen.behind = horizon;
            for gone in [&mut self.removed[node], &mut self.removing[node]] {
                gone.retain(|(db, _), _| *db != Db::QUORUM.number());
            }
        }
    }

    /// Notes the flush versions of a node, and whether its log is durable.
    pub fn note_flushes(&mut self, node: usize, store: &Store, durable: bool) {
        if Db::ALL.map(|db| store.flushed(db).to_bits()) == self.flushed[node] {
            return;
        }
        for db in Db::ALL {
            let (flushed, before) =
                (store.flushed(db).to_bits(), &mut self.flushed[node][db.index()]);
            if flushed < *before {
                let detail =
                    format!("n{node} forgot the flush {before:x}, and knows of {flushed:x}");
                self.failure.get_or_insert_with(|| {
                    Failure::new(Kind::Safety, ORACLE, &format!("db{}: {detail}", db.number()))
                });
            } else if durable {
                *before = flushed;
            }
        }
    }

    /// Notes that a node starts after a loss of data, so its watermark may be lost and removed records may be back. In
    /// a cluster the node has no watermark for a while; a single node gets a new one at once.
    pub fn note_loss(&mut self, node: usize) {
        self.lost_at[node] = self.looks;
        self.watermarks[node] = 0;
        self.flushed[node] = [0; Db::COUNT];
        self.removed[node].clear();
        self.removing[node].clear();
    }

    /// Takes the database, key and version of each tombstone of the weaker databases whose removal the last look found.
    pub fn take_removed(&mut self) -> Vec<(Db, Vec<u8>, u128)> {
        std::mem::take(&mut self.removed_now)
    }

    /// Returns whether a node has removed this tombstone itself. It may have done so unobserved between two looks,
    /// using the watermark of another node.
    pub fn has_removed(&self, node: usize, db: Db, key: &[u8], version: u128) -> bool {
        let name = (db.number(), key.to_vec());
        let both = [&self.removed[node], &self.removing[node]].into_iter();
        both.filter_map(|removed| removed.get(&name)).any(|gone| gone.below >= version)
            || Version::from_bits(version).hlc() <= self.borrowed[node]
    }

    /// Called after each turn of a node. Inspects the replica if it has changed often enough, and returns whether it
    /// did so.
    pub fn sample(
        &mut self,
        node: usize,
        incarnation: u64,
        store: &Store,
        watermark: Option<u64>,
    ) -> bool {
        let seen = &mut self.nodes[node];
        seen.turns += 1;
        if !seen.turns.is_multiple_of(TURNS) {
            return false;
        }
        let digests = Db::ALL.map(|db| store.digest(db, 0, store.slots()));
        if digests == seen.digests {
            return false;
        }
        seen.digests = digests;
        seen.changes += 1;
        let look = seen.changes.is_multiple_of(EVERY);
        if look {
            self.look(node, incarnation, store, watermark);
        }
        look
    }

    /// Compares a replica with its state at the last look.
    pub fn look(&mut self, node: usize, incarnation: u64, store: &Store, watermark: Option<u64>) {
        self.looks += 1;
        let bare = std::mem::take(&mut self.nodes[node].bare);
        let watermark = watermark.map(|watermark| if bare { self.watermark } else { watermark });
        let mut seen = std::mem::take(&mut self.nodes[node]);
        seen.looks += 1;
        let look = seen.looks;
        let behind = std::mem::take(&mut seen.behind);
        let quorum = &mut seen.held[Db::QUORUM.index()];
        quorum.retain(|_, held| Version::from_bits(held.version).hlc() > behind);
        let watermark = watermark.map(|watermark| watermark.max(seen.horizon));
        // The strong databases have their own oracle.
        for (db, before) in Db::ALL.into_iter().zip(&mut seen.held).skip(1) {
            let digest = store.digest(db, 0, store.slots());
            if std::mem::replace(&mut seen.looked[db.index()], digest) == digest {
                continue;
            }
            let flushed = store.flushed(db).to_bits();
            for record in store.records(db) {
                let version = record.version.to_bits();
                let none = if record.expires_at_ms.is_some() { OVER } else { 0 };
                let body = record.value.map_or(none, |value| xxh3_64(value) | 1);
                let held = Held { version, body, look };
                match before.get_mut(record.key) {
                    // Most records are unchanged.
                    Some(old) if *old == (Held { look: old.look, ..held }) => old.look = look,
                    Some(old) => {
                        let old = std::mem::replace(old, held);
                        // The old record may have been removed between two looks.
                        let is_replaced = || {
                            Some(Version::from_bits(old.version).hlc()) <= watermark
                                && self.is_later_write((db, record.key), version, old.version)
                        };
                        if version < old.version && old.version > flushed && !is_replaced() {
                            let now = Some(version);
                            self.went_back(node, incarnation, (db, record.key), old.version, now);
                        }
                        self.compare_bodies(node, (db, record.key), held);
                    }
                    None => {
                        before.insert(record.key.to_vec(), held);
                        self.came(node, (db, record.key), version);
                        self.compare_bodies(node, (db, record.key), held);
                    }
                }
            }
            before.retain(|key, held| {
                let gone = held.look != look;
                if gone && held.version > flushed {
                    self.went(node, incarnation, (db, key), *held, watermark);
                }
                !gone
            });
        }

        self.nodes[node] = seen;
    }

    fn compare_bodies(&mut self, node: usize, (db, key): (Db, &[u8]), held: Held) {
        let Held { version, body, .. } = held;
        if body == OVER {
            return;
        }
        let name = ((db.number(), key.to_vec()), version);
        if self.bodies.entry(name).or_insert((body, self.looks)).0 != body {
            self.fail(db, key, format!("n{node} holds another value of version {version:x}"));
        }
    }

    /// Checks a key that a node has gained since the last look: it must not be an old record that the node had removed
    /// permanently.
    fn came(&mut self, node: usize, (db, key): (Db, &[u8]), version: u128) {
        let name = (db.number(), key.to_vec());
        let logged = self.removed[node].remove(&name);
        let Some(gone) = self.removing[node].remove(&name).or(logged) else { return };
        let known = self.bodies.get(&(name, version)).is_some_and(|(_, first)| *first < gone.look);
        if version < gone.below && known && !self.is_later_write((db, key), version, gone.version) {
            let detail = format!("n{node} has {version:x} again, which it had deleted for good");
            self.fail(db, key, detail);
        }
    }

    /// Whether `version` has appeared after `earlier`, and its writer has lacked data since `earlier` appeared.
    fn is_later_write(&self, (db, key): (Db, &[u8]), version: u128, earlier: u128) -> bool {
        let first_look = |version| {
            self.bodies.get(&((db.number(), key.to_vec()), version)).map(|(_, look)| *look)
        };
        let Some(since) = first_look(earlier) else { return false };
        let writer = usize::from(Version::from_bits(version).node().0);
        db == Db::EVENTUAL
            && first_look(version).is_none_or(|look| look > since)
            && self.lost_at.get(writer).is_some_and(|look| *look >= since)
    }

    /// Checks a key that a node has lost since the last look. The record must have been a tombstone that the watermark
    /// covers, if the node has a watermark. The tombstone may have been written since the last look.
    fn went(
        &mut self,
        node: usize,
        incarnation: u64,
        (db, key): (Db, &[u8]),
        held: Held,
        watermark: Option<u64>,
    ) {
        let Some(watermark) = watermark else { return };
        let covered = Version::from_bits(held.version).hlc() <= watermark;
        if !covered {
            return self.went_back(node, incarnation, (db, key), held.version, None);
        }
        let tombstone = held.body == 0;
        let (version, look) = (held.version, self.looks);
        let gone = Gone { version, below: version + u128::from(!tombstone), look };
        self.removing[node].insert((db.number(), key.to_vec()), gone);
        if tombstone {
            self.removed_now.push((db, key.to_vec(), held.version));
        }
    }

    fn went_back(
        &mut self,
        node: usize,
        incarnation: u64,
        (db, key): (Db, &[u8]),
        from: u128,
        to: Option<u128>,
    ) {
        self.fail(
            db,
            key,
            format!("n{node} went back from {from:x} to {to:x?} in incarnation {incarnation}"),
        );
    }

    /// Returns the first violation, if there was one.
    pub fn check(&self) -> Result<(), Failure> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Notes a violation, unless there was one before.
    pub fn note(&mut self, failure: Failure) {
        self.failure.get_or_insert(failure);
    }

    /// Notes a violation for one key, unless there was one before.
    pub fn fail(&mut self, db: Db, key: &[u8], detail: String) {
        self.failure.get_or_insert_with(|| Failure::of_key(ORACLE, db.number(), key, detail));
    }
}

#[cfg(test)]
mod tests {
    use base::record::{NodeId, Record};

    use super::*;

    fn store(hlc: u64, value: &[u8]) -> Store {
        let mut store = Store::new(4, 1, 1);
        let version = Version::at(hlc, NodeId(0), 1);
        let (db, value) = (Db::QUORUM, Some(value));
        store.merge(&Record {
            db,
            key: b"k",
            version,
            expires_at_ms: None,
            value,
            is_collection: false,
        });
        store
    }

    #[test]
    fn versions_may_grow_and_a_restart_may_go_back() {
        let mut oracle = VersionMonotonicity::new(2);
        oracle.look(0, 1, &store(5, b"a"), Some(0));
        oracle.look(1, 1, &store(5, b"a"), Some(0));
        oracle.look(0, 1, &store(6, b"b"), Some(0));
        oracle.forget(0);
        oracle.look(0, 2, &store(5, b"a"), Some(0));
        assert_eq!(oracle.check(), Ok(()));
    }

    #[test]
    fn a_lower_version_or_a_missing_key_is_found() {
        for later in [store(4, b"z"), Store::new(4, 1, 1)] {
            let mut oracle = VersionMonotonicity::new(1);
            oracle.look(0, 1, &store(5, b"a"), Some(0));
            oracle.look(0, 1, &later, Some(0));
            assert!(oracle.check().is_err_and(|failure| failure.detail.contains("went back")));
        }
    }

    #[test]
    fn a_durable_flush_is_not_forgotten() {
        for (logged, lost, good) in [(true, false, false), (false, false, true), (true, true, true)]
        {
            let mut oracle = VersionMonotonicity::new(1);
            let mut flushed = Store::new(4, 1, 1);
            flushed.flush(Db::EVENTUAL, Version::at(5, NodeId(0), 1));
            oracle.note_flushes(0, &flushed, logged);
            oracle.forget(0);
            if lost {
                oracle.note_loss(0);
            }
            oracle.note_flushes(0, &Store::new(4, 1, 1), true);
            assert_eq!(oracle.check().is_ok(), good, "logged {logged}, lost {lost}");
        }
    }

    /// Runs the oracle while node 0 has a value, then a tombstone, removes it, restarts and then has `last`. Returns
    /// the violation, if there is one.
    fn removed(watermark: Option<u64>, last: Option<&Store>) -> Option<String> {
        let (db, mut dead) = (Db::QUORUM, store(5, b"a"));
        let version = Version::at(7, NodeId(0), 1);
        dead.merge(&Record {
            db,
            key: b"k",
            version,
            expires_at_ms: None,
            value: None,
            is_collection: false,
        });
        let mut oracle = VersionMonotonicity::new(2);
        oracle.look(0, 1, &store(5, b"a"), watermark);
        oracle.look(0, 1, &dead, watermark);
        oracle.look(0, 1, &Store::new(4, 1, 1), watermark);
        oracle.forget(0);
        last.into_iter().for_each(|last| oracle.look(0, 2, last, watermark));
        oracle.check().err().map(|failure| failure.detail)
    }

    #[test]
    fn a_tombstone_below_the_watermark_is_removed_for_good() {
        assert_eq!(removed(Some(7), None), None);
        assert!(removed(Some(6), None).is_some_and(|why| why.contains("went back")));
        let old = store(5, b"a");
        assert!(removed(Some(7), Some(&old)).is_some_and(|why| why.contains("again")));
        assert_eq!(removed(Some(7), Some(&store(6, b"b"))), None, "written since");
        assert_eq!(removed(None, Some(&old)), None, "it may have lost data");
    }

    #[test]
    fn a_removed_record_returns_only_if_the_removal_was_not_durable() {
        let (old, held, gone) = (store(4, b"z"), store(5, b"a"), Store::new(4, 1, 1));
        for (logged, later, good) in
            [(false, &held, true), (true, &held, false), (false, &old, false)]
        {
            let mut oracle = VersionMonotonicity::new(2);
            oracle.look(1, 1, &old, Some(0));
            oracle.look(0, 1, &held, Some(5));
            oracle.look(0, 1, &gone, Some(5));
            oracle.note_watermark(0, Some(5), logged);
            oracle.forget(0);
            oracle.look(0, 2, later, Some(5));
            assert_eq!(oracle.check().is_ok(), good, "logged {logged}");
        }
    }

    #[test]
    fn a_node_without_a_watermark_may_use_that_of_another() {
        for (bare, of_other, good) in [(true, 5, true), (true, 4, false), (false, 5, false)] {
            let mut oracle = VersionMonotonicity::new(2);
            let (mut dead, version) = (Store::new(4, 1, 1), Version::at(5, NodeId(0), 1));
            let db = Db::QUORUM;
            dead.merge(&Record {
                db,
                key: b"k",
                version,
                expires_at_ms: None,
                value: None,
                is_collection: false,
            });
            oracle.look(0, 1, &dead, (!bare).then_some(3));
            oracle.note_watermark(1, Some(of_other), true);
            oracle.note_watermark(0, (!bare).then_some(3), true);
            oracle.note_watermark(0, Some(3), true);
            oracle.look(0, 1, &Store::new(4, 1, 1), Some(3));
            assert_eq!(oracle.check().is_ok(), good, "{bare}, {of_other}");
            assert_eq!(oracle.has_removed(0, db, b"k", version.to_bits()), good);
            oracle.look(0, 1, &dead, Some(3));
            oracle.look(0, 1, &Store::new(4, 1, 1), Some(3));
            assert!(oracle.check().is_err(), "it has its own watermark by then");
        }
    }

    #[test]
    fn a_removal_by_the_watermark_of_another_node_may_be_missed() {
        let mut oracle = VersionMonotonicity::new(2);
        let at = |hlc| Version::at(hlc, NodeId(1), 1).to_bits();
        oracle.note_watermark(1, Some(5), true);
        oracle.note_watermark(0, Some(3), true);
        assert!(!oracle.has_removed(0, Db::QUORUM, b"k", at(4)), "it always had a watermark");
        oracle.note_watermark(0, None, true);
        oracle.note_watermark(0, Some(3), true);
        assert!(oracle.has_removed(0, Db::QUORUM, b"k", at(5)));
        oracle.note_watermark(1, Some(6), true);
        assert!(!oracle.has_removed(0, Db::QUORUM, b"k", at(6)), "it had one of its own again");
    }

    #[test]
    fn a_lower_watermark_is_found() {
        let mut oracle = VersionMonotonicity::new(1);
        oracle.note_watermark(0, Some(9), false);
        oracle.note_watermark(0, Some(8), true);
        oracle.note_watermark(0, None, true);
        oracle.note_watermark(0, Some(3), true);
        assert_eq!(oracle.check(), Ok(()));
        oracle.note_loss(0);
        oracle.note_watermark(0, Some(0), true);
        oracle.note_watermark(0, Some(3), true);
        assert_eq!(oracle.check(), Ok(()));
        oracle.note_watermark(0, Some(2), true);
        assert!(oracle.check().is_err_and(|failure| failure.detail.contains("went down")));
    }

    #[test]
    fn a_flush_explains_a_missing_key() {
        let mut oracle = VersionMonotonicity::new(1);
        let mut held = store(5, b"a");
        oracle.look(0, 1, &held, Some(0));
        held.flush(Db::QUORUM, Version::at(9, NodeId(1), 1));
        oracle.look(0, 1, &held, Some(0));
        assert_eq!(oracle.check(), Ok(()));
    }

    #[test]
    fn two_values_of_one_version_are_found() {
        let mut oracle = VersionMonotonicity::new(2);
        oracle.look(0, 1, &store(5, b"a"), Some(0));
        oracle.look(1, 1, &store(5, b"b"), Some(0));
        assert!(oracle.check().is_err_and(|failure| failure.detail.contains("another value")));
    }
}
