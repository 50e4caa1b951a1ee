//! Summarizes the members' reports on one key: the newest version, which members have it, and which have answered.

use crate::replica::Replica;
use base::{
    members::Votes,
    record::{Db, NodeId, Version},
};

/// A member's state of one key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Report {
    /// The version of the member's record or, if there is none, of its last flush. A replica has no record at or below
    /// its flush version, so this is the newer of the two.
    pub(crate) version: Version,
    /// Whether the version is that of a record.
    pub(crate) record: bool,
    /// If there is no record: versions up to this clock reading are deleted on all members. For a reader this is
    /// equivalent to a tombstone.
    pub(crate) watermark: u64,
}

impl Report {
    /// Returns a replica's state of a key.
    pub(super) fn of(replica: &Replica, key: &[u8]) -> Self {
        let watermark = replica.known_absent();
        match replica.store.get(Db::QUORUM, key) {
            Some(record) => Self { version: record.version, record: true, watermark },
            None => Self { version: replica.store.flushed(Db::QUORUM), record: false, watermark },
        }
    }

    /// Returns the version of a replica's last flush, as a report for a flush task.
    pub(super) fn flush(replica: &Replica) -> Self {
        Self { version: replica.store.flushed(Db::QUORUM), record: false, watermark: 0 }
    }

    /// Returns a version at or above every version that a replica has, as a report for a flush task.
    pub(crate) fn clock(replica: &Replica, me: NodeId) -> Self {
        Self { version: Version::at(replica.clock(), me, 0), record: false, watermark: 0 }
    }

    /// Whether the member has this version or something that supersedes it: a newer record, a flush, or a watermark
    /// which shows that it was deleted.
    pub(crate) const fn reaches(self, version: Version) -> bool {
        self.version.to_bits() >= version.to_bits()
            || (!self.record && version.hlc() <= self.watermark)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Tally {
    answered: Votes,
    best: Report,
    at_best: Votes,
    /// The highest watermark in any answer.
    watermark: u64,
}

impl Tally {
    /// Adds a member's report. A later report from the same member supersedes its earlier one, because its version
    /// never decreases (I2).
    pub(crate) fn add(&mut self, from: NodeId, shown: Report) {
        self.answered.add(from);
        self.watermark = self.watermark.max(shown.watermark);
        if shown.version > self.best.version {
            (self.best, self.at_best) = (shown, Votes::default());
        }
        if shown.version == self.best.version {
            self.at_best.add(from);
        }
    }

    pub(crate) const fn answered(&self) -> Votes {
        self.answered
    }

    pub(crate) const fn best(&self) -> Report {
        self.best
    }

    pub(crate) const fn watermark(&self) -> u64 {
        self.watermark
    }

    /// Whether `version` is newer than every reported one but covered by a watermark, which means that its record was
    /// deleted on all members.
    pub(crate) fn was_deleted(&self, version: Version) -> bool {
        version > self.best.version && version.hlc() <= self.watermark
    }

    /// Returns the members known to have at least this version: those that reported the newest version, or none if that
    /// is older.
    pub(crate) fn holders(&self, version: Version) -> Votes {
        if self.best.version >= version { self.at_best } else { Votes::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(hlc: u64) -> Report {
        let version = if hlc == 0 { Version::NONE } else { Version::at(hlc, NodeId(0), 1) };
        Report { version, record: hlc > 0, watermark: 0 }
    }

    fn ids(votes: Votes) -> Vec<u16> {
        votes.iter(base::members::Ids::of(std::iter::empty())).map(|node| node.0).collect()
    }

    #[test]
    fn the_newest_counts_and_who_showed_it() {
        let mut tally = Tally::default();
        tally.add(NodeId(0), shown(0));
        tally.add(NodeId(1), shown(0));
        assert_eq!((tally.best(), ids(tally.holders(Version::NONE))), (shown(0), vec![0, 1]));
        tally.add(NodeId(2), shown(5));
        tally.add(NodeId(3), shown(4));
        tally.add(NodeId(1), shown(5));
        assert_eq!(tally.answered().count(), 4);
        assert_eq!((tally.best(), ids(tally.holders(shown(5).version))), (shown(5), vec![1, 2]));
        assert_eq!(ids(tally.holders(shown(6).version)), [0; 0]);
    }

    #[test]
    fn who_knows_of_the_deletion_needs_no_tombstone() {
        let version = Version::at(7, NodeId(0), 1);
        let absent = |watermark| Report { version: Version::NONE, record: false, watermark };
        assert!(absent(7).reaches(version) && !absent(6).reaches(version));
        assert!(shown(7).reaches(version) && !shown(6).reaches(version));
        let held = Report { watermark: 9, ..shown(6) };
        assert!(!held.reaches(version), "it may be older and alive");
        assert!(shown(0).reaches(Version::NONE));
        let mut tally = Tally::default();
        tally.add(NodeId(0), absent(7));
        tally.add(NodeId(1), absent(6));
        assert_eq!((tally.watermark(), tally.best().version), (7, Version::NONE));
    }

    /// The result does not depend on the order of the answers, or on duplicates.
    #[test]
    fn all_orders_of_three_answers_tell_the_same() {
        for code in 0..27_u64 {
            let answers = [code % 3, code / 3 % 3, code / 9];
            let newest = answers.into_iter().max().expect("three");
            for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
                let mut tally = Tally::default();
                for node in order.into_iter().chain(order) {
                    tally.add(NodeId(node as u16), shown(answers[node]));
                }
                let holders: Vec<u16> =
                    (0..3).filter(|node| answers[usize::from(*node)] == newest).collect();
                assert_eq!(tally.best(), shown(newest));
                assert_eq!(ids(tally.holders(shown(newest).version)), holders);
            }
        }
    }
}
