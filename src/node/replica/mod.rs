//! This node's replica of the data, and the versions that it assigns (`docs/protocol.md#clocks`).
//!
//! In databases 1 and 2, versions are timestamps of a hybrid logical clock (Kulkarni et al., 2014). A new version is
//! above the wall clock, above every version that this node has assigned or seen, and above the record that it
//! replaces. So a write that follows another one wins over it on all nodes.
//!
//! Versions may be ahead of all clocks after the clocks were set back. New versions then advance at half the speed of
//! real time. That way the later of two writes still wins, even if neither node has seen the other's write, and the
//! clocks eventually catch up. [`crate::peers::clock`] detects wrong clocks.

use crate::{
    replica::{
        group_commit::GroupCommit,
        horizon::{Horizon, Taken},
        watermark::{Watermark, Watermarks},
    },
    wire,
};
use base::{
    probe::{Hook, Mutant, planted, reached},
    record::{Db, NodeId, Record, RecordError, Version},
    slot::Slot,
    time::{Instant, Millis, Now},
};
use data::store::{Key, PageCursor, Store};
use log::Entry;
use old_table::OldTable;

pub(crate) mod catch_up;
pub(crate) mod checkpoint;
pub(crate) mod group_commit;
pub(crate) mod horizon;
pub(crate) mod keyspace;
pub(crate) mod old_table;
pub(crate) mod records;
pub(crate) mod removal;
pub(crate) mod rounds;
pub(crate) mod unmerged;
pub(crate) mod watermark;

/// The databases that are swept for tombstones. The strong databases have none.
const SWEPT: [Db; 3] = [Db::QUORUM, Db::EVENTUAL, Db::USERS];
/// Number of counter bits below the milliseconds in a hybrid logical clock timestamp.
const COUNTER_BITS: u32 = 16;
#[derive(Clone, Debug, Hash)]
pub(crate) struct Replica {
    /// The format that the driver was last asked to save for the data directory.
    pub(crate) format: Option<log::Format>,
    pub(crate) store: Store,
    pub(crate) group_commit: GroupCommit,
    pub(crate) watermarks: Watermarks,
    pub(crate) horizon: Horizon,
    pub(crate) old: OldTable,
    /// Keys of the user records that have changed since the node last processed this list.
    pub(crate) changed_users: Vec<Box<[u8]>>,
    clock: HybridClock,
    skew_max: Millis,
}

/// Assigns the versions of this node in databases 1 and 2.
#[derive(Clone, Debug, Hash)]
struct HybridClock {
    me: NodeId,
    incarnation: u64,
    /// The highest timestamp assigned or seen. `moved` is when it last advanced.
    hlc: u64,
    moved: Option<Instant>,
}

