//! This node's copy of the data, and the versions that it assigns (`docs/protocol.md#clocks`).
//!
//! In databases 1 and 2 versions are timestamps of a hybrid logical clock (Kulkarni et al., 2014). A
//! new one is above the wall clock, above all that this node has assigned or seen, and above the record
//! that it replaces. So a write that follows another one wins over it on all nodes.
//!
//! Versions may be ahead of all clocks, after these were set back. Then new ones rise at half the speed
//! of time: of two writes the later one still wins, also if neither node has heard of the other's, and
//! the clocks catch up in the end. Wrong clocks are found by [`crate::node::peers::clock`].

use crate::{
    log::Entry,
    node::replica::{
        group_commit::GroupCommit,
        watermark::{Watermark, Watermarks},
    },
    probe::{Hook, Mutant, planted, reached},
    proto::peer,
    record::{Db, NodeId, Record, RecordError, Version},
    slot::Slot,
    store::{Key, PageCursor, Store},
    time::{Instant, Millis, Now},
};

pub(crate) mod checkpoint;
pub(crate) mod group_commit;
pub(crate) mod keyspace;
pub(crate) mod records;
pub(crate) mod removal;
pub(crate) mod watermark;

/// Bits of a hybrid-logical- clock timestamp below its milliseconds.
const COUNTER_BITS: u32 = 16;
#[derive(Clone, Debug, Hash)]
pub(crate) struct Replica {
    pub(crate) store: Store,
    pub(crate) group_commit: GroupCommit,
    pub(crate) watermarks: Watermarks,
    /// Users whose records have changed since the node last looked.
    pub(crate) changed_users: Vec<Box<[u8]>>,
    clock: HybridClock,
    skew_max: Millis,
}

/// Assigns the versions of this node in databases 1 and 2.
#[derive(Clone, Debug, Hash)]
struct HybridClock {
    me: NodeId,
    incarnation: u64,
    /// The highest timestamp assigned or seen, and when that was.
    hlc: u64,
    moved: Option<Instant>,
}

/// Why a peer's record is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// Its version is later than any clock can be.
    Ahead,
    Malformed(RecordError),
    /// It is of database 0, and did not come from a leader.
    Paxos,
}

impl Replica {
    pub(crate) fn new(
        store: Store,
        (me, members): (NodeId, usize),
        incarnation: u64,
        skew_max: Millis,
        set_bits: usize,
    ) -> Self {
        let mut watermarks = Watermarks::new(me, members);
        watermarks.begin_incarnation(incarnation);
        let group_commit = GroupCommit::new(set_bits);
        let clock = HybridClock { me, incarnation, hlc: 0, moved: None };
        Self { store, group_commit, watermarks, changed_users: Vec::new(), clock, skew_max }
    }

    /// Replays an entry of the log. New versions will be above all that it names.
    pub(crate) fn recover(&mut self, entry: Entry<'_>) {
        let hlc = match entry {
            Entry::Bound { hlc } => {
                self.group_commit.recover_bound(hlc);
                hlc
            }
            Entry::Drop { db, key, version } => {
                self.store.remove(db, key, version);
                self.note_user(db, key);
                0
            }
            Entry::Watermark { hlc, incarnations } => {
                let incarnations = peer::incarnations(incarnations).flatten().collect();
                self.watermarks.recover(Watermark { hlc, incarnations });
                hlc
            }
            Entry::Flush { db, version } => {
                self.store.flush(db, version);
                version.hlc()
            }
            Entry::Record(record) => {
                self.store.merge(&record);
                self.note_user(record.db, record.key);
                if record.db == Db::STRONG { 0 } else { record.version.hlc() }
            }
            // Only about database 0 or the members.
            Entry::Copied { .. }
            | Entry::Formed { .. }
            | Entry::Known { .. }
            | Entry::Map { .. }
            | Entry::Cluster { .. }
            | Entry::PeerLog { .. }
            | Entry::Protocol { .. }
            | Entry::Promise { .. } => 0,
        };
        self.clock.hlc = self.clock.hlc.max(hlc);
    }
    pub(crate) const fn incarnation(&self) -> u64 {
        self.clock.incarnation
    }

