//! What simulations and their checks read from a node between turns.

use crate::{
    LinkId,
    capacity::Capacity,
    membership::Membership,
    peers::{Peers, formation::Formation},
    recovery::Recovery,
    replica::{Replica, removal::Removal},
    strong::Engine,
};
use base::record::{Db, NodeId};

/// A read-only view of the parts that the checks know.
#[derive(Clone, Copy, Debug)]
pub struct Claims<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) peers: &'a Peers,
    pub(crate) removal: &'a Removal,
    pub(crate) membership: &'a Membership,
    pub(crate) recovery: &'a Recovery,
    pub(crate) formation: &'a Formation,
    pub(crate) strong: &'a Engine,
    pub(crate) capacity: &'a Capacity,
}

impl Claims<'_> {
    /// A contradiction between parts of this node, if there is one.
    #[must_use]
    pub fn audit(&self) -> Option<&'static str> {
        let watermarks = &self.replica.watermarks;
        if watermarks.known_absent() > watermarks.known().hlc {
            return Some("it uses a GC watermark that it does not tell others");
        }
        let linked = |donor| {
            let peer = self.peers.iter().find(|peer| peer.id == donor);
            peer.is_some_and(|peer| peer.inbound.is_some())
        };
        if watermarks.awaited().is_some_and(|donor| !linked(donor)) {
            return Some("it waits for the GC watermark of a member that is not connected");
        }
        (self.strong.digests.differed > 0)
            .then_some("it has found that its keys differ from the leader's")
    }

    /// Whether this node reports that its disk has stalled.
    #[must_use]
    pub fn has_stalled_disk(&self) -> bool {
        self.capacity.stalls.is_stalled()
    }

    /// Whether this node knows that the leader has the wait of a client.
    #[must_use]
    pub fn is_waiting(&self, link: LinkId) -> bool {
        self.strong.is_waiting(link)
    }

    /// Whether this node holds something that may be dead and is below its GC watermark, without a
    /// sweep in progress. To be asked at a start: later a sweep may be due and not begun.
    #[must_use]
    pub fn begins_with_leftovers(&self) -> bool {
        let (watermarks, store) = (&self.replica.watermarks, &self.replica.store);
        let mut dead =
            [Db::QUORUM, Db::EVENTUAL, Db::USERS].into_iter().map(|db| store.oldest_dead(db));
        let known = dead.any(|oldest| oldest <= watermarks.watermark().hlc);
        known && watermarks.is_sound() && !self.removal.is_under_way()
    }

    /// The highest horizon that this node knows of, and whether it has still to catch up with it.
    #[must_use]
    pub fn horizon(&self) -> (u64, bool) {
        (self.replica.horizon.known(), self.replica.horizon.is_behind())
    }

    /// Whether this node has anything left to do about a change of the members.
    #[must_use]
    pub const fn works_on_members(&self) -> bool {
        self.membership.due_at.is_some()
    }

    /// Whether the link that this node has dialed to a member is live.
    #[must_use]
    pub fn reaches(&self, member: NodeId) -> bool {
        self.peers.in_reach().contains(member)
    }

    /// Whether the last change of a key is not durable yet.
    #[must_use]
    pub fn is_under_way(&self, db: Db, key: &[u8]) -> bool {
        self.replica.group_commit.has_under_way(db, key)
    }

    /// Up to where this node has applied a peer's stream: the peer's incarnation, the generation of the
    /// session, and the position.
    #[must_use]
    pub fn applied(&self, peer: NodeId) -> Option<(u64, u64, u64)> {
        let cursor = self.peers.iter().find(|other| other.id == peer)?.cursor;
        Some((cursor.incarnation, cursor.generation, cursor.pos))
    }

    /// Whether this node knows that acknowledgements of earlier incarnations of a member don't count.
    #[must_use]
    pub fn knows_to_be_outlived(&self, member: NodeId, incarnation: u64) -> bool {
        incarnation > 0 && self.recovery.has_known_loss(member, incarnation - 1)
    }

    /// The id of this node's data directory, if the cluster may still be formed with it.
    #[must_use]
    pub fn new_directory_id(&self) -> Option<u64> {
        Some(self.formation.directory_id_told()).filter(|directory_id| *directory_id != 0)
    }

    #[must_use]
    pub const fn directory_id(&self) -> u64 {
        self.formation.directory_id()
    }
}
