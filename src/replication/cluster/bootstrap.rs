//! The bootstrap of the cluster, which happens once, before any member votes (`docs/internals/bootstrap.md#bootstrap`).
//!
//! A node that has lost its data looks like one that never had any, and two of them could make up a majority that has
//! forgotten acknowledged writes. So no member votes until all members have been connected with new data directories.
//! The log then keeps the id of each member's data directory, and a member with another directory has lost its data and
//! must recover.
//!
//! Only the first member decides that the cluster is bootstrapped. It can't decide twice, even if it loses its data,
//! because all other members would then have to be new again.
//!
//! Data from a backup may be on a minority of the disks, where a majority could miss it. If any member has such data,
//! the cluster is bootstrapped by a merge of all disks, as in a disaster recovery start.

use crate::peers::Peers;
use base::{
    members::Members,
    probe::{Mutant, planted},
    record::NodeId,
};
use log::Loss;
use net::wire;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Bootstrap {
    me: NodeId,
    /// Number of founding members; `None` once the membership has changed.
    founders: Option<usize>,
    /// The id of this node's data directory.
    directory_id: u64,
    /// What this node may have lost. A lost tail of the log can't have contained the bootstrap, which is synced at
    /// once.
    loss: Loss,
    /// Whether this node has data of the strong and quorum databases from before the bootstrap.
    is_restored: bool,
    /// The encoded ids of all members' data directories, as this node last learned them.
    directory_ids: Vec<u8>,
    /// Whether the log contains `directory_ids`, or is about to.
    is_logged: bool,
    /// Whether this incarnation has bootstrapped the cluster from empty directories, so that no member has an old
    /// (pre-Raft) table.
    was_empty: bool,
    /// The members that were last named as missing in a log message.
    missing: String,
}

impl Bootstrap {
    pub(crate) const fn new(members: &Members, directory_id: u64) -> Self {
        Self {
            me: members.me(),
            founders: Some(members.len()),
            directory_id,
            loss: Loss::None,
            is_restored: false,
            directory_ids: Vec::new(),
            is_logged: false,
            was_empty: false,
            missing: String::new(),
        }
    }

    /// Records what was found at startup.
    pub(crate) const fn on_started(&mut self, directory_id: u64, loss: Loss) {
        self.directory_id = directory_id;
        self.loss = loss;
    }

    /// Records that this node has data from before the bootstrap, which others may lack.
    pub(crate) const fn on_restored(&mut self) {
        self.is_restored = true;
    }

    /// Records a loss that was found at run time.
    pub(crate) const fn on_loss(&mut self) {
        self.loss = Loss::More;
    }

    /// Records a membership change, after which the cluster is never bootstrapped again.
    pub(crate) const fn on_members_changed(&mut self) {
        self.founders = None;
    }

    /// Stores directory ids that are in the log, or that the caller is about to log.
    pub(crate) fn on_logged(&mut self, directory_ids: &[u8]) {
        self.directory_ids = directory_ids.to_vec();
        self.is_logged = true;
    }

    /// Stores the directory ids of a bootstrap without this node. They are not logged: the next incarnation has no data
    /// either.
    pub(crate) fn on_left_out(&mut self, directory_ids: &[u8]) {
        self.directory_ids = directory_ids.to_vec();
    }

    /// On the first member, returns the directory ids for the bootstrap, once all members are connected and new.
    pub(crate) fn decide(&mut self, peers: &Peers) -> Option<Vec<u8>> {
        let missing = peers.names(|peer| !peer.is_connected);
        if self.founders.is_some() && !missing.is_empty() && missing != self.missing {
            tracing::info!("the cluster has not formed yet: waiting for {missing}");
            self.missing = missing;
        }
        if !self.is_eligible() || self.me != NodeId(0) {
            return None;
        }
        let new = peers
            .iter()
            .map(|peer| peer.directory_id.filter(|_| peer.is_connected && !peer.claims_vote));
        let ids: Vec<u64> =
            [Some(self.directory_id)].into_iter().chain(new).collect::<Option<_>>()?;
        if ids.len() < self.founders? {
            return None;
        }
        self.was_empty = !self.is_restored;
        Some(encode(ids))
    }

    /// Whether a cluster may be bootstrapped with this node's data. If there are other members, damaged data doesn't
    /// qualify, because there may have been a bootstrap before. Neither does restored data, which the others lack.
    pub(crate) fn is_eligible(&self) -> bool {
        let is_restored = self.is_restored && !planted(Mutant::RestoredCountsAsNew);
        self.founders == Some(1) || !(self.loss == Loss::More || is_restored)
    }

    /// Whether a bootstrap with these ids counts on this node's directory, and the directory has lost nothing.
    pub(crate) fn is_intact(&self, directory_ids: &[u8]) -> bool {
        self.loss == Loss::None && self.is_listed(directory_ids)
    }

    /// Whether this node's entry in `directory_ids` is its current directory.
    pub(crate) fn is_listed(&self, directory_ids: &[u8]) -> bool {
        wire::directory_ids(directory_ids).nth(self.me.index()).flatten() == Some(self.directory_id)
    }

    /// Returns `directory_ids` with this node's entry replaced by `own`. With 0 the node counts as having lost its data
    /// at its next start.
    pub(crate) fn with_own(&self, directory_ids: &[u8], own: u64) -> Vec<u8> {
        let mut ids: Vec<u64> = wire::directory_ids(directory_ids).flatten().collect();
        ids.resize(ids.len().max(self.me.index() + 1), 0);
        ids[self.me.index()] = own;
        encode(ids)
    }

    pub(crate) const fn directory_id(&self) -> u64 {
        self.directory_id
    }

    /// Returns the encoded ids of all members' data directories; empty if this node has never learned them.
    pub(crate) fn directory_ids(&self) -> &[u8] {
        &self.directory_ids
    }

    /// Returns the id of each member's data directory, or 0. If damage has taken those from the log, this node still
    /// knows its own, which shows a later cluster at the same addresses that the directory is older than its member's.
    pub(crate) fn ids_by_member(&self) -> Vec<u64> {
        if self.is_forgotten() && !planted(Mutant::HidesOwnDirectory) {
            return wire::directory_ids(&self.with_own(&[], self.directory_id)).flatten().collect();
        }
        wire::directory_ids(&self.directory_ids).flatten().collect()
    }

    /// Whether damage has taken the ids of the members' directories from the log.
    pub(crate) fn is_forgotten(&self) -> bool {
        self.directory_ids.is_empty() && self.loss == Loss::More
    }

    /// Returns the ids of data directories that this cluster is known to have had.
    pub(crate) fn known_ids(&self) -> impl Iterator<Item = u64> {
        wire::directory_ids(&self.directory_ids).flatten().filter(|id| *id != 0)
    }

    pub(crate) const fn is_logged(&self) -> bool {
        self.is_logged
    }

    pub(crate) const fn is_restored(&self) -> bool {
        self.is_restored
    }

    pub(crate) const fn was_empty(&self) -> bool {
        self.was_empty
    }

    /// Whether this data directory has certainly never been part of the cluster.
    pub(crate) fn has_never_voted(&self) -> bool {
        !self.is_logged && self.loss != Loss::More
    }
}

pub(crate) fn encode(directory_ids: impl IntoIterator<Item = u64>) -> Vec<u8> {
    let mut bytes = Vec::new();
    directory_ids.into_iter().for_each(|id| wire::push_directory_id(&mut bytes, id));
    bytes
}
