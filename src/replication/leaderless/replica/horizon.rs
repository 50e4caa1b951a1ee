//! The horizon is a clock reading up to which tombstones of the weaker databases are removed, even though some members
//! were unreachable (`docs/internals/leaderless.md#horizon`).
//!
//! A node that has a horizon holds every record up to it that the cluster still has. So a record that it lacks was
//! either deleted, or existed only on unreachable members. The members that can reach each other raise the horizon in a
//! [round](crate::gc). A node that learns of a higher horizon than its own is *behind*, and [catches
//! up](crate::gc) with a member that has it.
//!
//! This file holds the durable state, and decides which records are accepted and which are removed. The horizon never
//! covers users: their tombstones are few, and are kept until all members have them.

use crate::replica::watermark::Watermark;
use base::{
    members::Votes,
    record::{Db, NodeId, Version},
};
use log::Entry;

/// The databases whose tombstones a horizon removes.
pub(crate) const COVERED: [Db; 2] = [Db::QUORUM, Db::EVENTUAL];

#[derive(Clone, Debug, Default, Hash)]
pub struct Horizon {
    /// This node's horizon, or 0 if no member was ever left out of a round.
    hlc: u64,
    /// The higher horizon that this node must catch up with, or 0 if it is not behind.
    awaited: u64,
    prepared: Option<Prepared>,
    /// The members that may still send records for the last prepared round without contesting it, and the horizon of
    /// the previous prepared round, which those records must be above. Not durable.
    handing_over: (Votes, u64),
    /// This node takes no part in the quorum database until every quorum contains a member with this horizon. Until
    /// then a lower horizon, which lacks some of this node's records, could still win. 0 if this node does take part.
    needed: u64,
    /// The member that this node is catching up with, and the current step. Not durable.
    source: Option<(NodeId, Step)>,
    /// The highest GC watermark that a peer has sent along with its horizon. Not durable.
    common: Watermark,
}

/// An attempt to raise the horizon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Round {
    /// The new horizon, which is unique to this round.
    pub(crate) hlc: u64,
    pub(crate) coordinator: NodeId,
    /// All participants, including the coordinator.
    pub(crate) members: Votes,
}

/// The rounds that this node has prepared, and whose outcome it does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Prepared {
    /// The highest horizon among those rounds.
    pub(crate) hlc: u64,
    pub(crate) coordinators: Votes,
}

/// The progress of a node that is catching up with its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// The node offers its records to the source, and removes those that the source rejects.
    Cleaning,
    /// The node has asked the source for a repair pass.
    Asked,
    /// The source's repair pass has started.
    Copying,
    /// The node offers its records again, because the source may have removed a tombstone between the first two passes.
    Checking,
}

/// Whether a peer's record that a horizon covers is accepted, provided that it is newer than the local one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taken {
    /// Accepted, because this node copies everything that its source holds.
    FromSource,
    /// Accepted only if it replaces an older record, because an absent key may have been deleted later.
    IfHeld,
    Never,
}

impl Horizon {
    pub const fn hlc(&self) -> u64 {
        self.hlc
    }

    /// The horizon that this node must catch up with, if it is behind.
    pub const fn awaited(&self) -> Option<u64> {
        if self.awaited > 0 { Some(self.awaited) } else { None }
    }

    pub const fn is_behind(&self) -> bool {
        self.awaited > 0
    }

    /// Returns the highest horizon that this node knows of.
    pub fn known(&self) -> u64 {
        self.hlc.max(self.awaited)
    }

    pub(crate) const fn prepared(&self) -> Option<Prepared> {
        self.prepared
    }

    pub(crate) const fn source(&self) -> Option<(NodeId, Step)> {
        self.source
    }

    /// Returns the clock reading up to which the horizon allows removing tombstones of `db`.
    pub(crate) fn of(&self, db: Db) -> u64 {
        if COVERED.contains(&db) { self.hlc } else { 0 }
    }

