//! Formation: bootstraps the cluster, once, before any member votes (`docs/protocol.md#formation`).
//!
//! A node that has lost its data looks like one that never had any, and two of them could make up a majority that has
//! forgotten acknowledged writes. So no member votes until all members have been connected with new data directories.
//! The log then keeps the id of each member's data directory, and a member with another directory has lost its data and
//! must recover.
//!
//! Only the first member decides that the cluster has formed. It can't decide twice, even if it loses its data, because
//! all other members would then have to be new again.
//!
//! Data from a backup may be on a minority of the disks, where a majority could miss it. If any member has such data,
//! the cluster forms by a merge of all disks, as in a disaster recovery start.

use crate::wire;
use base::{
    members::Members,
    probe::{Mutant, planted},
    record::NodeId,
};
use log::{Batch, Loss};

/// What this node knows about the formation (bootstrap) of its cluster.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Formation {
    me: NodeId,
    /// Number of founding members; `None` once the membership has changed.
    founders: Option<usize>,
    /// The id of this node's data directory.
    directory_id: u64,
    /// What this node may have lost. A lost tail of the log can't have contained the formation, which is synced at
    /// once.
    loss: Loss,
    /// Whether this node has data of databases 0 or 1 from before the formation.
    restored: bool,
    stage: Stage,
    /// The ids of all members' data directories, once the cluster has formed.
    directory_ids: Vec<u8>,
    /// Whether the log contains `directory_ids`, or is about to.
    kept: bool,
    /// Whether this incarnation has formed the cluster from empty directories, so that no member has an old (pre-Raft)
    /// table.
    has_formed_empty: bool,
    /// The members that were last named as missing in a log message.
    missing: Vec<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// The cluster has formed, and this node's log records that.
    Formed,
    /// The cluster has formed, and this node's log will record that once this batch is durable.
    Logging(Batch),
    /// The cluster has formed, and this node has lost data since.
    Lost,
    /// As far as this node knows the cluster has not formed.
    New,
}

impl Formation {
    pub(crate) const fn new(members: &Members, directory_id: u64) -> Self {
        Self {
            me: members.me(),
            founders: Some(members.len()),
            directory_id,
            loss: Loss::None,
            restored: false,
            stage: Stage::New,
            directory_ids: Vec::new(),
            kept: false,
            has_formed_empty: false,
            missing: Vec::new(),
        }
    }

    /// Returns the directory id to send to peers: that of this node's data directory if the cluster may be formed with
    /// it, else 0.
    pub(crate) fn directory_id_told(&self) -> u64 {
        if self.is_new() { self.directory_id } else { 0 }
    }

    /// Whether the cluster may be formed with this node's data. If there are other members, damaged data don't qualify,
    /// because the cluster may have formed before. Neither do restored data, which the others lack.
    fn is_new(&self) -> bool {
        let forgets = self.loss == Loss::More;
        let restored = self.restored && !planted(Mutant::RestoredCountsAsNew);
        self.stage == Stage::New && (self.founders == Some(1) || !(forgets || restored))
    }

    /// Records that this node has data from before the formation, which others may lack.
    pub(crate) const fn set_restored(&mut self) {
        self.restored = true;
    }

    pub(crate) const fn is_restored(&self) -> bool {
        self.restored
    }

    /// Records what was found at startup: the id of the data directory, and what may have been lost.
    pub(crate) fn set_directory_id(&mut self, directory_id: u64, loss: Loss) {
        (self.directory_id, self.loss) = (directory_id, loss);
        let ours = wire::directory_ids(&self.directory_ids).nth(self.me.index()).flatten();
        if self.is_formed() && (loss != Loss::None || ours != Some(directory_id)) {
            self.stage = Stage::Lost;
        }
    }

    /// Replays the formation from the log.
    pub(crate) fn recover(&mut self, directory_ids: &[u8]) {
        self.keep(directory_ids.to_vec(), Stage::Formed);
    }

