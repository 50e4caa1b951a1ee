//! Catches up a follower that needs entries which the leader has dropped from memory. The application reads them from
//! its disk. If the disk no longer has them, the follower gets a snapshot.

use crate::{
    entry::{Entry, Index, Position},
    raft::{Raft, Role},
};
use base::{
    probe::{Mutant, planted},
    record::NodeId,
};

impl Raft {
    /// In a leader: returns the followers that wait for a dropped entry, each with the index of that entry.
    #[inline]
    pub fn wanted_from_disk(&self) -> impl Iterator<Item = (NodeId, Index)> {
        let peers = self.as_leader().into_iter().flat_map(|leader| &leader.peers);
        let wanted =
            peers.filter_map(|peer| Some((peer.id, peer.wanted_from_disk(&self.local.log)?)));
        wanted.filter(|(id, _)| self.local.connected.contains(*id))
    }

    /// Whether an entry on the disk is part of this log. The disk also has entries that were replaced before they were
    /// committed. Index and term tell them apart (the Log Matching property).
    #[must_use]
    pub fn is_in_log(&self, position: Position) -> bool {
        self.local
            .log
            .known_position(position.index)
            .is_some_and(|own| own.term == position.term || planted(Mutant::SendsReplacedEntry))
    }

    /// In a leader: takes the entries [of the log](Raft::is_in_log) from `first` on that the application has read
    /// because a follower [wanted](Raft::wanted_from_disk) them. An empty list means that the disk does not have the
    /// first one.
    pub fn on_read_from_disk(&mut self, member: NodeId, first: Index, mut entries: Vec<Entry>) {
        let (Role::Leader(leader), log) = (&mut self.role, &self.local.log) else { return };
        if let Some(peer) = leader.peer_mut(member)
            && peer.wanted_from_disk(log) == Some(first)
        {
            entries.truncate((log.base().index.0 - first.previous().0) as usize);
            peer.on_read(entries);
        }
    }
}
