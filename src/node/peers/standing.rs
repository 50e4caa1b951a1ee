//! Whether this node is who it thinks it is (`docs/protocol.md#identity`).
//!
//! A node is *displaced*, and serves no data, in two cases. Another cluster has a member at its address,
//! and no quorum of its own cluster confirms it: then its directory may be the wrong one. Or it is a copy
//! of a member that runs elsewhere. The first ends when such a quorum turns up, the second never.

use crate::{
    LinkId, Node,
    peers::{inbound::Hangup, service::Service},
    wire::{self, Frame},
};
use base::{
    members::{ClusterIdentity, Map, Provenance, Votes},
    probe::{Hook, reached},
    record::NodeId,
    time::Now,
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
    /// Replays an entry of the log.
    pub(crate) const fn recover(&mut self, identity: ClusterIdentity) {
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
}

impl Node {
    /// None before the cluster has formed, and while a member runs a release that knows no identity.
    #[must_use]
    pub const fn cluster_identity(&self) -> Option<ClusterIdentity> {
        self.peers.standing.identity(self.members.map())
    }

    /// Why this node serves no data, and what to do; none if it is not displaced.
    #[must_use]
    pub fn displacement(&self) -> Option<&str> {
        let Standing { confirmed, claim, copy, .. } = &self.peers.standing;
        let is_confirmed = || {
            let with_own = confirmed.with([self.members.me()].into_iter().collect());
            let has_peers = self.peers.iter().any(|peer| confirmed.contains(peer.id));
            has_peers && self.voting.formation.has_formed() && self.peers.quorums.is_met(with_own)
        };
        copy.as_deref().or_else(|| claim.as_deref().filter(|_| !is_confirmed()))
    }

    #[must_use]
    pub fn provenance(&self) -> Provenance {
        let directory_ids =
            wire::directory_ids(self.voting.formation.last_known()).flatten().collect();
        Provenance { identity: self.cluster_identity(), directory_ids }
    }

    /// The first member chooses the identity: when the cluster forms, or after an upgrade. Every other
    /// member has then said hello without one, so none was chosen before.
    pub(crate) fn maybe_choose_identity(&mut self) {
        let has_none = self.peers.standing.identity.is_none() && self.members.map().is_first();
        if !has_none || self.members.me() != NodeId(0) || !self.voting.formation.is_part() {
            return;
        }

        if self.peers.iter().all(|peer| peer.live) {
            self.adopt_identity(ClusterIdentity::of(&self.provenance().directory_ids));
        }
    }

    /// A peer of this node's cluster names its identity. An error if this node has another one.
    pub(crate) fn on_cluster(&mut self, identity: u64) -> Result<(), Hangup> {
        let identity = ClusterIdentity::from_bits(identity).ok_or(Hangup::Unexpected)?;
        match self.cluster_identity() {
            Some(own) if own != identity => return Err(Hangup::Foreign),
            None if self.members.map().is_first() => self.adopt_identity(identity),
            Some(_) | None => {}
        }
        Ok(())
    }

    /// Peers hear of it when it is synced, and before anything that this node copies under it.
    fn adopt_identity(&mut self, identity: ClusterIdentity) {
        tracing::info!("this node is of cluster {identity}");
        self.peers.standing.identity = Some(identity);
        self.replica.group_commit.log_cluster(identity);

        let links: Vec<LinkId> =
            self.peers.iter().flat_map(|peer| [peer.inbound, peer.link()]).flatten().collect();
        links
            .into_iter()
            .for_each(|link| self.say(link, Frame::Cluster { identity: identity.to_bits() }));
    }

    /// A peer has turned out to be of this node's cluster.
    pub(crate) fn on_confirmed(&mut self, peer: NodeId) {
        if self.peers.standing.confirmed.add(peer) {
            self.on_standing_changed();
        }
    }

    /// A node of another cluster takes this one for one of its members. If that cluster has the same
    /// founders, the node is at the place of `peer`.
    pub(crate) fn on_claimed(
        &mut self,
        now: Now,
        peer: Option<NodeId>,
        claimant: &str,
        cluster: &str,
    ) {
        reached(Hook::ForeignMet);
        peer.into_iter().for_each(|peer| self.peers.standing.confirmed.retract(peer));
        let own = if self.voting.formation.has_formed() {
            format!("its data directory is of {}", self.provenance().describe(now.wall_ms))
        } else {
            "it was started to form a new cluster".to_owned()
        };
        self.peers.standing.claim = Some(format!(
            "this node serves no data: {own}, but {claimant} has it as a member of {cluster}. If this node \
             has lost its disk or got a wrong one, stop it, move its directory aside, and start it with \
             --join {claimant}. If {claimant} is the one with the wrong directory, stop that, and restart \
             this node"
        ));
        self.on_standing_changed();
    }

    /// A peer has seen the member answer at its address while this incarnation ran.
    pub(crate) fn on_duplicate(
        &mut self,
        now: Now,
        from: NodeId,
        incarnation: u64,
        address: &[u8],
    ) {
        if incarnation == self.replica.incarnation() {
            let (from, address) = (self.members.name(from), address.escape_ascii());
            self.stand_aside(
                now,
                &format!("{from} reaches another process as this member, at {address}"),
            );
        }
    }

    /// This node is a copy of a member, and keeps away from the cluster for good.
    pub(crate) fn stand_aside(&mut self, now: Now, evidence: &str) {
        reached(Hook::CopyStoodAside);
        let (id, own) = (self.members.me().0, self.members.address(self.members.me()));
        self.peers.standing.copy = Some(format!(
            "this node serves no data: its directory is a copy of that of member {id}, for {evidence}. Stop \
             this node. To make it a member of its own, start it with another address, --join and an empty \
             directory; if member {id} is gone for good, first run: quorate members replace {id} --with {own} \
             --dead"
        ));
        self.stop_voting();
        self.close_peer_links(now);
        self.on_standing_changed();
    }

    fn on_standing_changed(&mut self) {
        let was_displaced = self.peers.service == Service::Displaced;
        self.update_service();
        match (was_displaced, self.displacement()) {
            (false, Some(why)) => tracing::error!("{why}"),
            (true, None) => {
                tracing::info!("a quorum is of this node's cluster, so it serves again")
            }
            (true, Some(_)) | (false, None) => {}
        }
    }
}