    /// Stores the directory ids and the stage. Returns the ids, which must be logged.
    fn keep(&mut self, directory_ids: Vec<u8>, stage: Stage) -> &[u8] {
        (self.directory_ids, self.stage, self.kept) = (directory_ids, stage, true);
        &self.directory_ids
    }

    /// Returns the directory ids that a checkpoint must contain. A node that has lost data keeps them too, or it would
    /// seem new after its next start.
    pub(crate) fn kept(&self) -> Option<&[u8]> {
        self.kept.then_some(&self.directory_ids)
    }

    /// Returns whether a log message should name these members as missing: the cluster has not formed, and the list
    /// differs from last time.
    pub(crate) fn waits_for(&mut self, missing: &[NodeId]) -> bool {
        let news = self.stage == Stage::New
            && self.founders.is_some()
            && !missing.is_empty()
            && self.missing != missing;
        if news {
            self.missing = missing.to_vec();
        }
        news
    }

    /// Whether the cluster has formed with this node's data.
    pub(crate) fn is_formed(&self) -> bool {
        self.stage == Stage::Formed
    }

    /// Whether the cluster has formed, with this node's data or without.
    pub(crate) fn has_formed(&self) -> bool {
        self.stage != Stage::New
    }

    pub(crate) const fn has_formed_empty(&self) -> bool {
        self.has_formed_empty
    }

    /// Whether this data directory has certainly never been part of the cluster.
    pub(crate) fn has_never_voted(&self) -> bool {
        !self.kept && self.loss != Loss::More
    }

    /// Records a membership change, after which the cluster never forms again.
    pub(crate) const fn on_members_changed(&mut self) {
        self.founders = None;
    }

    /// Whether the cluster has formed with this node's data, even if that is not durable in the log yet.
    pub(crate) const fn is_part(&self) -> bool {
        matches!(self.stage, Stage::Formed | Stage::Logging(_))
    }

    /// Returns the ids of all members' data directories as this node last learned them; empty if it never has.
    pub(crate) fn last_known(&self) -> &[u8] {
        &self.directory_ids
    }

    /// Returns the ids of data directories that this cluster is known to have had.
    pub(crate) fn known_ids(&self) -> impl Iterator<Item = u64> {
        wire::directory_ids(&self.directory_ids).flatten().filter(|id| *id != 0)
    }

    /// Whether this node has lost data since the cluster formed.
    pub(crate) fn is_lost(&self) -> bool {
        self.stage == Stage::Lost
    }

    /// Returns the ids of all members' data directories, once they are durable in the log.
    pub(crate) fn directory_ids(&self) -> Option<&[u8]> {
        self.is_formed().then_some(&self.directory_ids)
    }

    /// On the first member, forms the cluster if all members are connected and new. `directory_ids` are those of the
    /// other members in order, with `None` for a member that is not connected or not new. Returns the ids to log.
    pub(crate) fn decide(
        &mut self,
        directory_ids: impl Iterator<Item = Option<u64>>,
        batch: Batch,
    ) -> Option<&[u8]> {
        if !self.is_new() || self.me != NodeId(0) {
            return None;
        }
        let others: Vec<u64> = directory_ids.collect::<Option<_>>()?;
        if others.len() + 1 < self.founders? {
            return None;
        }
        self.has_formed_empty = !self.restored;
        let mut all = Vec::new();
        [self.directory_id]
            .iter()
            .chain(&others)
            .for_each(|directory_id| wire::push_directory_id(&mut all, *directory_id));
        Some(self.keep(all, Stage::Logging(batch)))
    }

    /// Handles a member's report of the data directories with which the cluster has formed. Returns the ids to log, if
    /// the report is new and this node's directory is one of them.
    pub(crate) fn learn(&mut self, directory_ids: &[u8], batch: Batch) -> Option<&[u8]> {
        if self.stage != Stage::New {
            return None;
        }
        let ours = wire::directory_ids(directory_ids).nth(self.me.index()).flatten();
        // What this node has lost may include votes and writes since the formation.
        let gone = self.loss != Loss::None || ours != Some(self.directory_id);
        if gone && !planted(Mutant::VotesAtOnce) {
            (self.directory_ids, self.stage) = (directory_ids.to_vec(), Stage::Lost);
            return None;
        }
        Some(self.keep(directory_ids.to_vec(), Stage::Logging(batch)))
    }

