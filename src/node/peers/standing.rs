//! Whether this node is who it thinks it is (`docs/protocol.md#identity`).
//!
//! A node is *displaced*, and serves no data, in two cases. Another cluster has a member at its address,
//! and no quorum of its own cluster confirms it: then its directory may be the wrong one. Or it is a copy
//! of a member that runs elsewhere. The first ends when such a quorum turns up, the second never.

use crate::{peers::formation::Formation, wire};
use base::{
    members::{ClusterIdentity, Map, Members, Provenance, Votes},
    probe::{Hook, reached},
    record::NodeId,
};
use log::Entry;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Standing {
    /// As the log has it. After the first change of the members the map decides.
    identity: Option<ClusterIdentity>,
    /// The peers that were of this node's cluster when they were last met.
    confirmed: Votes,
    /// How another cluster claims this node's address, and what to do.
    claim: Option<String>,
    /// Why this node is a copy, and what to do.
    copy: Option<String>,
}

impl Standing {
    pub(crate) const fn set_identity(&mut self, identity: ClusterIdentity) {
        self.identity = Some(identity);
    }

    /// All durable state, for a checkpoint.
    pub(crate) fn log(&self, out: &mut Vec<u8>) {
        self.identity.into_iter().for_each(|identity| Entry::Cluster { identity }.encode(out));
    }

    pub(crate) const fn identity(&self, map: &Map) -> Option<ClusterIdentity> {
        if map.is_first() { self.identity } else { ClusterIdentity::from_bits(map.formed) }
    }

    /// Whether this node keeps away from all members.
    pub(crate) const fn is_copy(&self) -> bool {
        self.copy.is_some()
    }

    /// Why this node serves no data, and what to do. `is_enough` says whether these peers outweigh a claim.
    pub(crate) fn displacement(&self, is_enough: impl FnOnce(Votes) -> bool) -> Option<&str> {
        self.copy
            .as_deref()
            .or_else(|| self.claim.as_deref().filter(|_| !is_enough(self.confirmed)))
    }

    pub(crate) fn provenance(&self, map: &Map, formation: &Formation) -> Provenance {
        let directory_ids = wire::directory_ids(formation.last_known()).flatten().collect();
        Provenance { identity: self.identity(map), directory_ids }
    }

    /// A peer has turned out to be of this node's cluster. Returns whether that is new.
    pub(crate) fn on_confirmed(&mut self, peer: NodeId) -> bool {
        self.confirmed.add(peer)
    }

    /// A node of another cluster takes this one for one of its members. If that cluster has the same
    /// founders, the node is at the place of `peer`. `own` describes this node's cluster, if that has formed.
    pub(crate) fn on_claimed(
        &mut self,
        peer: Option<NodeId>,
        claimant: &str,
        cluster: &str,
        own: Option<String>,
    ) {
        reached(Hook::ForeignMet);
        peer.into_iter().for_each(|peer| self.confirmed.retract(peer));
        let own = match own {
            Some(own) => format!("its data directory is of {own}"),
            None => "it was started to form a new cluster".to_owned(),
        };
        self.claim = Some(format!(
            "this node serves no data: {own}, but {claimant} has it as a member of {cluster}. If this node \
             has lost its disk or got a wrong one, stop it, move its directory aside, and start it with \
             --join {claimant}. If {claimant} is the one with the wrong directory, stop that, and restart \
             this node"
        ));
    }

    /// This node is a copy of a member, and keeps away from the cluster for good.
    pub(crate) fn stand_aside(&mut self, members: &Members, evidence: &str) {
        reached(Hook::CopyStoodAside);
        let (id, own) = (members.me().0, members.address(members.me()));
        self.copy = Some(format!(
            "this node serves no data: its directory is a copy of that of member {id}, for {evidence}. Stop \
             this node. To make it a member of its own, start it with another address, --join and an empty \
             directory; if member {id} is gone for good, first run: quorate members replace {id} --with {own} \
             --dead"
        ));
    }
}