    /// Returns the durable state as a log entry.
    pub(crate) fn entry(&self) -> Entry<'static> {
        let Self { hlc, awaited, needed, .. } = *self;
        let (prepared, coordinators) =
            self.prepared.map_or((0, 0), |open| (open.hlc, open.coordinators.bits()));
        Entry::Horizon { hlc, awaited, needed, prepared, coordinators }
    }

    /// Replays a horizon entry from the log. The last one wins.
    pub fn recover(&mut self, entry: &Entry<'_>) {
        let Entry::Horizon { hlc, awaited, needed, prepared, coordinators } = *entry else {
            return;
        };
        self.needed = needed;
        let open = Prepared { hlc: prepared, coordinators: Votes::of_bits(coordinators) };
        (self.hlc, self.awaited, self.prepared) = (hlc, awaited, (prepared > 0).then_some(open));
    }

    /// Whether there is no horizon state that needs to be logged.
    pub(crate) fn is_unused(&self) -> bool {
        self.known() == 0 && self.prepared.is_none() && self.needed == 0
    }

    /// Returns how to treat a peer's record, or `None` if no horizon covers it.
    #[inline]
    pub(crate) fn takes(&self, db: Db, version: Version, from: NodeId) -> Option<Taken> {
        if version.hlc() > self.known() || !COVERED.contains(&db) {
            return None;
        }
        let is_own = db == Db::EVENTUAL && version.hlc() <= self.hlc;
        Some(match self.source {
            Some((source, Step::Asked | Step::Copying | Step::Checking))
                if source == from && !is_own =>
            {
                Taken::FromSource
            }
            _ if is_own => Taken::IfHeld,
            // In the quorum database such a write was never acknowledged, and must not take effect on only one member.
            _ => Taken::Never,
        })
    }

    /// Whether a peer's record would contest a prepared round. If that round has raised the horizon, its coordinator
    /// refuses the record, so this node must not help to acknowledge the write or return it to a reader.
    #[inline]
    pub(crate) fn is_contested_by(&self, db: Db, version: Version, from: NodeId) -> bool {
        let Some(prepared) = self.prepared else { return false };
        let (members, above) = self.handing_over;
        let is_handed_over = members.contains(from) && version.hlc() > above;
        db == Db::QUORUM && version.hlc() <= prepared.hlc && !is_handed_over
    }

    /// Notes that this node accepts a record that contests the prepared round. The record is only final once a higher
    /// horizon is raised or the round has failed.
    pub(crate) fn contest(&mut self) {
        self.needed = self.prepared.map_or(self.needed, |open| open.hlc + 1);
    }

    /// Treats the awaited horizon as a contested round of `holders`, the absent members that may have it. They would
    /// refuse old records, so the quorum database stays paused until a higher horizon is raised or they have left the
    /// cluster.
    pub(crate) fn contest_awaited(&mut self, holders: Votes) {
        let before = self.prepared.unwrap_or_default();
        let coordinators = before.coordinators.with(holders);
        self.prepared = Some(Prepared { hlc: self.awaited.max(before.hlc), coordinators });
        self.handing_over = Default::default();
        self.contest();
    }

    /// Whether this node's records have changed in conflict with a round that it has prepared.
    pub(crate) fn is_contested(&self) -> bool {
        self.prepared.is_some_and(|open| open.hlc < self.needed)
    }

    /// Returns the horizon that some member of every quorum must have before this node takes part in the quorum
    /// database.
    pub(crate) const fn needed(&self) -> Option<u64> {
        if self.needed > 0 { Some(self.needed) } else { None }
    }

    /// Records that every quorum contains a member with the needed horizon.
    pub(crate) const fn confirm(&mut self) {
        self.needed = 0;
    }

    /// Whether a peer must remove its record of this version, provided that this node lacks the key.
    pub(crate) fn rejects(&self, db: Db, version: Version) -> bool {
        version.hlc() <= self.of(db) && self.is_in_force(db)
    }

    /// Whether this node's own horizon decides about the keys that it lacks. In the eventual database it does even
    /// while the node is behind, because both halves of a partition may have deleted keys there.
    pub(crate) fn is_in_force(&self, db: Db) -> bool {
        db == Db::EVENTUAL || !self.is_behind()
    }

    /// Whether the local record of version `held` must be replaced by an older one from this peer, which happens only
    /// in the quorum database. The local record was then never acknowledged. The older one may have been, so the key
    /// must not be absent in between.
    pub(crate) fn gives_way(&self, db: Db, held: Version, from: NodeId) -> bool {
        db == Db::QUORUM && self.takes(db, held, from) == Some(Taken::FromSource)
    }

    /// Whether this node removes a record that a peer rejects.
    pub(crate) fn gives_up(&self, db: Db, version: Version) -> bool {
        let is_heeded = db == Db::EVENTUAL || (db == Db::QUORUM && self.is_behind());
        is_heeded && version.hlc() <= self.known()
    }

    /// Whether all members had a record of this version, according to the watermarks that peers have sent.
    pub(crate) fn is_common(&self, version: Version) -> bool {
        self.common.covers(version)
    }

    pub(crate) fn on_common(&mut self, watermark: Watermark) {
        if watermark.hlc > self.common.hlc {
            self.common = watermark;
        }
    }

    pub(crate) fn prepare(&mut self, round: Round) {
        let before = self.prepared.unwrap_or_default();
        let mut coordinators = before.coordinators;
        coordinators.add(round.coordinator);
        self.prepared = Some(Prepared { hlc: round.hlc.max(before.hlc), coordinators });
        self.handing_over = (round.members, before.hlc);
    }

    /// Notes that the rounds of these coordinators have ended without a new horizon. Returns whether the state has
    /// changed.
    pub(crate) fn abort(&mut self, coordinators: Votes) -> bool {
        let Some(open) = self.prepared else { return false };
        let left = open.coordinators.without(coordinators);
        self.prepared = (left.count() > 0).then_some(Prepared { coordinators: left, ..open });
        if self.prepared.is_none() {
            self.needed = self.needed.min(self.known());
        }
        left != open.coordinators
    }

    /// Called when a peer starts a repair pass towards this node.
    pub(crate) fn on_pass_begun(&mut self, member: NodeId) {
        if self.source() == Some((member, Step::Asked)) {
            self.set_source(member, Step::Copying);
        }
    }

    /// Called when a link to a member has opened or closed. The member may have lost data, or have met a member that
    /// was left out of the round.
    pub(crate) fn on_link_changed(&mut self, member: NodeId) {
        self.handing_over.0.retract(member);
        self.source.take_if(|(source, _)| *source == member);
    }

    /// Raises the horizon. This node must hold every record up to `hlc`, and none that other members have removed.
    pub(crate) fn raise(&mut self, hlc: u64) {
        self.hlc = self.hlc.max(hlc);
        self.prepared.take_if(|open| open.hlc <= hlc);
        (self.awaited, self.source) = (0, None);
        if self.prepared.is_none() {
            self.needed = self.needed.min(self.hlc);
        }
    }

    /// Notes that a member has the higher horizon `hlc`, which was raised without this node.
    pub(crate) fn fall_behind(&mut self, hlc: u64) {
        (self.awaited, self.source, self.needed) = (hlc, None, hlc);
        self.prepared.take_if(|open| open.hlc <= hlc);
        // Catching up changes this node's records, which contests any higher round that it has prepared.
        self.contest();
    }

    pub(crate) const fn set_source(&mut self, source: NodeId, step: Step) {
        self.source = Some((source, step));
    }

    /// Called when this node has lost data. Unless it lost only the end of its log, the lost data may be older than its
    /// horizon, so it must catch up again.
    pub(crate) fn lose(&mut self, is_only_the_end: bool) {
        (self.prepared, self.source) = (None, None);
        if !is_only_the_end {
            (self.hlc, self.awaited) = (0, self.known());
        }
        self.needed = self.known();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);

    fn at(hlc: u64) -> Version {
        Version::at(hlc, NodeId(0), 1)
    }

    fn with(hlc: u64) -> Horizon {
        let mut horizon = Horizon::default();
        horizon.raise(hlc);
        horizon
    }

    #[test]
    fn an_old_write_replaces_an_older_one_only_in_database_2() {
        let horizon = with(10);
        let takes = |db, hlc| horizon.takes(db, at(hlc), OTHER);
        assert_eq!(takes(Db::EVENTUAL, 10), Some(Taken::IfHeld));
        assert_eq!(takes(Db::QUORUM, 10), Some(Taken::Never));
        assert_eq!([takes(Db::EVENTUAL, 11), takes(Db::USERS, 1)], [None; 2]);
        assert_eq!(Db::STORED.map(|db| horizon.rejects(db, at(10))), [false, true, true, false]);
        assert!(!horizon.rejects(Db::QUORUM, at(11)));
    }

    #[test]
    fn a_node_that_is_behind_copies_from_its_source_alone_and_after_it_has_cleaned() {
        let mut horizon = with(10);
        horizon.fall_behind(20);
        for (step, taken) in [(Step::Cleaning, Taken::Never), (Step::Copying, Taken::FromSource)] {
            horizon.set_source(SOURCE, step);
            for db in COVERED {
                assert_eq!(horizon.takes(db, at(15), SOURCE), Some(taken));
                assert_eq!(horizon.takes(db, at(15), OTHER), Some(Taken::Never));
            }
        }
        let gives_way = |db, hlc| horizon.gives_way(db, at(hlc), SOURCE);
        assert!(gives_way(Db::QUORUM, 20) && !gives_way(Db::QUORUM, 21));
        assert!(!gives_way(Db::EVENTUAL, 20) && !horizon.gives_way(Db::QUORUM, at(20), OTHER));
        // A key whose tombstone this node has removed under its own horizon stays deleted.
        assert_eq!(horizon.takes(Db::EVENTUAL, at(5), SOURCE), Some(Taken::IfHeld));
        assert!(horizon.rejects(Db::EVENTUAL, at(5)));
        assert!(!horizon.rejects(Db::QUORUM, at(5)), "it may not have copied it yet");
    }

    fn one(member: NodeId) -> Votes {
        Votes::from_iter([member])
    }

    #[test]
    fn old_records_of_database_1_contest_a_prepared_round_unless_its_members_hand_them_over() {
        let mut horizon = Horizon::default();
        horizon.prepare(Round { hlc: 10, coordinator: SOURCE, members: one(SOURCE) });
        assert!(horizon.is_contested_by(Db::QUORUM, at(10), OTHER));
        assert!(!horizon.is_contested_by(Db::QUORUM, at(11), OTHER));
        assert!(!horizon.is_contested_by(Db::EVENTUAL, at(10), OTHER));
        assert!(!horizon.is_contested_by(Db::QUORUM, at(10), SOURCE));
        horizon.on_link_changed(SOURCE);
        assert!(horizon.is_contested_by(Db::QUORUM, at(10), SOURCE));

        horizon.prepare(Round { hlc: 20, coordinator: OTHER, members: one(OTHER) });
        let contests = |horizon: &Horizon, hlc| horizon.is_contested_by(Db::QUORUM, at(hlc), OTHER);
        assert!(contests(&horizon, 10) && !contests(&horizon, 11));
        assert!(horizon.abort(one(OTHER)) && contests(&horizon, 10), "the first one is open");
        assert!(horizon.abort(one(SOURCE)) && !contests(&horizon, 10));
    }

    #[test]
    fn a_contested_round_needs_a_higher_horizon_or_its_own_end() {
        let mut horizon = Horizon::default();
        horizon.prepare(Round { hlc: 10, coordinator: SOURCE, members: one(SOURCE) });
        horizon.contest();
        assert!(horizon.is_contested());
        let (mut aborted, mut overruled) = (horizon.clone(), horizon.clone());
        horizon.raise(20);
        assert_eq!((horizon.needed(), horizon.is_contested()), (Some(11), false));
        aborted.abort(one(SOURCE));
        assert_eq!(aborted.needed(), None);
        overruled.fall_behind(10);
        assert_eq!((overruled.needed(), overruled.awaited()), (Some(10), Some(10)));
    }

    #[test]
    fn a_horizon_of_dead_members_stays_contested_until_they_have_left() {
        let mut horizon = with(10);
        horizon.fall_behind(20);
        horizon.contest_awaited(one(SOURCE));
        horizon.raise(10);
        assert!(!horizon.is_behind() && horizon.is_contested());
        assert_eq!(horizon.needed(), Some(21));
        horizon.abort(one(SOURCE));
        assert_eq!(horizon.needed(), Some(10));
    }

    #[test]
    fn a_restart_keeps_the_horizon_the_awaited_one_and_the_prepared_round() {
        let members = [SOURCE, OTHER].into_iter().collect();
        let round = Round { hlc: 30, coordinator: OTHER, members };
        let mut horizon = with(10);
        horizon.prepare(round);
        horizon.fall_behind(20);
        let mut next = Horizon::default();
        next.recover(&horizon.entry());
        let prepared = Prepared { hlc: 30, coordinators: [OTHER].into_iter().collect() };
        assert_eq!((next.hlc(), next.awaited(), next.prepared()), (10, Some(20), Some(prepared)));
        assert_eq!(next.needed(), Some(31));
        next.lose(false);
        assert_eq!((next.hlc(), next.awaited(), next.prepared()), (0, Some(20), None));
    }
}