    /// Records that this node has recovered, and belongs to the cluster with its current data directory. Returns the
    /// ids to log.
    pub(crate) fn rejoin(&mut self, batch: Batch) -> &[u8] {
        let directory_ids = self.with_ours(&self.directory_ids, self.directory_id);
        self.keep(directory_ids, Stage::Logging(batch))
    }

    /// Returns `directory_ids` with this node's entry replaced by `ours`.
    fn with_ours(&self, directory_ids: &[u8], ours: u64) -> Vec<u8> {
        let mut ids: Vec<u64> = wire::directory_ids(directory_ids).flatten().collect();
        ids.resize(ids.len().max(self.me.index() + 1), 0);
        ids[self.me.index()] = ours;
        let mut all = Vec::new();
        ids.into_iter().for_each(|id| wire::push_directory_id(&mut all, id));
        all
    }
    pub(crate) const fn directory_id(&self) -> u64 {
        self.directory_id
    }

    /// Whether this node may take part in a disaster recovery start, which requires that it does not vote.
    pub(crate) fn may_start_disaster(&self) -> bool {
        matches!(self.stage, Stage::Lost | Stage::New)
    }

    /// Records that this node has merged the data of all members in a disaster recovery start. If it restarts before
    /// that start is complete, it counts as a node that has lost data. Returns the ids to log.
    pub(crate) fn renounce(&mut self, directory_ids: &[u8]) -> &[u8] {
        let renounced = self.with_ours(directory_ids, 0);
        self.keep(renounced, Stage::Lost)
    }

    /// Records that this node has turned out to have lost data. Returns the ids to log, if the cluster has formed.
    pub(crate) fn lose(&mut self) -> Option<&[u8]> {
        self.loss = Loss::More;
        if !self.is_part() {
            return None;
        }
        let renounced = self.with_ours(&self.directory_ids, 0);
        Some(self.keep(renounced, Stage::Lost))
    }

    /// Forms the cluster again, with the merged data. Returns the ids to log.
    pub(crate) fn start_disaster(&mut self, directory_ids: &[u8], batch: Batch) -> &[u8] {
        self.keep(directory_ids.to_vec(), Stage::Logging(batch))
    }

