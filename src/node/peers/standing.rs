//! Whether this node really is the member that it believes to be (`docs/protocol.md#identity`).
//!
//! A node is fenced (*displaced* in the code), and serves no data, in two cases:
//! - Another cluster has a member at its address, and no quorum of its own cluster confirms it, so its directory may be
//!   the wrong one. This ends when such a quorum appears.
//! - It is a clone of a member that runs elsewhere. This never ends.

use crate::{peers::formation::Formation, wire};
use base::{
    members::{ClusterIdentity, Map, Members, Provenance, Votes},
    probe::{Hook, reached},
    record::NodeId,
};
use log::Entry;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Standing {
    /// The cluster's identity as recorded in the log. After the first membership change, the configuration decides
    /// instead.
    identity: Option<ClusterIdentity>,
    /// The peers that belonged to this node's cluster at their last handshake.
    confirmed: Votes,
    /// If another cluster claims this node's address: a message that explains this and says what to do.
    claim: Option<String>,
    /// If this node is a clone of a member: a message that explains this and says what to do.
    copy: Option<String>,
}

impl Standing {
    pub(crate) const fn set_identity(&mut self, identity: ClusterIdentity) {
        self.identity = Some(identity);
    }

    /// Writes all durable state to `out`, for a checkpoint.
    pub(crate) fn log(&self, out: &mut Vec<u8>) {
        self.identity.into_iter().for_each(|identity| Entry::Cluster { identity }.encode(out));
    }

    pub(crate) const fn identity(&self, map: &Map) -> Option<ClusterIdentity> {
        if map.is_first() { self.identity } else { ClusterIdentity::from_bits(map.formed) }
    }

    /// Whether this node is a clone of a member, and so stays disconnected from all members.
    pub(crate) const fn is_copy(&self) -> bool {
        self.copy.is_some()
    }

    /// If this node is fenced, returns why, and what to do. `is_enough` returns whether the given confirmed peers
    /// outweigh another cluster's claim.
    pub(crate) fn displacement(&self, is_enough: impl FnOnce(Votes) -> bool) -> Option<&str> {
        self.copy
            .as_deref()
            .or_else(|| self.claim.as_deref().filter(|_| !is_enough(self.confirmed)))
    }

    pub(crate) fn provenance(&self, map: &Map, formation: &Formation) -> Provenance {
        let directory_ids = wire::directory_ids(formation.last_known()).flatten().collect();
        Provenance { identity: self.identity(map), directory_ids }
    }

    /// Records that a peer belongs to this node's cluster. Returns whether that was not known before.
    pub(crate) fn on_confirmed(&mut self, peer: NodeId) -> bool {
        self.confirmed.add(peer)
    }

    /// Records that a node of another cluster considers this node one of its members. If that cluster has the same
    /// founders, `peer` is the member whose place the claimant has. `own` describes this node's cluster, if that has
    /// formed.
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

    /// Fences this node permanently, because it is a clone of a member.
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