    /// The highest timestamp assigned, seen or recovered.
    pub(crate) const fn clock(&self) -> u64 {
        self.clock.hlc
    }

    /// Whether there is anything in databases 0 and 1, whose records a majority has chosen.
    pub(crate) fn has_chosen(&self) -> bool {
        let held = |db| self.store.live(db) + self.store.tombstones(db) > 0;
        [Db::STRONG, Db::QUORUM].into_iter().any(held)
    }
    pub(crate) fn begin_incarnation(&mut self, incarnation: u64) {
        self.clock.incarnation = incarnation;
        self.watermarks.begin_incarnation(incarnation);
    }

    /// A peer has met the later incarnation `known` of this node: takes a number above it.
    pub(crate) fn outlive(&mut self, known: u64) {
        self.begin_incarnation(self.incarnation().max(known.saturating_add(1)));
    }

    /// Writes a value and returns the record's bytes.
    pub(crate) fn set(
        &mut self,
        now: Now,
        db: Db,
        key: &[u8],
        value: &[u8],
        expires_at_ms: Option<u64>,
    ) -> &[u8] {
        self.set_at(now, db, self.store.key(key), value, expires_at_ms)
    }

    /// The same for a key that is hashed already.
    pub(crate) fn set_at(
        &mut self,
        now: Now,
        db: Db,
        hashed: Key<'_>,
        value: &[u8],
        expires_at_ms: Option<u64>,
    ) -> &[u8] {
        let key = hashed.bytes;
        let decide = |held: Option<Record<'_>>| {
            let version = self.clock.assign(now, held.map(|held| held.version));
            Some(Record { db, key, version, expires_at_ms, value: Some(value) })
        };
        let encoded = self.store.update(db, hashed, decide);
        let encoded = encoded.expect("a new version is above that of the last flush");
        if db == Db::USERS {
            self.changed_users.push(key.into());
        }
        self.group_commit.bound(self.clock.hlc, reach(self.skew_max));
        self.group_commit.log_record(db, key, encoded);
        encoded
    }

    /// Deletes a key and returns the tombstone's bytes, or nothing if there is no value to delete.
    pub(crate) fn delete(&mut self, now: Now, db: Db, key: &[u8]) -> Option<&[u8]> {
        let decide = |held: Option<Record<'_>>| {
            let held = held?;
            held.visible(now.wall_ms)?;
            reached(Hook::TombstoneAssigned);
            let version = self.clock.assign(now, Some(held.version));
            Some(Record { db, key, version, expires_at_ms: None, value: None })
        };
        let encoded = self.store.update(db, self.store.key(key), decide)?;
        if db == Db::USERS {
            self.changed_users.push(key.into());
        }
        self.group_commit.bound(self.clock.hlc, reach(self.skew_max));
        self.group_commit.log_record(db, key, encoded);
        Some(encoded)
    }

    /// Deletes everything in `db`, and returns the version of the flush.
    pub(crate) fn flush(&mut self, now: Now, db: Db) -> Version {
        let version = self.clock.assign(now, None);
        self.store.flush(db, version);
        self.group_commit.bound(self.clock.hlc, reach(self.skew_max));
        self.group_commit.log_flush(db, version);
        version
    }

    /// Accepts a record of database 0, unless there is a newer one. The caller has checked its ballot.
    /// Returns the bytes of a record that was accepted.
    pub(crate) fn accept(&mut self, record: &Record<'_>) -> Option<&[u8]> {
        self.accept_at(self.store.key(record.key), record)
    }

    /// The same for a key that is hashed already.
    pub(crate) fn accept_at(&mut self, key: Key<'_>, record: &Record<'_>) -> Option<&[u8]> {
        let decide = |held: Option<Record<'_>>| {
            let held = held.map_or(Version::NONE, |held| held.version);
            record.wins_over(held).then_some(*record)
        };
        self.update_strong(key, decide)
    }

    /// [`Store::update`] in database 0. The new record is logged.
    #[inline(always)]
    pub(crate) fn update_strong<'r>(
        &mut self,
        key: Key<'_>,
        decide: impl FnOnce(Option<Record<'_>>) -> Option<Record<'r>>,
    ) -> Option<&[u8]> {
        let encoded = self.store.update(Db::STRONG, key, decide)?;
        self.group_commit.log_record(Db::STRONG, key.bytes, encoded);
        Some(encoded)
    }

    /// Removes a record if it has exactly this version, and returns whether it had. Nothing older of its
    /// key may come later.
    pub(crate) fn remove(&mut self, db: Db, key: &[u8], version: Version) -> bool {
        let removed = self.store.remove(db, key, version);
        if removed {
            self.note_user(db, key);
            self.group_commit.log_removal(db, key, version);
        }
        removed
    }

    /// Removes the records outside database 0 whose versions these nodes have assigned.
    pub(crate) fn remove_versions_of(&mut self, nodes: &[NodeId]) {
        let slots = self.store.slots();
        for (db, slot) in
            removal::SWEPT.into_iter().flat_map(|db| (0..slots).map(move |slot| (db, Slot(slot))))
        {
            let mut theirs = Vec::new();
            self.store.page(db, slot, PageCursor::default(), |record| {
                theirs.extend(
                    nodes
                        .contains(&record.version.node())
                        .then(|| (record.key.to_vec(), record.version)),
                );
                true
            });
            for (key, version) in theirs {
                self.remove(db, &key, version);
            }
        }
    }

    /// Logs the GC watermark, before anything is removed or refused because of it.
    pub(crate) fn log_watermark(&mut self) {
        let Watermark { hlc, incarnations } = self.watermarks.watermark();
        self.group_commit.log_watermark(*hlc, incarnations);
        let hlc = *hlc;
        self.raise_clock(hlc);
    }

    /// The GC watermark as peers are told it, without incarnations if this node knows of none.
    pub(crate) fn watermark_told(&self) -> (u64, Vec<u8>) {
        Self::encoded(self.watermarks.known())
    }

    /// The GC watermark as the log has it, without incarnations if this node has none.
    pub(crate) fn watermark_kept(&self) -> (u64, Vec<u8>) {
        Self::encoded(self.watermarks.watermark())
    }

    fn encoded(Watermark { hlc, incarnations }: &Watermark) -> (u64, Vec<u8>) {
        let mut told = Vec::with_capacity(incarnations.len() * size_of::<u64>());
        incarnations.iter().for_each(|incarnation| peer::push_incarnation(&mut told, *incarnation));
        (*hlc, told)
    }

    /// New versions will be above `hlc`.
    pub(crate) fn raise_clock(&mut self, hlc: u64) {
        if hlc > self.clock.hlc {
            (self.clock.hlc, self.clock.moved) = (hlc, None);
        }
    }

    /// The timestamp up to which no incarnation of this node will assign another version. It is limited by
    /// the durable bound, which is renewed if the clock is above it.
    pub(crate) fn promise(&mut self) -> u64 {
        self.group_commit.renew_bound(self.clock.hlc, reach(self.skew_max));
        self.clock.hlc.min(self.group_commit.durable_bound())
    }

    /// Merges a peer's record of database 1 or 2. It is ignored if there is a newer one, or if its key is
    /// known to be deleted.
    pub(crate) fn merge(&mut self, now: Now, from: NodeId, encoded: &[u8]) -> Result<(), Refused> {
        self.merge_from(now, Some(from), encoded)
    }

    /// The same for what a member that votes holds now. Without a watermark of its own this node has removed no
    /// tombstone, so a key that it lacks is only not copied yet.
    pub(crate) fn merge_fetched(
        &mut self,
        now: Now,
        from: NodeId,
        encoded: &[u8],
    ) -> Result<(), Refused> {
        self.merge_from(now, self.watermarks.is_sound().then_some(from), encoded)
    }

    #[inline]
    fn merge_from(
        &mut self,
        now: Now,
        doubted: Option<NodeId>,
        encoded: &[u8],
    ) -> Result<(), Refused> {
        let record = Record::decode(encoded).map_err(Refused::Malformed)?;
        if record.db == Db::STRONG {
            return Err(Refused::Paxos);
        }
        self.witness(now, record.version)?;
        if doubted.is_some_and(|from| self.refuses(from, record.db, record.key, record.version)) {
            reached(Hook::BelowWatermarkRefused);
            return Ok(());
        }
        if self.store.merge(&record) {
            self.note_user(record.db, record.key);
            self.group_commit.log_record(record.db, record.key, encoded);
        }
        Ok(())
    }

    fn note_user(&mut self, db: Db, key: &[u8]) {
        if db == Db::USERS {
            self.changed_users.push(key.into());
        }
    }

    fn refuses(&self, from: NodeId, db: Db, key: &[u8], version: Version) -> bool {
        self.watermarks.refuses(version, from) && self.store.get(db, key).is_none()
    }

    /// Whether the key of a peer's record is known to be deleted.
    pub(crate) fn is_dead(&self, db: Db, key: &[u8], version: Version) -> bool {
        self.watermarks.is_dead(version) && self.store.get(db, key).is_none()
    }

    /// Merges a peer's flush of database 1 or 2.
    pub(crate) fn merge_flush(
        &mut self,
        now: Now,
        db: Db,
        version: Version,
    ) -> Result<(), Refused> {
        self.witness(now, version)?;
        if self.store.flush(db, version) {
            self.group_commit.log_flush(db, version);
        }
        Ok(())
    }

    /// Whether this node wants a peer's record of this version.
    pub(crate) fn lacks(&self, from: NodeId, db: Db, key: &[u8], version: Version) -> bool {
        let held = self.store.get(db, key).map_or(Version::NONE, |held| held.version);
        version > held && version > self.store.flushed(db) && !self.refuses(from, db, key, version)
    }

    /// Notes a version that was seen: new ones will be above it.
    pub(crate) fn witness(&mut self, now: Now, version: Version) -> Result<(), Refused> {
        if !is_possible(version.hlc()) {
            return Err(Refused::Ahead);
        }
        if version.hlc() > self.clock.hlc {
            (self.clock.hlc, self.clock.moved) = (version.hlc(), Some(now.mono));
        }
        Ok(())
    }
}