    /// Called when the log is durable up to a batch. Returns whether that completes the formation.
    pub(crate) fn on_durable(&mut self, durable: Batch) -> bool {
        let complete = matches!(self.stage, Stage::Logging(batch) if batch <= durable);
        if complete {
            self.stage = Stage::Formed;
        }
        complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(index: usize) -> Formation {
        let name = |n: usize| format!("localhost:{}", 9000 + n);
        let peers: Vec<String> = (0..3).filter(|n| *n != index).map(name).collect();
        let members = Members::form(&name(index), &peers).expect("valid");
        Formation::new(&members, 100 + index as u64)
    }

    #[test]
    fn the_first_member_decides_when_all_are_there_and_new() {
        let mut first = node(0);
        assert_eq!(first.decide([Some(101), None].into_iter(), Batch(1)), None);
        let directory_ids = first.decide([Some(101), Some(102)].into_iter(), Batch(1));
        let directory_ids = directory_ids.expect("all are there").to_vec();
        assert!(!first.is_formed() && first.directory_ids().is_none());
        assert!(first.on_durable(Batch(1)) && first.is_formed());
        let mut second = node(1);
        assert_eq!(second.decide([Some(100), Some(102)].into_iter(), Batch(1)), None);
        assert!(second.learn(&directory_ids, Batch(4)).is_some());
        assert!(!second.on_durable(Batch(3)) && second.on_durable(Batch(4)));
    }

    #[test]
    fn who_has_other_data_than_the_cluster_formed_with_has_lost_it() {
        let mut first = node(0);
        let directory_ids = first.decide([Some(101), Some(102)].into_iter(), Batch(1));
        let directory_ids = directory_ids.expect("all are there").to_vec();
        let mut wiped = node(1);
        wiped.set_directory_id(500, Loss::None);
        assert_eq!(wiped.learn(&directory_ids, Batch(1)), None);
        assert!(wiped.is_lost() && !wiped.is_formed());
        assert_eq!(wiped.decide([Some(1), Some(2)].into_iter(), Batch(1)), None);
    }

    #[test]
    fn who_lost_even_the_forming_has_lost_what_came_after_it() {
        let mut first = node(0);
        let directory_ids = first.decide([Some(101), Some(102)].into_iter(), Batch(1));
        let directory_ids = directory_ids.expect("all are there").to_vec();
        let mut damaged = node(1);
        damaged.set_directory_id(101, Loss::Tail);
        assert!(!damaged.is_lost(), "nothing says that the cluster has formed");
        assert_eq!(damaged.learn(&directory_ids, Batch(1)), None);
        assert!(damaged.is_lost() && !damaged.is_formed());
    }
    #[test]
    fn a_member_of_several_that_was_damaged_is_not_new() {
        let mut first = node(0);
        first.set_directory_id(100, Loss::Tail);
        let directory_ids = || [Some(101), Some(102)].into_iter();
        assert!(
            first.directory_id_told() == 100 && first.decide(directory_ids(), Batch(1)).is_some()
        );
        let mut damaged = node(0);
        damaged.set_directory_id(100, Loss::More);
        assert_eq!(
            (damaged.directory_id_told(), damaged.decide(directory_ids(), Batch(1))),
            (0, None)
        );
        let mut alone = Formation::new(&Members::form("localhost:9000", &[]).expect("valid"), 100);
        alone.set_directory_id(100, Loss::More);
        assert!(alone.decide([].into_iter(), Batch(1)).is_some(), "there is nobody to ask");
    }

    #[test]
    fn a_member_of_several_that_was_restored_is_not_new() {
        let directory_ids = || [Some(101), Some(102)].into_iter();
        let mut restored = node(0);
        restored.set_restored();
        assert_eq!(
            (restored.directory_id_told(), restored.decide(directory_ids(), Batch(1))),
            (0, None)
        );
        let mut alone = Formation::new(&Members::form("localhost:9000", &[]).expect("valid"), 100);
        alone.set_restored();
        assert!(alone.decide([].into_iter(), Batch(1)).is_some(), "nobody lacks anything");
    }

    #[test]
    fn a_checkpoint_says_what_the_log_said_and_not_what_it_never_did() {
        let mut first = node(0);
        assert_eq!(first.kept(), None);
        let directory_ids = first.decide([Some(101), Some(102)].into_iter(), Batch(1));
        let directory_ids = directory_ids.expect("all are there").to_vec();
        assert_eq!(first.kept(), Some(&directory_ids[..]));
        let mut lossy = node(1);
        lossy.recover(&directory_ids);
        lossy.set_directory_id(101, Loss::Tail);
        assert!(
            lossy.is_lost() && lossy.kept() == Some(&directory_ids[..]),
            "it goes on being no new one"
        );
        // An empty node does not log the ids that it has learned: its next incarnation has no data either.
        let mut wiped = node(1);
        wiped.set_directory_id(500, Loss::None);
        assert_eq!(wiped.learn(&directory_ids, Batch(1)), None);
        assert!(wiped.is_lost() && wiped.kept().is_none());
        let rejoined = wiped.rejoin(Batch(2)).to_vec();
        assert_eq!(wiped.kept(), Some(&rejoined[..]));
        let renounced = lossy.renounce(&directory_ids).to_vec();
        assert!(renounced != directory_ids && lossy.kept() == Some(&renounced[..]));
    }
}