/// Why a peer's record is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The record's version is later than any possible clock reading.
    Ahead,
    Malformed(RecordError),
    /// The record belongs to database 0, whose writes go through the Raft log.
    Strong,
    /// The record would contest a prepared round: see [`Horizon::is_contested_by`].
    Contests,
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
        let (horizon, changed_users) = (Horizon::default(), Vec::new());
        Self {
            format: None,
            store,
            group_commit,
            watermarks,
            horizon,
            old: OldTable::default(),
            changed_users,
            clock,
            skew_max,
        }
    }

    /// Replays an entry of the log, and advances the clock so that new versions will be above the replayed ones.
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
                let incarnations = wire::incarnations(incarnations).flatten().collect();
                self.watermarks.recover(Watermark { hlc, incarnations });
                hlc
            }
            Entry::Horizon { .. } => {
                self.horizon.recover(&entry);
                self.horizon.prepared().map_or(0, |open| open.hlc).max(self.horizon.known())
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
            Entry::Promise { ballot, .. } => {
                self.old.on_promise(ballot);
                0
            }
            // These entries concern only database 0 or the members.
            Entry::Copied { .. }
            | Entry::Formed { .. }
            | Entry::Known { .. }
            | Entry::Map { .. }
            | Entry::Cluster { .. }
            | Entry::PeerLog { .. }
            | Entry::Protocol { .. }
            | Entry::Strong(_) => 0,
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

    /// Whether database 0 or 1, whose writes need a majority, has any key or tombstone.
    pub(crate) fn has_chosen(&self) -> bool {
        self.holds(Db::STRONG) || self.holds(Db::QUORUM)
    }

    /// Whether a database has a key or a tombstone.
    pub(crate) fn holds(&self, db: Db) -> bool {
        self.store.live(db) + self.store.tombstones(db) > 0
    }

    pub(crate) fn begin_incarnation(&mut self, incarnation: u64) {
        self.clock.incarnation = incarnation;
        self.watermarks.begin_incarnation(incarnation);
    }

    /// Moves to an incarnation above `known`, a later incarnation of this node that a peer has met.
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

    /// Like `set`, for a key that is already hashed.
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
            Some(Record {
                db,
                key,
                version,
                expires_at_ms,
                value: Some(value),
                is_collection: false,
            })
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

    /// Deletes a key and returns the encoded tombstone, or `None` if there is no value to delete.
    #[inline]
    pub(crate) fn delete(&mut self, now: Now, db: Db, key: &[u8]) -> Option<&[u8]> {
        self.delete_if(now, (db, key), |held| held.visible(now.wall_ms).is_some())
    }

    /// Like `delete`, but deletes any record for which `meant` returns true.
    #[inline]
    pub(crate) fn delete_if(
        &mut self,
        now: Now,
        (db, key): (Db, &[u8]),
        meant: impl Fn(&Record<'_>) -> bool,
    ) -> Option<&[u8]> {
        let decide = |held: Option<Record<'_>>| {
            let held = held.filter(&meant)?;
            reached(Hook::TombstoneAssigned);
            let version = self.clock.assign(now, Some(held.version));
            Some(Record {
                db,
                key,
                version,
                expires_at_ms: None,
                value: None,
                is_collection: false,
            })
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

    /// Removes a record if it has exactly this version, and returns whether it did. No older record of the key may be
    /// merged afterwards.
    pub(crate) fn remove(&mut self, db: Db, key: &[u8], version: Version) -> bool {
        let removed = self.store.remove(db, key, version);
        if removed {
            self.note_user(db, key);
            self.group_commit.log_removal(db, key, version);
        }
        removed
    }

    /// Removes all records outside database 0 whose versions were assigned by one of `nodes`.
    pub(crate) fn remove_versions_of(&mut self, nodes: &[NodeId]) {
        let slots = self.store.slots();
        for (db, slot) in
            SWEPT.into_iter().flat_map(|db| (0..slots).map(move |slot| (db, Slot(slot))))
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
    fn log_watermark(&mut self) {
        let Watermark { hlc, incarnations } = self.watermarks.watermark();
        self.group_commit.log_watermark(*hlc, incarnations);
        let hlc = *hlc;
        self.raise_clock(hlc);
    }

    /// Logs the state of the horizon. Nothing is sent to peers until the entry is synced.
    fn log_horizon(&mut self) {
        self.group_commit.log_before_talking(&self.horizon.entry());
        self.raise_clock(self.horizon.known());
    }

    /// Drops the GC watermark because this node has lost data. See also [`Horizon::lose`].
    pub(crate) fn lose(&mut self, is_only_the_end: bool) {
        self.watermarks.lose();
        self.log_watermark();
        if !self.horizon.is_unused() {
            self.horizon.lose(is_only_the_end);
            self.log_horizon();
        }
    }

    /// Returns the clock reading up to which a record of database 1 is known to be deleted if its key is absent.
    pub(crate) fn known_absent(&self) -> u64 {
        self.watermarks.known_absent().max(self.horizon.hlc())
    }

    /// Returns the horizon of a database to report to backups, or 0 if no member can hold a record that it rejects.
    pub(crate) fn reported_horizon(&self, db: Db) -> u64 {
        let hlc = self.horizon.of(db);
        if hlc > self.watermarks.watermark().hlc && !self.horizon.is_behind() { hlc } else { 0 }
    }

    /// Whether this node holds no deleted record whose tombstone other members have already removed.
    pub(crate) fn is_clean(&self) -> bool {
        self.watermarks.is_clean() && !self.horizon.is_behind()
    }

    /// Returns the GC watermark to send to peers: its clock reading and its encoded incarnations, which are empty if
    /// this node knows of no watermark.
    pub(crate) fn watermark_to_send(&self) -> (u64, Vec<u8>) {
        Self::encoded(self.watermarks.known())
    }

    /// Returns the GC watermark as it is logged: its clock reading and its encoded incarnations, which are empty if
    /// this node has no watermark.
    pub(crate) fn watermark_kept(&self) -> (u64, Vec<u8>) {
        Self::encoded(self.watermarks.watermark())
    }

    fn encoded(Watermark { hlc, incarnations }: &Watermark) -> (u64, Vec<u8>) {
        let mut told = Vec::with_capacity(incarnations.len() * size_of::<u64>());
        incarnations.iter().for_each(|incarnation| wire::push_incarnation(&mut told, *incarnation));
        (*hlc, told)
    }

    /// Ensures that new versions will be above `hlc`.
    fn raise_clock(&mut self, hlc: u64) {
        if hlc > self.clock.hlc {
            (self.clock.hlc, self.clock.moved) = (hlc, None);
        }
    }

    /// Returns the timestamp up to which no incarnation of this node will assign another version. It is limited by the
    /// durable bound, which is renewed if the clock is above it.
    pub(crate) fn promise(&mut self) -> u64 {
        self.group_commit.renew_bound(self.clock.hlc, reach(self.skew_max));
        self.clock.hlc.min(self.group_commit.durable_bound())
    }

    /// Merges a peer's record of database 1 or 2. It is ignored if there is a newer one, or if its key is
    /// known to be deleted.
    pub(crate) fn merge(&mut self, now: Now, from: NodeId, encoded: &[u8]) -> Result<(), Refused> {
        self.merge_from(now, (from, true), encoded)
    }

    /// Like `merge`, for a record that a voting member currently holds. If this node has no watermark of its own, it
    /// has removed no tombstones, so an absent key has merely not been copied yet.
    pub(crate) fn merge_fetched(
        &mut self,
        now: Now,
        from: NodeId,
        encoded: &[u8],
    ) -> Result<(), Refused> {
        self.merge_from(now, (from, self.watermarks.is_sound()), encoded)
    }

    #[inline]
    fn merge_from(
        &mut self,
        now: Now,
        (from, is_doubted): (NodeId, bool),
        encoded: &[u8],
    ) -> Result<(), Refused> {
        let record = Record::decode(encoded).map_err(Refused::Malformed)?;
        if record.db == Db::STRONG {
            return Err(Refused::Strong);
        }
        self.witness(now, record.version)?;
        if is_doubted && self.refuses(from, record.db, record.key, record.version) {
            reached(Hook::BelowWatermarkRefused);
            return Ok(());
        }
        // Even a record that this node already has can contest the round, because the local one may have arrived in the
        // same way.
        if self.horizon.is_contested_by(record.db, record.version, from)
            && (self.horizon.needed().is_some()
                || self.is_newer(record.db, record.key, record.version))
        {
            return Err(Refused::Contests);
        }
        self.take(&record, encoded);
        Ok(())
    }

    /// Merges a record from a peer's old table, which is database 0 of a release before Raft.
    pub(crate) fn merge_old(&mut self, record: &Record<'_>, encoded: &[u8]) {
        if self.old.lacks(&self.store, record.key, record.version) {
            self.take(record, encoded);
        }
    }

    /// Merges a record that was refused because it [contests](Refused::Contests) a round. Database 1 must be paused on
    /// this node.
    fn merge_contesting(&mut self, encoded: &[u8]) -> Result<(), Refused> {
        let record = Record::decode(encoded).map_err(Refused::Malformed)?;
        if self.is_newer(record.db, record.key, record.version) {
            if !self.horizon.is_contested() {
                reached(Hook::RoundContested);
                self.horizon.contest();
                self.log_horizon();
            }
            self.take(&record, encoded);
        }
        Ok(())
    }

    #[inline]
    fn take(&mut self, record: &Record<'_>, encoded: &[u8]) {
        if self.store.merge(record) {
            self.note_user(record.db, record.key);
            self.group_commit.log_record(record.db, record.key, encoded);
        }
    }

    fn note_user(&mut self, db: Db, key: &[u8]) {
        if db == Db::USERS {
            self.changed_users.push(key.into());
        }
    }

    #[inline]
    fn refuses(&self, from: NodeId, db: Db, key: &[u8], version: Version) -> bool {
        let is_absent = || self.store.get(db, key).is_none();
        match self.horizon.takes(db, version, from) {
            None => self.watermarks.refuses(version, from) && is_absent(),
            // In database 1 the source's record is always accepted, because this node may have removed a newer record
            // of the key while catching up.
            Some(Taken::FromSource) => {
                db == Db::EVENTUAL && self.watermarks.is_dead(version) && is_absent()
            }
            Some(Taken::IfHeld) => is_absent(),
            Some(Taken::Never) => true,
        }
    }

    /// Whether the key of a peer's record is known to be deleted.
    pub(crate) fn is_dead(&self, db: Db, key: &[u8], version: Version) -> bool {
        let is_below_watermark = self.watermarks.is_dead(version) && !self.horizon.is_behind();
        (is_below_watermark || self.horizon.rejects(db, version))
            && self.store.get(db, key).is_none()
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
        (self.is_newer(db, key, version) && !self.refuses(from, db, key, version))
            || self.giving_way(from, db, key, version).is_some()
    }

    /// Returns the newer local record that a peer's record of this version must replace, if any. See
    /// [`Horizon::gives_way`].
    fn giving_way(&self, from: NodeId, db: Db, key: &[u8], version: Version) -> Option<Record<'_>> {
        let held = self.horizon.is_behind().then(|| self.store.get(db, key))??;
        (held.version > version && self.horizon.gives_way(db, held.version, from)).then_some(held)
    }

    fn is_newer(&self, db: Db, key: &[u8], version: Version) -> bool {
        let held = self.store.get(db, key).map_or(Version::NONE, |held| held.version);
        version > held && version > self.store.flushed(db)
    }

    /// Advances the clock to a version that was seen, so that new versions will be above it. Fails if no clock can have
    /// that reading.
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

/// Returns the wall-clock part of a timestamp, in Unix milliseconds.
#[must_use]
pub const fn hlc_ms(hlc: u64) -> u64 {
    hlc >> COUNTER_BITS
}

/// Whether `hlc` is a possible clock reading that leaves room for later versions.
pub(crate) const fn is_possible(hlc: u64) -> bool {
    hlc < 3 << 62
}

/// Returns how far ahead of new versions their bound is logged: 250 ms with the default skew. A restarted node assigns
/// versions above the bound, so for that long its writes may win over later writes of nodes that have not seen them.
/// With a shorter distance, bounds would have to be logged more often.
const fn reach(skew_max: Millis) -> u64 {
    (skew_max.0 << COUNTER_BITS) / 240
}

impl HybridClock {
    /// Returns a new version above the wall clock, every version seen, and `held`, the version that it replaces.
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
mod tests;
