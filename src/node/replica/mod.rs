//! This node's copy of the data, and the versions that it assigns (`docs/protocol.md#clocks`).
//!
//! In databases 1 and 2 versions are timestamps of a hybrid logical clock (Kulkarni et al., 2014). A
//! new one is above the wall clock, above all that this node has assigned or seen, and above the record
//! that it replaces. So a write that follows another one wins over it on all nodes.
//!
//! Versions may be ahead of all clocks, after these were set back. Then new ones rise at half the speed
//! of time: of two writes the later one still wins, also if neither node has heard of the other's, and
//! the clocks catch up in the end. Wrong clocks are found by [`crate::peers::clock`].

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

/// The strong databases have no tombstones.
const SWEPT: [Db; 3] = [Db::QUORUM, Db::EVENTUAL, Db::USERS];
/// Bits of a hybrid-logical- clock timestamp below its milliseconds.
const COUNTER_BITS: u32 = 16;
#[derive(Clone, Debug, Hash)]
pub(crate) struct Replica {
    /// What the directory was last told to be.
    pub(crate) format: Option<log::Format>,
    pub(crate) store: Store,
    pub(crate) group_commit: GroupCommit,
    pub(crate) watermarks: Watermarks,
    pub(crate) horizon: Horizon,
    pub(crate) old: OldTable,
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
    /// It is of database 0, whose writes are in the Raft log.
    Strong,
    /// It would contest a prepared round: see [`Horizon::is_contested_by`].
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
            // Only about database 0 or the members.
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

    /// Whether there is anything in databases 0 and 1, whose records a majority has chosen.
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

    /// Deletes a key and returns the tombstone's bytes, or nothing if there is no value to delete.
    #[inline]
    pub(crate) fn delete(&mut self, now: Now, db: Db, key: &[u8]) -> Option<&[u8]> {
        self.delete_if(now, (db, key), |held| held.visible(now.wall_ms).is_some())
    }

    /// The same for any record that is `meant`.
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

    /// Logs the state of the horizon. Peers hear nothing before it is synced.
    fn log_horizon(&mut self) {
        self.group_commit.log_before_talking(&self.horizon.entry());
        self.raise_clock(self.horizon.known());
    }

    /// This node has lost data, and with it its GC watermark. See also [`Horizon::lose`].
    pub(crate) fn lose(&mut self, is_only_the_end: bool) {
        self.watermarks.lose();
        self.log_watermark();
        if !self.horizon.is_unused() {
            self.horizon.lose(is_only_the_end);
            self.log_horizon();
        }
    }

    /// Up to where keys that are absent from database 1 are known to be deleted.
    pub(crate) fn known_absent(&self) -> u64 {
        self.watermarks.known_absent().max(self.horizon.hlc())
    }

    /// The horizon of a database as backups are told it: 0 if no member can hold what it rejects.
    pub(crate) fn horizon_told(&self, db: Db) -> u64 {
        let hlc = self.horizon.of(db);
        if hlc > self.watermarks.watermark().hlc && !self.horizon.is_behind() { hlc } else { 0 }
    }

    /// Whether this node holds nothing that other members have deleted and forgotten.
    pub(crate) fn is_clean(&self) -> bool {
        self.watermarks.is_clean() && !self.horizon.is_behind()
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
        incarnations.iter().for_each(|incarnation| wire::push_incarnation(&mut told, *incarnation));
        (*hlc, told)
    }

    /// New versions will be above `hlc`.
    fn raise_clock(&mut self, hlc: u64) {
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
        self.merge_from(now, (from, true), encoded)
    }

    /// The same for what a member that votes holds now. Without a watermark of its own this node has removed no
    /// tombstone, so a key that it lacks is only not copied yet.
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
        // A record that it has already may have come in the same way.
        if self.horizon.is_contested_by(record.db, record.version, from)
            && (self.horizon.needed().is_some()
                || self.is_newer(record.db, record.key, record.version))
        {
            return Err(Refused::Contests);
        }
        self.take(&record, encoded);
        Ok(())
    }

    /// Merges a record of a peer's old table.
    pub(crate) fn merge_old(&mut self, record: &Record<'_>, encoded: &[u8]) {
        if self.old.lacks(&self.store, record.key, record.version) {
            self.take(record, encoded);
        }
    }

    /// Merges a record that was refused because it [contests](Refused::Contests) a round. This node must
    /// take no part in database 1.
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
            // In database 1 it may have given up a newer record of the key.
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

    /// The newer record that a peer's record of this version replaces. See [`Horizon::gives_way`].
    fn giving_way(&self, from: NodeId, db: Db, key: &[u8], version: Version) -> Option<Record<'_>> {
        let held = self.horizon.is_behind().then(|| self.store.get(db, key))??;
        (held.version > version && self.horizon.gives_way(db, held.version, from)).then_some(held)
    }

    fn is_newer(&self, db: Db, key: &[u8], version: Version) -> bool {
        let held = self.store.get(db, key).map_or(Version::NONE, |held| held.version);
        version > held && version > self.store.flushed(db)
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
mod tests;
