//! Whether this node really is the member that it believes to be (`docs/internals/bootstrap.md#identity`).
//!
//! A node is displaced (`Fenced`), and serves no data, in two cases:
//! - Another cluster has a member at its address, and no quorum of its own cluster confirms it, so its directory may be
//!   the wrong one. This ends when such a quorum appears.
//! - It is a clone of a member that runs elsewhere. This never ends.

use crate::{
    advice::{Advice, Remedy},
    peers::Peers,
};
use base::{
    members::{ClusterIdentity, Configuration, Members, Votes},
    probe::{Hook, reached},
    record::NodeId,
};
use log::Entry;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Identity {
    /// The cluster's identity as recorded in the log. After the first membership change, the configuration decides
    /// instead.
    logged: Option<ClusterIdentity>,
    /// The peers that belonged to this node's cluster at their last handshake.
    confirmed: Votes,
    /// If another cluster claims this node's address: a message that explains this and says what to do.
    claim: Option<Advice>,
    /// If this node is a clone of a member: a message that explains this and says what to do.
    clone: Option<Advice>,
}

impl Identity {
    pub(crate) const fn set(&mut self, identity: ClusterIdentity) {
        self.logged = Some(identity);
    }

    pub(crate) const fn get(&self, configuration: &Configuration) -> Option<ClusterIdentity> {
        if configuration.is_first() {
            self.logged
        } else {
            ClusterIdentity::from_bits(configuration.formed)
        }
    }

    pub(crate) fn write_checkpoint(&self, out: &mut Vec<u8>) {
        if let Some(identity) = self.logged {
            Entry::Cluster { identity }.encode(out);
        }
    }

    /// If this node is displaced, returns why, and what to do.
    pub(crate) fn fence_reason(&self, peers: &Peers, is_bootstrapped: bool) -> Option<&Advice> {
        let is_confirmed = || {
            is_bootstrapped
                && peers.iter().any(|peer| self.confirmed.contains(peer.id))
                && peers.quorums.is_met(self.confirmed.with(Votes::from_iter([peers.me()])))
        };
        self.clone.as_ref().or_else(|| self.claim.as_ref().filter(|_| !is_confirmed()))
    }

    /// Records that a peer belongs to this node's cluster. Returns whether that was not known before.
    pub(crate) const fn on_confirmed(&mut self, peer: NodeId) -> bool {
        self.confirmed.add(peer)
    }

    /// Records that a node of another cluster runs in the place of this peer.
    pub(crate) const fn on_replaced(&mut self, peer: NodeId) {
        self.confirmed.retract(peer);
    }

    /// Records that `claimant` considers this node a member of `cluster`. `own` describes this node's cluster, if that
    /// is bootstrapped.
    pub(crate) fn on_claimed(&mut self, claimant: &str, cluster: &str, own: Option<String>) {
        reached(Hook::ForeignMet);
        let own = match own {
            Some(own) => format!("its data directory is of {own}"),
            None => "it was started to form a new cluster".to_owned(),
        };
        let here =
            format!("stop it, move its directory aside, and start it with --join {claimant}");
        let advice = Advice::new(format!(
            "this node serves no data: {own}, but {claimant} has it as a member of {cluster}"
        ))
        .then(". If this node has lost its disk or got a wrong one, ", Remedy::by_hand(here))
        .then(
            &format!(". If {claimant} is the one with the wrong directory, "),
            Remedy::by_hand("stop that, and restart this node"),
        );
        self.claim = Some(advice);
    }

    /// Records that this node is a clone of a member. `evidence` says how that was detected.
    pub(crate) fn on_cloned(&mut self, members: &Members, evidence: &str) {
        reached(Hook::CopyStoodAside);
        let (id, own) = (members.me().0, members.address(members.me()));
        let steps = format!(
            "Stop this node. To make it a member of its own, start it with another address, --join and an empty \
             directory; if member {id} is gone for good, first run: quorate members replace {id} --with {own} \
             --dead"
        );
        let finding = format!(
            "this node serves no data: its directory is a copy of that of member {id}, for {evidence}"
        );
        self.clone = Some(Advice::new(finding).then(". ", Remedy::by_hand(steps)));
    }
}