/// The wall clock's part of a timestamp, in Unix milliseconds.
#[must_use]
pub const fn hlc_ms(hlc: u64) -> u64 {
    hlc >> COUNTER_BITS
}

/// Whether a clock can ever be there, with room for later versions.
pub(crate) const fn is_possible(hlc: u64) -> bool {
    hlc < 3 << 62
}

/// How far ahead of new versions their bound is logged: 250 ms with the default skew. A restarted node
/// assigns versions above the bound, so for as long its writes may win over later ones of nodes that
/// have not heard of them. With a shorter reach, bounds would have to be logged more often.
const fn reach(skew_max: Millis) -> u64 {
    (skew_max.0 << COUNTER_BITS) / 240
}

impl HybridClock {
    /// A version above the wall clock, everything seen, and the record that it replaces.
    fn assign(&mut self, now: Now, held: Option<Version>) -> Version {
        let wall = now.wall_ms << COUNTER_BITS;
        let above_held = held.map_or(0, |held| held.hlc() + 1);
        let mut hlc = wall.max(self.hlc + 1).max(above_held);
        if self.hlc > wall {
            let since = self.moved.map_or(0, |moved| now.mono.since(moved).0);
            hlc = hlc.max(self.hlc + (since << COUNTER_BITS) / 2);
        }
        (self.hlc, self.moved) = (hlc, Some(now.mono));
        let hlc = if planted(Mutant::VersionIgnoresSeen) { wall } else { hlc };
        Version::at(hlc, self.me, self.incarnation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(me: u16) -> Replica {
        Replica::new(Store::new(4, 1, 2), (NodeId(me), 2), 9, Millis(1000), 64)
    }

    fn at(wall_ms: u64) -> Now {
        Now { mono: Instant::ZERO, wall_ms }
    }

    #[test]
    fn versions_rise_when_the_wall_clock_goes_back() {
        let mut a = replica(0);
        let first =
            Record::decode(a.set(at(100), Db::EVENTUAL, b"k", b"1", None)).expect("own").version;
        let second =
            Record::decode(a.set(at(50), Db::EVENTUAL, b"k", b"2", None)).expect("own").version;
        assert!(second > first);
        assert_eq!(a.store.get(Db::EVENTUAL, b"k").and_then(|r| r.value), Some(&b"2"[..]));
    }

    #[test]
    fn a_write_after_a_seen_write_wins_whatever_the_clocks_say() {
        let (mut ahead, mut back) = (replica(0), replica(1));
        let bytes = ahead.set(at(1000), Db::EVENTUAL, b"k", b"old", None).to_vec();
        back.merge(at(10), NodeId(0), &bytes).expect("within the bound");
        let bytes = back.set(at(10), Db::EVENTUAL, b"k", b"new", None).to_vec();
        ahead.merge(at(1000), NodeId(1), &bytes).expect("within the bound");
        assert_eq!(ahead.store.get(Db::EVENTUAL, b"k").and_then(|r| r.value), Some(&b"new"[..]));
    }

    fn assigned(bytes: &[u8]) -> u64 {
        hlc_ms(Record::decode(bytes).expect("own").version.hlc())
    }

    #[test]
    fn a_version_ahead_of_all_clocks_is_taken_and_later_ones_are_above_it() {
        let (mut ahead, mut sane) = (replica(0), replica(1));
        let bytes = ahead.set(at(500_000), Db::EVENTUAL, b"k", b"old", None).to_vec();
        assert_eq!(sane.merge(at(1000), NodeId(0), &bytes), Ok(()));
        let bytes = sane.set(at(1000), Db::EVENTUAL, b"k", b"new", None).to_vec();
        assert_eq!(ahead.merge(at(1000), NodeId(1), &bytes), Ok(()));
        assert_eq!(ahead.store.get(Db::EVENTUAL, b"k").and_then(|r| r.value), Some(&b"new"[..]));
        // The versions of two nodes that do not hear of each other still rise with time, and clocks catch up.
        let later = |s: u64| Now { mono: Instant::from_micros(s * 1_000_000), wall_ms: 1000 * s };
        let first = assigned(ahead.set(later(101), Db::EVENTUAL, b"a", b"1", None));
        let second = assigned(sane.set(later(103), Db::EVENTUAL, b"a", b"2", None));
        assert!(second > first && second < 500_000 + 52_000, "{first} {second}");
        assert_eq!(assigned(sane.set(later(1003), Db::EVENTUAL, b"a", b"3", None)), 1_003_000);
    }

    #[test]
    fn a_version_that_no_clock_can_have_is_refused_without_a_trace() {
        let mut a = replica(1);
        let version = Version::at(u64::MAX, NodeId(0), 1);
        let value = Some(&b"v"[..]);
        let record = Record { db: Db::EVENTUAL, key: b"k", version, expires_at_ms: None, value };
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(a.merge(at(1000), NodeId(0), &bytes), Err(Refused::Ahead));
        assert_eq!(a.merge_flush(at(1000), Db::QUORUM, version), Err(Refused::Ahead));
        assert_eq!((a.clock(), a.store.get(Db::EVENTUAL, b"k")), (0, None));
    }

    #[test]
    fn what_has_expired_stays_so_after_a_restart() {
        let version = Version::at(50 << COUNTER_BITS, NodeId(1), 3);
        let value = Some(&b"v"[..]);
        let record =
            Record { db: Db::EVENTUAL, key: b"k", version, expires_at_ms: Some(100), value };
        let mut a = replica(0);
        a.recover(Entry::Record(record));
        let held = a.store.get(Db::EVENTUAL, b"k").expect("the log has it");
        assert_eq!((held.visible(99), held.visible(100)), (value, None));
        assert_eq!(a.delete(at(100), Db::EVENTUAL, b"k"), None, "nothing is there to delete");
    }

    #[test]
    fn an_incarnation_assigns_versions_above_those_of_earlier_ones() {
        let mut a = replica(0);
        a.recover(Entry::Bound { hlc: 90 << COUNTER_BITS });
        a.recover(Entry::Flush { db: Db::QUORUM, version: Version::at(95 << 16, NodeId(1), 3) });
        a.begin_incarnation(10);
        let version =
            Record::decode(a.set(at(20), Db::EVENTUAL, b"k", b"1", None)).expect("own").version;
        assert!(version.hlc() > 95 << COUNTER_BITS, "{version}");
        assert!(a.group_commit.holds_peers(), "the new bound is not durable");
    }

    /// In another order the value would be there again.
    #[test]
    fn what_was_dropped_stays_away_after_a_restart() {
        let (db, key) = (Db::EVENTUAL, &b"k"[..]);
        let version = |hlc: u64| Version::at(hlc << COUNTER_BITS, NodeId(1), 3);
        let record = |hlc, value| {
            let version = version(hlc);
            Entry::Record(Record { db, key, version, expires_at_ms: None, value })
        };
        let mut a = replica(0);
        a.recover(record(50, Some(b"v")));
        a.recover(record(60, None));
        a.recover(Entry::Drop { db, key, version: version(50) });
        assert_eq!(a.store.tombstones(db), 1, "not that one");
        a.recover(Entry::Drop { db, key, version: version(60) });
        assert_eq!(a.store.get(db, key), None);
        assert_eq!(a.clock(), 60 << COUNTER_BITS);
        a.store.check();
    }

    #[test]
    fn a_deleted_key_below_the_watermark_is_taken_from_nobody() {
        let (db, key) = (Db::EVENTUAL, &b"k"[..]);
        let mut writer = replica(1);
        let old = writer.set(at(100), db, key, b"old", None).to_vec();
        let other = writer.set(at(100), db, b"other", b"v", None).to_vec();
        let deleted = writer.delete(at(200), db, key).expect("it is there").to_vec();
        let tombstone = Record::decode(&deleted).expect("own").version;
        let mut a = replica(0);
        let mut incarnations = Vec::new();
        (0..2).for_each(|_| peer::push_incarnation(&mut incarnations, 9));
        for bytes in [&old, &other, &deleted] {
            a.merge(at(200), NodeId(1), bytes).expect("within the bound");
        }
        a.recover(Entry::Watermark { hlc: tombstone.hlc(), incarnations: &incarnations });
        assert!(!a.is_dead(db, key, tombstone), "it is held");
        assert!(a.remove(db, key, tombstone));
        let version = Record::decode(&old).expect("own").version;
        assert!(a.is_dead(db, key, version) && !a.lacks(NodeId(1), db, key, version));
        assert_eq!(a.merge(at(200), NodeId(1), &old), Ok(()));
        assert_eq!(a.store.get(db, key), None);
        assert!(a.store.get(db, b"other").is_some(), "what is held and older stays");
        let again = writer.set(at(300), db, key, b"new", None).to_vec();
        assert_eq!(a.merge(at(300), NodeId(1), &again), Ok(()));
        assert!(a.store.get(db, key).is_some());
    }

    #[test]
    fn deleting_what_is_not_there_writes_nothing() {
        let mut a = replica(0);
        assert_eq!(a.delete(at(1), Db::EVENTUAL, b"k"), None);
        a.set(at(1), Db::EVENTUAL, b"k", b"v", None);
        assert!(a.delete(at(1), Db::EVENTUAL, b"k").is_some());
        assert_eq!(a.delete(at(1), Db::EVENTUAL, b"k"), None);
        assert_eq!(a.store.tombstones(Db::EVENTUAL), 1);
    }
}
